"""A cluster of `grapevine apply` that two workstations share, from its first run to its deletion."""

import json
import shutil
import signal
import subprocess
import time
from contextlib import contextmanager

import pytest

from chaos.launching import AttachedProcess
from tests.machines.machine import PYTHON_FOLDER, ROOT, STAND_IN
from tests.machines.recipes import blocks
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.machines, pytest.mark.skipif(STAND_IN, reason="needs systemd")]

APPLY = "grapevine apply cluster.toml --yes"
CLI = "REDISCLI_AUTH=$(cat cluster/password) redis-cli --tls --cacert cluster/tls/ca.crt -h 10.0.0.1 -p 6378"
STATE = "var/lib/grapevine-apply/state.json"
OWN_CERTIFICATE = """
(cd cluster/10.0.0.3/etc && openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=witness -days 90 \\
    -CA ../../tls/ca.crt -CAkey ../../tls/ca.key -keyout node.key -out node.crt \\
    -addext subjectAltName=IP:10.0.0.3,DNS:cache.example -addext basicConstraints=CA:false)
"""
# It writes until a write fails, and prints the last one that was acknowledged.
WRITER = """
import itertools, redis
login = {"ssl": True, "ssl_ca_certs": "cluster/tls/ca.crt"}
login["password"] = open("cluster/password").read().strip()
cluster = redis.RedisCluster("10.0.0.1", 6379, retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0), **login)
try:
    for number in itertools.count():
        cluster.set(f"key:{number}", number)
        print(number, flush=True)
except (redis.RedisError, redis.exceptions.RedisClusterException):
    pass
"""


@contextmanager
def timed(figures, task, command):
    began_s = time.monotonic()
    yield command
    figures.append(f"{task}: {command.strip()}: {time.monotonic() - began_s:.1f} s")


def outcome(station, script):
    """The exit status and the output."""
    text, _, status = station.run(f"({script.strip()}) && echo 0 || echo $?").rstrip().rpartition("\n")
    return int(status), text


def new_workstation(station, name):
    (station.home / name).mkdir()
    shutil.copy(station.home / "cluster.toml", station.home / name)
    return station.home / name


def hide_python_from_sudo(station, machine):
    """Python is where the manual puts it, and the path of sudo lacks that place."""
    station.run(f"ssh {machine.address} \"useradd --create-home --password '*' admin\"", quiet=True)
    (machine.root / "etc/sudoers.d/admin").write_text(
        'admin ALL=NOPASSWD: ALL\nDefaults env_keep += "PIP_NO_INDEX PIP_FIND_LINKS"\n'
        'Defaults secure_path = "/usr/sbin:/usr/bin"\n'
    )
    (machine.root / "usr/local/bin/python3.15").unlink(missing_ok=True)
    (machine.root / "usr/local/bin/python3.15").symlink_to(f"{PYTHON_FOLDER}/python3.15")


def offer_newer_library(machine):
    """pip would prefer this version, and fail."""
    (machine.root / "wheels/shtab-99.0-py3-none-any.whl").write_text("not tested")


def installations(machine):
    return sorted(each.name for each in machine.root.glob("opt/grapevine-*"))


def test_two_people_share_a_cluster_until_they_delete_it(site, tmp_path):
    station, hosts = site
    figures = []
    if not shutil.which("sudo"):
        pytest.skip("the machines need sudo")

    hide_python_from_sudo(station, hosts[2])
    offer_newer_library(hosts[2])
    with (tmp_path / "ssh/config").open("a") as config:
        config.write("Host 10.0.0.2\n  User admin\nHost 10.0.0.4\n  ProxyJump 10.0.0.5\n")
    station.describe(machines=["10.0.0.1", "10.0.0.2"], witnesses=["10.0.0.3"], app_hosts=["10.0.0.4"])
    station.describe(shards=1, replicas=1, wheel="dist/*.whl", parameters={"maxmemory": "100mb"})
    old = hosts[1].root / "opt/grapevine-0.13.0-0123abcd"
    old.mkdir()
    (old / "installed").touch()

    with timed(figures, "create, with the same libraries", APPLY) as command:
        assert "members differ" not in station.run(command)
    assert not old.exists()
    pinned = {line.split()[0] for line in (ROOT / "constraints.txt").read_text().splitlines()}
    frozen = station.run("ssh 10.0.0.2 /opt/grapevine/bin/pip freeze --exclude grapevine-cache").lower()
    assert {"trio", "shtab"} <= {line.partition("==")[0] for line in frozen.split()}
    assert set(frozen.split()) <= pinned

    states = [json.loads((hosts[number].root / STATE).read_text()) for number in (1, 2, 3, 4)]
    assert ["tls/ca.key" in each["keys"] for each in states] == [True, True, False, False]
    assert [bool(each["files"] or each["file"]) for each in states] == [True, True, False, False]

    check_drift(station, figures)
    check_colleague(station, figures)
    check_lock(station, hosts)
    check_stop(station, hosts, figures)
    check_deletion(station, hosts, figures)
    print("\n".join(figures))


