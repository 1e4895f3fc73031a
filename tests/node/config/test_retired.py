"""The parameters that `spread-databases` has replaced: stored values, and those of the user."""

import pytest

from deploy.machines import member_config
from deploy.spec.plan import PlanError
from deploy.spec.proxy_port import refuse_other_layout
from node.config.config import Config, ConfigError, describe_unknown
from node.config.siblings import LAUNCHER_LOCK
from node.databases import layout_of
from tests.support.specs import settings

PREFIX = "router-prefix-databases=yes"


@pytest.mark.parametrize(
    ("setting", "replacement"),
    [(PREFIX, "spread-databases=0"), ("router-database=3", "redis://HOST/3.*spread-databases=none")],
)
def test_the_user_is_told_the_replacement(tmp_path, setting, replacement):
    (file := tmp_path / "own.conf").write_text(setting.replace("=", " "))
    for source in ({"file": file}, {"settings": [setting]}, {"directives": [setting.split("=")]}):
        with pytest.raises(ConfigError, match=replacement):
            Config.load(**{"file": None, **source})
    assert "spread-databases=" in describe_unknown(setting.partition("=")[0])


@pytest.mark.parametrize(
    ("settings", "spread"),
    [
        (PREFIX, "0"),
        (f"{PREFIX} cluster-databases=4 spread-databases=2", "2"),
        (f"{PREFIX} cluster-databases=2 router-prefix-databases=no", "0 1"),
        ("router-database=3 router-database=0", "0"),
    ],
)
def test_a_stored_value_without_an_effect_is_dropped(settings, spread):
    config = Config.load(None, settings.split(), is_stored=True)
    config.refuse_retired()
    assert layout_of(config).text == spread
    assert not any(each.startswith("router-") for each in config.shared())


@pytest.mark.parametrize("settings", [f"{PREFIX} cluster-databases=2", "router-database=3"])
def test_a_stored_value_that_decides_where_keys_are_stops_only_a_router(settings):
    config = Config.load(None, settings.split(), is_stored=True)
    with pytest.raises(ConfigError, match=r"spread-databases=.*--set router-") as refusal:
        config.refuse_retired()

    remedy = str(refusal.value).split()[-1]
    Config.load(None, [remedy])
    Config.load(None, [*settings.split(), remedy], is_stored=True).refuse_retired()


@pytest.mark.parametrize("heading", [member_config._OF_APPLY, member_config._OF_SETUP])
def test_a_file_that_a_release_wrote_loads(tmp_path, heading):
    (file := tmp_path / "router.conf").write_text(f"{heading}\nrouter-prefix-databases yes\n")
    Config.load(file).refuse_retired()
    with pytest.raises(ConfigError, match="--set router-database=1"):
        Config.load(file, ["router-database=1"])


def test_a_process_takes_what_its_launcher_passes_on(tmp_path):
    (tmp_path / LAUNCHER_LOCK).touch()
    Config.load(None, [f"dir={tmp_path / 'router-6379'}", PREFIX]).refuse_retired()


def test_the_layout_may_be_set_only_in_place_of_a_value_with_an_effect():
    refuse_other_layout(settings(PREFIX, "cluster-databases=2"), settings("spread-databases=0"))
    for before in ([PREFIX], [PREFIX, "cluster-databases=2", "spread-databases=0"], ["router-database=1"]):
        with pytest.raises(PlanError):
            refuse_other_layout(settings(*before), settings("spread-databases=none"))
