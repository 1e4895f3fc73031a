"""`grapevine chaos -f cluster.toml` over a real sshd, at nodes that systemd runs."""

import json

import pytest

from tests.machines.machine import STAND_IN
from tests.machines.recipes import commands
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.machines, pytest.mark.skipif(STAND_IN, reason="needs systemd")]

THREE = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
CLI = "redis-cli -h 10.0.0.1 -p 6378 --tls --cacert cluster/tls/ca.crt"
FREEZE = "grapevine chaos freeze-primary -f cluster.toml --rounds 1"


def has_stopped_process(machine):
    for file in machine.root.glob("proc/[0-9]*/stat"):
        try:
            if file.read_text().rpartition(")")[2].split()[0] == "T":
                return True
        except OSError:  # it has ended
            continue
    return False


def test_faults_over_ssh(site):
    station, hosts = site
    station.describe(machines=THREE, shards=1, replicas=1, wheel="dist/grapevine_cache-*.whl")
    station.run("grapevine apply cluster.toml --yes")

    def is_frozen():
        return any(has_stopped_process(hosts[number]) for number in (1, 2, 3))

    assert "round 1: 10.0.0." in station.run(f"{FREEZE} --dry-run")
    assert station.run(f"{FREEZE} || echo status $?").endswith("add --yes\nstatus 2\n")
    assert station.run(f"REDISCLI_AUTH=$(cat cluster/password) {CLI} dbsize") == "0\n"

    for command in commands("chaos", "On machines"):
        report = station.run(command)
        assert ("Passed: " in report, "itself" in report) == (True, False)

    station.kill_when(f"{FREEZE} --for-ms 60000 --yes", is_frozen)
    wait_until(lambda: not is_frozen(), "the end of the freeze", within_s=10)

    station.run("grapevine config set cluster-replica-no-failover yes --yes")
    station.run(f"{FREEZE} --yes --json >report.json || [ $? = 1 ]")
    (failure,) = json.loads((station.home / "report.json").read_text())["failures"]
    assert "no replica may take over" in failure
