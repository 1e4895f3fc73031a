"""`grapevine apply` over a real sshd, on machines with systemd, while Celery and a plain client work."""

import json
import shlex
import shutil
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from random import Random

import pytest

from chaos.hosts import HUB
from deploy.packaging.wheel import build_wheel
from tests.cluster.two_versions import NEW, OLD, needs_release
from tests.machines.machine import COPY_REDIS_UNIT, NOT_PACKED, PYTHON_FOLDER, REDIS_UNIT, ROOT, STAND_IN
from tests.machines.recipes import blocks, cluster_file
from tests.support.waiting import wait_until

pytestmark = pytest.mark.machines

PASSWORD = "OLD-PASSWORD"
LOCAL_URL = f"redis://:{PASSWORD}@127.0.0.1:6379"
PAUSE_S = 2
APPLY = "grapevine apply cluster.toml --yes"
THREE = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
needs_units = pytest.mark.skipif(
    STAND_IN or not REDIS_UNIT.exists(), reason="needs systemd and Debian's Redis"
)


@contextmanager
def applications(station):
    """They run on 10.0.0.4. Yields a check that nothing is lost, and that no write has waited long."""
    with ExitStack() as stack:
        station.namespace = 4
        asks = [
            stack.enter_context(station.application(LOCAL_URL, program))
            for program in ("application.py", "task_queue.py")
        ]
        station.namespace = HUB
        checks = count(1)

        def check(pause_s=PAUSE_S):
            reports = [ask() for ask in asks]
            assert [each["lost"] for each in reports] == [0, 0]
            assert reports[1]["dropped"] <= next(checks)  # each change closes the worker's connection once
            assert reports[0]["pauses_s"]["producer"] < pause_s

        yield check


def on_old_host(station, script):
    return station.run(f"ssh 10.0.0.4 REDISCLI_AUTH={PASSWORD} sh -e <<'END'\n{script}\nEND")


def start_redis(station, more=""):
    on_old_host(
        station,
        f"{COPY_REDIS_UNIT}\n"
        f"printf 'requirepass {PASSWORD}\\n{more}\\n' >>/etc/redis/redis.conf\n"
        "systemctl enable --now redis-server\n"
        """redis-cli -n 3 eval "for i = 1, 30000 do redis.call('set', i, i) end" 0""",
    )


def add_admin(station, hosts):
    """Returns the name of a new user who may use sudo. pip keeps the variables that lead it to /wheels."""
    if not shutil.which("sudo"):
        pytest.skip("the machines need sudo")
    rules = 'admin ALL=NOPASSWD: ALL\nDefaults env_keep += "PIP_NO_INDEX PIP_FIND_LINKS"\n'
    for each in hosts.values():
        station.run(f"ssh {each.address} \"useradd --create-home --password '*' admin\"", quiet=True)
        (each.root / "etc/sudoers.d/admin").write_text(rules)
    return "admin"


def standby_units(machine):
    return list(machine.root.glob("run/systemd/system/grapevine*"))


def members(station):
    status = json.loads(station.run("grapevine status --json", quiet=True))
    return sorted(each["address"] for each in status["members"])


def is_settled(station):
    return "nothing to do" in station.run(f"{APPLY} --dry-run", quiet=True)


