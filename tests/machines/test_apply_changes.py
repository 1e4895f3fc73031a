"""`grapevine apply` changes a cluster, rotates its secrets and takes changes back, beside a writer."""

import json
import re
import time

import pytest

from node.backups.manifest import MANIFEST
from tests.machines.machine import STAND_IN
from tests.machines.recipes import blocks
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.machines, pytest.mark.skipif(STAND_IN, reason="needs systemd")]

APPLY = "grapevine apply cluster.toml"
FOUR = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"]
CLI = "redis-cli -h 10.0.0.1 -p 6378 --tls --cacert cluster/tls/ca.crt"
STRANDED = "cannot be restored: automatic-"
FILL = "for i = 1, 8000 do redis.call('SET', KEYS[1] .. i, string.rep(redis.sha1hex(i), 25), 'EX', 9999) end"


class Operator:
    def __init__(self, station, hosts):
        self.station, self.hosts = station, hosts
        self.times = []

    @property
    def password(self):
        return (self.station.home / "cluster/password").read_text().strip()

    def cli(self, words, password=None):
        return self.station.run(
            f"REDISCLI_AUTH={password or self.password} {CLI} {words}", quiet=True
        ).strip()

    def timed(self, task, command=APPLY):
        began_s = time.monotonic()
        text = self.station.run(command)
        self.times.append(f"{task}: {command.strip()}: {time.monotonic() - began_s:.1f} s")
        assert ("restart" in text, "warning" in text) == (False, False)
        return text

    def refusal(self, options=""):
        text = self.station.run(f"{APPLY} {options} || echo refused")
        assert ("nothing was changed" in text, text.endswith("refused\n")) == (True, True)
        return text

    def writer(self):
        self.station.run(f"export REDISCLI_AUTH={self.password}\n", quiet=True)
        return self.station.losing_no_write(*FOUR[:3])

    def etc(self, number, name):
        return (self.hosts[number].root / "etc/grapevine" / name).read_text()

    def has_part(self, number):
        """Of a backup that is complete."""
        backups = (self.hosts[number].root / "var/lib/private/grapevine").glob("*/backups/automatic-*")
        return any((each / MANIFEST).exists() and any(each.glob("*.rdb")) for each in backups)

    def is_healthy(self):
        text = self.station.run("grapevine status --json", check=False, quiet=True)
        return "{" in text and json.loads(text[text.index("{") :])["healthy"]


def change_live(operator):
    station = operator.station
    station.describe(parameters={"maxmemory": "200mb"})
    assert f"maxmemory '{100 << 20}' -> '{200 << 20}'" in operator.timed("change maxmemory")

    # A reset must lead to the new value, and not to that with which the processes have started.
    station.run("grapevine config set maxmemory=300mb")
    assert "add --reset" in operator.refusal()
    station.run(f"{APPLY} --reset")
    assert operator.cli("config get maxmemory").split() == ["maxmemory", str(200 << 20)]

    # A setting of another parameter is no drift, but a value of one member is.
    station.run("grapevine config set timeout=500")
    assert operator.cli("grapevine config local slowlog-max-len 7") == "OK"
    assert "1. reload 1 member: slowlog-max-len '7' -> '128'\nstep 1 of 1" in station.run(APPLY)

    # That holds for a value that no member shows, and for one that only a restart may change.
    assert operator.cli("grapevine config local masterauth other masteruser nobody") == "OK"
    assert "1. reload 1 member: masterauth; masteruser\nstep 1 of 1" in station.run(APPLY)


def ask_before_harm(operator):
    station = operator.station
    for tag in ("a", "b"):  # one for each shard
        operator.cli(f'eval "{FILL}" 1 {{{tag}}}')

    station.describe(parameters={"maxmemory": "5mb"})
    assert "will evict about" in operator.refusal()
    station.describe(shards=1, nodes=1, parameters={"maxmemory": "14mb"})
    assert "do not fit" in station.run(f"{APPLY} --dry-run", check=False)
    assert "add --yes" in operator.refusal()

    station.describe(shards=2, parameters={"maxmemory": "200mb", "client-allow": "10.0.0.1"})
    assert "will lock you out" in operator.refusal("--yes")
    station.describe(parameters={"client-allow": ""})


def rotate_gossip_key(operator):
    old = operator.etc(1, "gossip.keys").strip()
    operator.timed("rotate the gossip key", *blocks("changes", "Rotate the gossip key"))
    assert old not in operator.etc(1, "gossip.keys")


def rotate_password(operator):
    station, old = operator.station, operator.password
    (block,) = blocks("changes", "Rotate the password")
    first, _, second = block.splitlines()

    with operator.writer() as before:
        text = operator.timed("rotate the password, first", first)
        assert (operator.password != old, operator.password in text, old in text) == (True, False, False)
        assert operator.cli("set a 1", old) == operator.cli("set a 1") == "OK"

    with operator.writer() as after:
        operator.timed("rotate the password, second", second)
        assert "WRONGPASS" in operator.cli("set a 1", old)
    assert [" 0 errors" in each[0] for each in (before, after)] == [True, True]

    assert operator.cli("acl setuser default '>leaked'") == "OK"
    assert "overrides the file" in operator.refusal("--yes")
    station.run(f"{APPLY} --reset --renew")
    assert "WRONGPASS" in operator.cli("set a 1", "leaked")


