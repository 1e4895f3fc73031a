"""What --drop-in makes of the other options, in `up` and `setup`."""

import pytest

from client.topology import EndpointPorts
from deploy.drop_in.preset import PRESET, port_of_redis
from deploy.spec.plan import PlanError
from deploy.spec.settings import SharedSettings
from node.config.config import Config
from tests.cluster.local import grapevine
from tests.support.specs import planned


def wanted(known=None, *, drop_in=True, **options):
    return planned(known, drop_in=drop_in, **options)


def preset_in(plan):
    return plan.settings.only(PRESET).values


def test_the_users_options_win():
    assert (wanted().shards, wanted().replicas, preset_in(wanted())) == (1, 1, PRESET)
    changed = wanted(shards=2, settings=("save=",))
    assert (changed.shards, preset_in(changed)) == (2, PRESET | {"save": ""})


@pytest.mark.parametrize("drop_in", [True, False])
def test_a_later_start_keeps_the_port_the_shape_and_the_settings(drop_in):
    known = wanted(shards=3, router_port=6379, settings=("spread-databases=1",))
    assert wanted(known, drop_in=drop_in) == known
    assert wanted(known, drop_in=drop_in, router_port=6500).router_port == 6500


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"known": wanted(drop_in=False)}, "made without it"),
        ({"engine": "memcached"}, "leave out --engine"),
        ({"cluster_mode": False}, "leave out --cluster-mode"),
        ({"router_port": 0}, "leave out --no-router"),
        ({"settings": ("router-mode=redirect",)}, "sets router-mode"),
        ({"memcached_port": 11211}, "spread-databases=0"),
    ],
)
def test_contradictions_are_refused(options, reason):
    with pytest.raises(PlanError, match=reason):
        wanted(**options)


def test_the_sentinel_port_is_kept_until_another_is_named():
    known = wanted(endpoints=EndpointPorts(sentinel=26379))
    moved = wanted(known, drop_in=False, endpoints=EndpointPorts(sentinel=26380))
    ports = [each.settings.get("sentinel-port") for each in (known, wanted(known), moved)]
    assert ports == ["26379", "26379", "26380"]


def test_the_router_is_known_by_its_tls_port():
    assert port_of_redis(Config()) == 6379
    secure = Config.load(None, ["port=0", "tls-port=6390"])
    assert port_of_redis(secure) == 6390


@pytest.mark.slow
@pytest.mark.extended
def test_setup_gives_the_preset_only_to_a_new_cluster(tmp_path):
    def setup(name, *options):
        return grapevine("setup", "--subnet", "127.0.9.0/24", "--dir", str(tmp_path / name), *options)

    assert "--shards 1 --replicas 1" in setup("new", "--drop-in", "--set", "save=60 1").stdout
    assert setup("new", "--drop-in").returncode == 0
    [router] = (tmp_path / "new/containers").glob("*6379.conf")
    assert (PRESET | {"save": "60 1"}).items() <= SharedSettings(Config.load(router).shared()).values.items()

    assert setup("old").returncode == 0
    assert "made without it" in setup("old", "--drop-in").stderr