@needs_units
def test_from_one_redis_to_a_larger_cluster(site):
    """A move, a new shard, metrics and an upgrade. Its pauses grow if other work takes the processors."""
    station, _ = site
    start_redis(station, "bind 127.0.0.1 10.0.0.4")
    (station.home / "password").write_text(PASSWORD)
    station.describe(cluster_file("three-machines", "Copy"))

    with applications(station) as check:
        assert "1. provision 10.0.0.1" in station.run(f"{APPLY} --dry-run || [ $? = 3 ]")
        assert not (station.home / "cluster").exists()
        station.run(*blocks("three-machines", "Copy"))
        station.run(*blocks("three-machines", "Cut over", {"--switch": "--switch --yes"}))
        check()
        assert on_old_host(station, "redis-cli -n 3 dbsize; pgrep --uid redis || true") == "30000\n"
        assert is_settled(station)

        station.describe(shards=2)
        assert "restart" not in station.run(APPLY)
        check()

        station.describe(cluster_file("several-machines", "Metrics"))
        assert "http-port '0' -> '9121'" in station.run(APPLY)
        check()
        ((targets,),) = (
            each.values() for each in json.loads((station.home / "cluster.targets.json").read_text())
        )
        assert len(targets) == len(members(station)) == 10
        for each in targets:
            code = f"import urllib.request as web; print(web.urlopen('http://{each}/metrics').read())"
            assert "redis_instance_info" in station.run(f'python -c "{code}"', quiet=True)

        before = station.run("ssh 10.0.0.2 readlink /opt/grapevine").strip()
        station.rebuild_wheel()
        assert station.run(APPLY).count(" restarted\n") == 10
        check()
        running = station.run("ssh 10.0.0.2 ps -e -o args", quiet=True)
        assert (running.count(" /opt/grapevine-"), running.count(before)) == (3, 0), running
        assert is_settled(station)


@needs_units
def test_it_is_killed_at_each_step(site):
    """It logs in as a user with sudo."""
    station, hosts = site
    some_s = partial(Random(1).uniform, 0, 1.5)
    start_redis(station, "bind 127.0.0.1 10.0.0.4")
    (station.home / "password").write_text(PASSWORD)
    station.describe(cluster_file("several-machines", "A router beside each application"))
    station.describe(source="redis://10.0.0.4:6379", router_port=6380)
    station.describe(ssh_user=add_admin(station, hosts), python=f"{PYTHON_FOLDER}/python3.15")

    with applications(station) as check:
        assert station.apply_with_kills(APPLY, some_s) == 5
        check()

        # The old host finishes the switch alone.
        station.kill_when(f"{APPLY} --switch", partial(hosts[4].runs, "provision.sh install"))
        station.kill_when(f"{APPLY} --switch", partial(hosts[4].runs, "deploy.apply.source_host"))
        wait_until(lambda: not hosts[4].runs("bin/redis-server"), within_s=60)
        check()
        assert "nothing to do" in station.run(f"{APPLY} --switch")
        station.describe(source=None)

        # A parameter, a further node on each machine, and a new machine in place of the witness.
        station.describe(
            machines=["10.0.0.1", "10.0.0.2", "10.0.0.5"],
            witnesses=None,
            shards=2,
            parameters={"tcp-backlog": 600},
        )
        assert station.apply_with_kills(APPLY, some_s) >= 7
        check()
        assert len(members(station)) == 10
        assert "gossip.keys" not in station.run("ssh 10.0.0.3 ls /etc/grapevine")

        # The application's host also finishes the restart of its router.
        station.describe(app_config={"10.0.0.4": "redis.conf"})
        (station.home / "redis.conf").write_text("port 6379\n")
        station.kill_when(APPLY, lambda: standby_units(hosts[4]))
        wait_until(lambda: not hosts[4].runs("restart_router.sh"), within_s=60)
        check()
        assert not standby_units(hosts[4])

        station.describe(shards=1)
        assert station.apply_with_kills(APPLY, some_s) >= 3
        check()
        assert members(station) == [
            "10.0.0.1:6380", "10.0.0.1:7000", "10.0.0.2:6380", "10.0.0.2:7000", "10.0.0.4:6380",
            "10.0.0.5:6380", "10.0.0.5:7000",
        ]  # fmt: skip
    assert is_settled(station)