def take_back(operator):
    station = operator.station
    station.describe(parameters={"min-replicas-to-write": 2})
    assert "will refuse all writes" in station.run(APPLY)
    assert "NOREPLICAS" in operator.cli("set a 1")

    # Together with a removed machine and a new wheel.
    station.describe(machines=FOUR[:3], nodes=None, parameters={"min-replicas-to-write": 0})
    station.rebuild_wheel()
    steps = re.findall(r"(?m)^step \d+ of \d+: (\w+)", station.run(f"{APPLY} --yes"))
    assert steps[:6] == ["set", "provision", "restart", "provision", "provision", "restart"]
    assert operator.cli("set a 1") == "OK"


def fail_on_one_host(operator):
    station = operator.station
    kept = (station.home / "cluster.toml").read_text()
    station.describe(parameters={"aclfile": "/etc/grapevine/missing.acl"})
    assert "has not come back" in station.run(APPLY, check=False)
    assert sum("missing.acl" in operator.etc(number, "7000.conf") for number in (1, 2, 3)) == 1

    (station.home / "cluster.toml").write_text(kept)
    station.run(APPLY)


def test_changes_disturb_little_and_can_be_taken_back(site):
    station, hosts = site
    operator = Operator(station, hosts)
    station.ca_file = "cluster/tls/ca.crt"
    station.describe(
        machines=FOUR, shards=2, replicas=1, wheel="dist/*.whl", parameters={"maxmemory": "100mb"}
    )
    station.run(APPLY)

    with operator.writer() as report:
        change_live(operator)
        ask_before_harm(operator)
        rotate_gossip_key(operator)
    assert " 0 errors" in report[0]
    rotate_password(operator)
    print("", *operator.times, sep="\n", flush=True)

    with operator.writer():
        take_back(operator)
        fail_on_one_host(operator)

    wait_until(operator.is_healthy, within_s=60)
    assert "nothing to do" in station.run(f"{APPLY} --dry-run")
    assert operator.cli("exists {a}8000 {b}8000") == "2"


def edit_users_after_a_crash(operator):
    """The cluster has stored the old users, and nobody can change them before the hosts get their files."""
    station, old = operator.station, operator.password
    assert operator.cli(f"acl setuser default '>{old}'") == operator.cli("acl setuser shop on") == "OK"
    for host in FOUR:
        station.run(f"ssh {host} \"systemctl stop 'grapevine*'\"", quiet=True)

    station.describe(parameters={"user": []})
    (station.home / "cluster/password").write_text("second\n")
    assert "shop is deleted" in station.run(APPLY)
    assert ("WRONGPASS" in operator.cli("set a 1", old), operator.cli("set a 1")) == (True, "OK")
    assert not (station.home / "cluster/earlier-users.json").exists()


def lose_a_part_of_a_backup(operator):
    """Together with a setting that stops the writes."""
    station = operator.station
    wait_until(operator.is_healthy, within_s=60)
    hour = time.gmtime().tm_hour
    window = f"{hour:02}:00-{(hour + 2) % 24:02}:00"
    station.run(f"grapevine config set snapshot-retention-limit=1 snapshot-window={window}")
    wait_until(lambda: sum(map(operator.has_part, (1, 2, 3, 4))) == 2, within_s=90)
    holder = next(filter(operator.has_part, (4, 3, 2)))
    operator.hosts[holder].power_off()
    wait_until(lambda: operator.cli("mset a 1") == operator.cli("mset b 1") == "OK", within_s=90)
    station.run("grapevine config set min-replicas-to-write=2 --yes")

    station.describe(
        machines=[each for each in FOUR if each != operator.hosts[holder].address], shards=1, nodes=1
    )
    assert STRANDED in station.run(f"{APPLY} --reset --dry-run || [ $? = 3 ]")
    assert "step 1" not in operator.refusal("--reset")
    assert station.run(f"{APPLY} --reset --yes").count(STRANDED) == 1
    assert operator.cli("set a 1") == "OK"


def test_changes_after_a_crash_and_with_a_dead_machine(site):
    station, hosts = site
    operator = Operator(station, hosts)
    parameters = {"user": ["shop on >secret ~* +@all"], "min-replicas-to-write": 0}
    station.describe(machines=FOUR, shards=2, replicas=1, wheel="dist/*.whl", parameters=parameters)
    station.run(APPLY)

    edit_users_after_a_crash(operator)
    lose_a_part_of_a_backup(operator)
    assert "nothing to do" in station.run(f"{APPLY} --reset --dry-run")