def check_drift(station, figures):
    job = new_workstation(station, "job")
    with timed(figures, "check for drift", *blocks("several-machines", "Check for drift")) as command:
        status, text = outcome(station, f"cd job; {command}")
    assert (status, json.loads(text)["matches"]) == (0, True)
    assert [each.name for each in job.iterdir()] == ["cluster.toml"]

    station.run("ssh 10.0.0.3 systemctl disable --quiet grapevine-router@6379")
    status, text = outcome(station, f"cd job; {command}")
    assert (status, json.loads(text)["steps"][0].partition(":")[0]) == (3, "provision 10.0.0.3")
    station.run("ssh 10.0.0.3 systemctl enable --quiet grapevine-router@6379")


def check_colleague(station, figures):
    station.run(OWN_CERTIFICATE + APPLY)
    theirs = new_workstation(station, "colleague") / "cluster.toml"
    with timed(figures, "hand over", *blocks("several-machines", "Work as a team")) as fetch:
        station.run(f"cd colleague; {fetch}")
    assert "nothing to do" in station.run(f"cd colleague; {APPLY}")
    own_key = "cluster/10.0.0.3/etc/node.key"
    assert (theirs.parent / own_key).read_bytes() == (station.home / own_key).read_bytes()
    assert "10.0.0.3/etc/node.key" not in station.run(f"ssh 10.0.0.1 cat /{STATE}", quiet=True)

    # A new name needs the CA's key.
    theirs.write_text(f'tls-names = ["cache.example"]\n{theirs.read_text()}')
    station.run(f"cd colleague; {APPLY}")

    for command in (APPLY, "grapevine down -f cluster.toml"):
        status, text = outcome(station, command)
        assert (status, "the hosts have generation 3" in text) == (1, True)
        assert 'tls-names: not set here, ["cache.example"] on the hosts' in text
        assert fetch.strip() in text

    mine = (station.home / "cluster.toml").read_text()
    station.run(fetch)
    assert (station.home / "cluster.toml.mine").read_text() == mine
    assert (station.home / "cluster.toml").read_text() == theirs.read_text()
    assert outcome(station, f"{APPLY} --dry-run")[0] == 0