@needs_units
def test_from_a_drop_in_under_its_unit(site):
    station, hosts = site
    start_redis(station)
    shutil.copytree(ROOT / "deploy", hosts[4].root / "root/deploy")
    on_old_host(
        station,
        "python3.15 -m venv /opt/grapevine && /opt/grapevine/bin/pip install -q /wheels/dist/*\n"
        + "".join(blocks("systemd", "The drop-in")),
    )
    (station.home / "password").write_text(PASSWORD)
    station.describe(cluster_file("three-machines", "Copy"))
    assert "must listen at an address that the machines reach" in station.run(APPLY, check=False)

    def as_on_the_page(block):
        return on_old_host(station, f"export PATH=/opt/grapevine/bin:$PATH\n{block}")

    with applications(station) as check:
        as_on_the_page(*blocks("three-machines", "Prepare"))
        check(pause_s=10)
        assert "10.0.0.4:6379: Grapevine" in station.run(APPLY)
        station.run(f"{APPLY} --switch")
        check()
        assert on_old_host(station, "redis-cli -n 3 dbsize; pgrep --uid redis || true") == "30000\n"
        assert is_settled(station)


@needs_units
@needs_release
def test_a_cluster_of_the_last_release_is_upgraded(site, tmp_path):
    station, _ = site
    old_wheel = build_wheel(
        shutil.copytree(OLD.tree, tmp_path / "old", ignore=NOT_PACKED), tmp_path / "wheel"
    )
    (station.home / "password").write_text(PASSWORD)
    station.describe(cluster_file("several-machines", "A router beside each application"))
    station.describe(wheel=str(old_wheel), parameters={"maxmemory": "200mb"})
    station.run(shlex.join(OLD.argv("apply", "cluster.toml", "--yes")))

    with applications(station) as check:
        station.describe(wheel="dist/*.whl")
        upgraded = station.run(APPLY)
        check()

    assert upgraded.count(f"version {OLD.number} -> {NEW.number}") == len(members(station)) == 6
    assert on_old_host(station, "redis-cli config get maxmemory").split() == ["maxmemory", str(200 << 20)]
    assert OLD.number not in station.run("ssh 10.0.0.1 ls /opt")
    station.run("rm -r cluster dist")  # the hosts have the rest now
    assert is_settled(station)


def test_what_cannot_work_is_refused_before_any_change(site):
    station, hosts = site

    def refusal(**keys):
        kept = (station.home / "cluster.toml").read_text()
        station.describe(**keys)
        text = station.run(f"{APPLY} || echo status $?")
        (station.home / "cluster.toml").write_text(kept)
        assert text.endswith("nothing was changed\nstatus 1\n")
        return text

    station.describe(machines=THREE, shards=1, replicas=2, wheel="dist/*.whl")
    assert "10.0.0.9: ssh cannot log in" in refusal(machines=[*THREE, "10.0.0.9"])
    assert "Permission denied" in refusal(ssh_user="nosuch")
    assert "python2 is missing" in refusal(python="python2")
    assert not (station.home / "cluster").exists()
    assert not (hosts[1].root / "etc/grapevine").exists()

    station.describe(parameters={"timeout": 300})
    station.run(APPLY)
    assert "cannot change" in refusal(router_port=6380)
    assert "another server has port 22" in refusal(parameters={"timeout": 300, "http-port": 22})
    assert "would hide keys" in refusal(drop_in=True)
    assert "would cost the majority" in refusal(machines=THREE[:2], replicas=1)
    assert "could not find the cluster" in refusal(machines=["10.0.0.4"], witnesses=THREE[1:], replicas=0)

    station.run("grapevine config set timeout 5")
    assert "setting timeout '5' overrides '300' of the file" in refusal()
    station.run("grapevine config reset timeout; mv cluster lost")
    assert "--fetch" in refusal(shards=2)
    for each in THREE:  # as under 0.13
        station.run(f"ssh {each} rm -r /var/lib/grapevine-apply")
    assert "belongs to another cluster" in refusal()
    station.run("mv lost cluster")
    assert is_settled(station)

    for number in (2, 3):
        hosts[number].power_off()
    assert "take it out of the file" in refusal()
    wait_until(lambda: "no majority" in station.run("grapevine status", check=False, quiet=True), within_s=90)
    assert "grapevine recover" in refusal(machines=["10.0.0.1", "10.0.0.4", "10.0.0.5"])
    assert not (hosts[4].root / "etc/grapevine").exists()