def check_lock(station, hosts):
    """The first run hangs at a host that is busy with a script. Then its workstation falls silent."""
    busy = ["flock", hosts[3].root / "run/grapevine-apply.lock", "sh", "-c", "echo; read -r line"]
    with AttachedProcess(busy, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as script:
        script.stdout.readline()
        with station._start(APPLY, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as first:
            try:
                wait_until(lambda: hosts[3].runs("provision.sh check"), within_s=120)
                status, text = outcome(station, f"cd colleague; {APPLY}")
                assert (status, "another run has locked 10.0.0.1" in text) == (1, True)

                first.send_signal(signal.SIGSTOP)
                script.stdin.close()
                wait_until(lambda: not any(each.runs("mark-stop") for each in hosts.values()), within_s=60)
                assert outcome(station, f"cd colleague; {APPLY}")[0] == 0

                first.send_signal(signal.SIGCONT)
                assert "its ssh connection has ended" in first.stdout.read()
                assert first.wait() == 1
            finally:
                first.kill()

    hosts[4].power_off()
    assert "10.0.0.4 is off, so it is skipped" in station.run(f"cd colleague; {APPLY}")
    hosts[4].boot()


def check_stop(station, hosts, figures):
    down, start = "".join(blocks("several-machines", "Stop and start")).splitlines()
    assert "add -f cluster.toml" in outcome(station, "grapevine down")[1]

    # A primary that cannot save calls the stop off.
    blockers = [hosts[number].root / "var/lib/private/grapevine/7000/dump.rdb" for number in (1, 2)]
    for each in blockers:
        each.unlink(missing_ok=True)
        each.mkdir()
    status, text = outcome(station, down)
    assert (status, "cannot save its data" in text) == (1, True)
    for each in blockers:
        each.rmdir()
    wait_until(
        lambda: station.run(f"{CLI} save; {CLI} set key:0 0", quiet=True).endswith("OK\n"), within_s=60
    )

    (station.home / "writer.py").write_text(WRITER)
    written = station.home / "written"
    with written.open("w") as output, station._start("python writer.py", stdout=output) as writer:
        try:
            wait_until(lambda: written.stat().st_size > 1000, within_s=60)
            with timed(figures, "stop", down):
                station.run(down)
            assert writer.wait(60) == 0
        finally:
            writer.kill()

    hosts[1].power_off()
    hosts[1].boot()
    assert [number for number in (1, 2, 3, 4) if hosts[number].runs("bin/grapevine")] == []

    with timed(figures, "start", start):
        started = station.run(f"cd colleague; {start}")
    assert ("step 1 of 1: start" in started, "provision" in started, "warning" in started) == (
        True,
        False,
        False,
    )
    last = int(written.read_text().split()[-1])
    assert station.run(f"{CLI} get key:{last}") == f"{last}\n"
    assert int(station.run(f"{CLI} dbsize")) > last


def check_deletion(station, hosts, figures):
    (delete,) = blocks("several-machines", "Delete the cluster")
    status, text = outcome(station, delete)
    assert (status, "add --yes" in text) == (1, True)
    assert "10.0.0.2: grapevine@7000, grapevine-router@6379" in text
    assert installations(hosts[1])

    hosts[4].power_off()
    assert "add --force" in outcome(station, f"{delete.strip()} --yes")[1]
    with timed(figures, "remove, with a host off", f"{delete.strip()} --yes --force") as command:
        station.run(command)
    hosts[4].boot()
    with timed(figures, "remove", f"{delete.strip()} --yes") as command:
        station.run(command)
    for each in (hosts[number] for number in (1, 2, 3, 4)):
        places = ("etc", "etc/systemd/system", "etc/systemd/system/*", "opt", "var/lib", "var/lib/private")
        assert [path for place in places for path in each.root.glob(f"{place}/grapevine*")] == []
        assert not each.runs("bin/grapevine")
    assert not (station.home / "cluster").exists()


def interrupt_stop(station, command, machine, number):
    """Sends that signal as the machine's router is stopped. Returns the exit status and the output."""
    link = machine.root / "etc/systemd/system/multi-user.target.wants/grapevine-router@6379.service"
    with station._start(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        wait_until(lambda: process.poll() is not None or not link.is_symlink(), within_s=120)
        process.send_signal(number)
        text = process.stdout.read()
    print(f"\n$ {command}\n{text}[{process.returncode}]", flush=True)
    return process.returncode, text


def test_an_interrupted_stop_of_several_shards_with_a_log_loses_no_write(site):
    """The deletion then leaves what the owner of a host has put beside the cluster."""
    station, hosts = site
    machines, down = [hosts[number] for number in (1, 2, 3)], "grapevine down -f cluster.toml"
    owned = [hosts[1].root / each for each in ("opt/grapevine-0.13.0-20261201/bin", "etc/grapevine/app.conf")]
    for each in owned:
        each.parent.mkdir()
        each.touch()
    station.describe(machines=[each.address for each in machines], shards=2, replicas=1, wheel="dist/*.whl")
    station.describe(parameters={"appendonly": True})
    station.run(APPLY)
    (station.home / "writer.py").write_text(WRITER)
    written = station.home / "written"

    for number, then in ((signal.SIGINT, None), (signal.SIGKILL, down), (signal.SIGKILL, APPLY)):
        station.run(f"{CLI} flushall")
        with written.open("w") as output, station._start("python writer.py", stdout=output) as writer:
            try:
                wait_until(lambda: written.stat().st_size > 1000, within_s=60)
                status, text = interrupt_stop(station, down, hosts[1], number)
                assert (status, "the stop goes on" in text) == ((-number, False) if then else (0, True))
                if then == down:
                    station.run(down)
                assert writer.wait(60) == 0
            finally:
                writer.kill()
        assert any(each.runs("bin/grapevine") for each in machines) == (then == APPLY)

        started = station.run(APPLY)
        assert ("min-replicas-to-write '1' -> '0'" in started) == (then == APPLY)
        assert "not healthy yet" not in started
        last = int(written.read_text().split()[-1])
        assert station.run(f"seq -f key:%.0f 0 {last} | ({CLI} exists $(cat))") == f"{last + 1}\n"

    station.run(f"{down} --delete --yes")
    assert [each.exists() for each in owned] == [True, True]
    assert installations(hosts[2]) == []  # on the first, the unit for app.conf needs one
    assert [each.name for each in (hosts[1].root / "etc/grapevine").iterdir()] == ["app.conf"]
