"""The recipes of docs/operate for a local cluster, word for word: with data, a password and a writer.

Each test has a network namespace of its own, so it can use the pages' ports.
"""

import json
import os
import re
import shutil
import time
from contextlib import ExitStack

import pytest

from chaos.hosts import HUB, inside
from tests.machines.recipes import blocks, commands
from tests.support import s3_store
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = pytest.mark.machines

KEYS = 5_000
PASSWORD = "a-password"
READY = "grapevine console"  # among the last words of `grapevine up`


class Local:
    """The cluster in `.cluster` of a workstation, or the one that `status` finds."""

    status = "grapevine status --json"

    def __init__(self, station):
        self.station, self.run = station, station.run
        (station.home / ".cluster").mkdir()
        (station.home / ".cluster/password").write_text(PASSWORD)
        self.run(f"export REDISCLI_AUTH={PASSWORD}\n")

    def ask(self, words, port=7000):
        return self.run(f"redis-cli -p {port} {words}", quiet=True).strip()

    def members(self, *roles):
        status = json.loads(self.run(self.status, check=False, quiet=True))
        return [each for each in status["members"] if each["role"] in roles]

    def ports(self, *roles):
        return [int(each["address"].rpartition(":")[2]) for each in self.members(*roles)]

    def at_each(self, command, *roles):
        """Runs a command of redis-cli for each member of these roles; by default for all."""
        for port in self.ports(*(roles or ("primary", "replica", "router"))):
            words = re.sub(r"^redis-cli( -p 7000)?", f"redis-cli -p {port}", command)
            assert self.run(words, quiet=True) == "OK\n", words

    def use_gossip_keys(self, lines):
        (self.station.home / "gossip.keys").write_text(lines)
        self.run("chmod 600 gossip.keys", quiet=True)
        self.at_each("redis-cli CONFIG SET gossip-key-file $PWD/gossip.keys")
        self.healthy()

    def healthy(self):
        wait_until(lambda: '"healthy": true' in self.run(self.status, check=False, quiet=True))

    def fill(self):
        self.station.load("fill", KEYS)

    def check_keys(self):
        self.healthy()
        self.station.load("check", KEYS)


@pytest.fixture
def local(station):
    return Local(station)


def test_watching_and_persistence(local):
    station = local.station
    up, metrics = commands("monitoring", "Monitoring")
    with station.serving(up, READY):
        local.fill()
        with station.losing_no_write():
            assert "grapevine_leads" in station.run(metrics, quiet=True)
            _, turn_on, save = commands("persistence", "Persistence")
            assert "the cluster has set appendonly" in station.run(turn_on)
            wait_until(lambda: "aof_rewrite_in_progress:0" in local.ask("info persistence"))
            assert "started" in station.succeeds(save)
            local.at_each(*commands("durability", "Durability"), "primary", "replica")
            local.ask("cluster failover", 7003)
            wait_until(lambda: 7003 in local.ports("primary"))
            local.healthy()
            assert "7003" in station.succeeds(*blocks("failover", "The failover log"))
            station.succeeds(*blocks("troubleshooting", "Troubleshooting"))
            assert "9127/console" in station.run(*commands("console", "Console"))
        local.check_keys()
    up, *_ = commands("persistence", "Persistence")
    with station.serving(up, READY):
        local.check_keys()
        with station.losing_no_write():
            station.run("grapevine restart")
        local.check_keys()


def test_scaling(local):
    station = local.station
    station.run("grapevine up --detach --fork --set maxmemory=100mb")
    local.fill()
    grow, shrink, plan, by_port, by_url = commands("scaling", "Scaling", {"HOST:PORT": "127.0.0.1:7000"})
    with station.losing_no_write():
        station.succeeds(grow, by_port, by_url, shrink, plan, *commands("scaling", "Rebalancing"))
        for command in commands("scaling", "Autoscaling"):
            with station.serving(command, "shards"):
                pass
        want, show, clear = (each[:24] for each in commands("scaling", "The target topology"))
        assert [local.ask(want), "6" in local.ask(show), local.ask(clear)] == ["OK", True, "OK"]
        station.run("grapevine scale --shards 2 --replicas 2")
        replica = local.members("replica")[-1]
        station.succeeds(*commands("scaling", "Removing a member", {"ID": replica["id"]}))
    station.load("check", KEYS)


def test_routers(local):
    up, scale = commands("routers", "Several routers on one machine")
    with local.station.serving(up, READY):
        local.fill()
        assert local.ports("router") == [6400, 6401, 6402, 6403]
        with local.station.losing_no_write():
            local.run(scale)
        assert local.ports("router") == [6400, 6401]
        local.check_keys()


def test_slot_migration(local):
    local.run("grapevine up --detach --fork --shards 2 --set cluster-slot-stats-enabled=yes")
    local.fill()
    values = {"[start end ...] ": "", " [SLOTSRANGE ...]": "", "start end": "0 99", " | ALL": ""}
    lines = [each.split("  ")[0] for each in commands("scaling", "Atomic slot migration", values)]
    migrate, listing, cancel_all, *statistics, import_back, status, cancel = lines
    with local.station.losing_no_write():
        assert local.ask(migrate.replace("NODE id", f"NODE {local.ask('cluster myid', 7001)}")) == "OK"
        wait_until(lambda: " 100-8191" in local.ask("cluster nodes"))
        assert local.ask(cancel_all) == "ERR No migrations ongoing"
        local.station.succeeds(*(f"redis-cli -p 7000 {each}" for each in (listing, *statistics)))
        task = local.ask(import_back)
        wait_until(lambda: "completed" in local.ask(status.replace("ID id", f"ID {task}")))
        assert local.ask(cancel.replace("ID id", f"ID {task}")) == "0"
    local.check_keys()


def test_backups(local):
    station = local.station
    station.run("grapevine up --detach --fork --set appendonly=yes --set aof-timestamp-enabled=yes")
    local.fill()
    local.ask("acl setuser shop on nopass")
    backup, verify, new, restore, replace, missing = commands("backup", "Backup")
    now = time.gmtime()
    values = {"03:00-05:00": f"{now.tm_hour:02}:00-{(now.tm_hour + 2) % 24:02}:00", "DIR": "copied"}
    today = f"automatic-{time.strftime('%F', now)}"
    *parameters, listing, copy = commands(
        "backup", "Automatic backups", values | {"automatic-2026-03-01": today}
    )
    with station.losing_no_write():
        station.succeeds(backup, verify)
        for command in parameters:
            local.at_each(command, "primary", "replica")
        wait_until(lambda: re.search(r"backup_last_time:[1-9]", local.ask("info persistence")))
        assert today in station.succeeds(listing, copy)
    station.run("grapevine down && mv .cluster old && mkdir new && cp old/password new")
    (until,) = commands("backup", "Restoring", {"2026-03-01 12:00:00": time.strftime("%F %T")})
    with station.serving(new, READY):
        local.check_keys()
        for command in (restore, restore.replace("backups/monday", "copied"), until):
            local.at_each("redis-cli FLUSHALL", "primary")
            station.run(command)
            local.check_keys()
        local.at_each("redis-cli FLUSHALL", "primary")
        station.succeeds(*commands("backup", "Users and settings"))
        for command in (replace, *commands("backup", "Replacing keys")):
            station.succeeds(f"{command.partition('#')[0].strip()} --yes")  # there is no terminal to ask at
        assert "shop" in local.ask("acl users")
        local.check_keys()

        local.at_each("redis-cli FLUSHALL", "primary")
        station.succeeds(*commands("backup", "Bringing back deleted keys"))
        station.succeeds(missing.replace("user:*", "*"))
        local.check_keys()


@s3_store.needs_store
@pytest.mark.skipif(not shutil.which("aws"), reason="the aws CLI is not installed")
def test_backups_in_a_store(local, tmp_path):
    station = local.station
    with ExitStack() as stack:
        with inside(HUB):
            port = stack.enter_context(s3_store.seaweedfs(tmp_path))
        values = {
            "https://s3.example.com": f"http://127.0.0.1:{port}", "_ID=...": f"_ID={s3_store.KEY}",
            "_KEY=...": f"_KEY={s3_store.SECRET}", "REGION=...": "REGION=here",
        }  # fmt: skip
        *exports, backup, listing, new, restore = commands("backup", "S3-compatible stores", values)
        for command in exports:
            station.run(f"{command}\n")
        station.run("grapevine up --detach --fork --shards 2")
        local.fill()
        with station.losing_no_write():
            assert "whole" in station.succeeds(backup, listing)
        station.run("grapevine down && mv .cluster old && mkdir new && cp old/password new")
        with station.serving(new, READY):
            local.check_keys()
            station.run("grapevine backup --to files")
            station.run("for n in 1 2; do aws s3 cp files/shard-$n.rdb s3://backups/export/a-000$n.rdb; done")
            local.at_each("redis-cli FLUSHALL", "primary")
            station.run(restore)
            local.check_keys()


def test_users_networks_and_keys(local):
    station = local.station
    make_key, up = commands("security", "Gossip keys")
    station.run(make_key)
    with station.serving(up, READY):
        local.fill()
        with station.losing_no_write():
            assert "no permissions" in station.succeeds(*blocks("security", "Users"))
            old, new = (station.home / "gossip.keys").read_text(), f"{os.urandom(32).hex()}\n"
            for lines in (old + new, new + old, new):
                local.use_gossip_keys(lines)
        local.check_keys()
        station.succeeds(*commands("security", "Allowed networks"))
        local.check_keys()  # the members and this machine stay allowed


def certificates(station, *names):
    authority = Authority(station.home, "ca")
    for name in names:
        authority.vouch(name)


def configure(station, port, *lines):
    with (station.home / f"{port}.conf").open("a") as file:
        file.writelines(f"{line}\n" for line in lines)


def supervised(station, kind, port, *lines):
    """A process with a file of its own, which starts again after SHUTDOWN, as under systemd."""
    configure(station, port, f"port {port}", "join 127.0.0.1:7000 127.0.0.1:7001", "logfile node.log")
    configure(station, port, f"requirepass {PASSWORD}", f"masterauth {PASSWORD}", *lines)
    loop = f"while :; do grapevine {kind} --dir {port} --config {port}.conf & wait $!; done"
    return station.serving(
        f"bash -ec 'trap \"kill \\$!; wait; exit 0\" INT; echo started; {loop}'", "started"
    )


@pytest.mark.parametrize("mode", ["cluster-enabled", "replication-group"])
def test_enabling_tls(local, mode):
    """A cluster has cluster clients, and a replication group has Sentinel clients."""
    station = local.station
    certificates(station, "node")
    local.status += " --port 7000"
    ports, sentinels = (7000, 7001, 7002, 7003), {7002: 26379, 7003: 26380}
    by_sentinel = mode == "replication-group"
    plain = [f"127.0.0.1:{port}" for port in (sentinels.values() if by_sentinel else sentinels)]
    secure = plain[:1] if by_sentinel else ["127.0.0.1:7102", "127.0.0.1:7103"]
    listen, encrypt = commands("security", "Enabling TLS without downtime")

    def disable_plain_port(port):
        configure(station, port, "port 0", f"cluster-port {port + 10_000}")

    with ExitStack() as processes:
        for port in ports:
            kind, line = (
                ("router", f"sentinel-port {sentinels[port]}")
                if port in sentinels
                else ("node", f"{mode} yes")
            )
            processes.enter_context(supervised(station, kind, port, line))
        station.run("grapevine scale --shards 1 --replicas 1 -u redis://127.0.0.1:7000")
        wait_until(lambda: len(local.members("router")) == 2, "both routers")
        station.load("fill", KEYS, *plain)
        with ExitStack() as secure_clients:
            with station.losing_no_write(*plain):
                for port in ports:
                    own = listen.replace("7000", str(port)).replace("7100", str(port + 100))
                    station.succeeds(own)
                    parameters = re.findall(r"tls-\S+ \S+", f"{own} {encrypt}")
                    configure(station, port, *parameters)
                local.at_each(encrypt)
                local.ask("client kill type replica")
                local.status = "grapevine status --json --port 7100 --cacert ca.crt"
                local.healthy()
                if by_sentinel:
                    disable_plain_port(7002)
                    local.ask("shutdown", 7002)
                    ping = "redis-cli -p 26379 --tls --cacert ca.crt ping"
                    wait_until(lambda: "PONG" in station.run(ping, check=False, quiet=True), within_s=60)
                    local.healthy()
                station.load("check", KEYS, *plain)  # the clients that have not moved yet
                station.ca_file = station.home / "ca.crt"
                secure_clients.enter_context(station.losing_no_write(*secure))
            for port in ports:
                disable_plain_port(port)
            assert "all 4 processes" in station.run(
                "grapevine restart -u rediss://localhost:7100 --cacert ca.crt"
            )
        for port in ports:
            assert "refused" in station.run(f"redis-cli -p {port} ping", check=False, quiet=True)
        station.load("check", KEYS, *(plain if by_sentinel else secure))

        # A new member finds the cluster with the same `join`.
        station.run("cp -p 7000/sealed.keys gossip.keys")
        lines = [each.replace("7103", "7104") for each in parameters]
        lines.append(f"gossip-key-file {station.home}/gossip.keys")
        processes.enter_context(supervised(station, "router", 7004, "port 0", *lines))
        wait_until(lambda: 7104 in local.ports("router"), "the new router", within_s=60)
        by_port, by_url, _ = commands(
            "security",
            "The command line",
            {"7000": 7100, "user:password@host": f"default:{PASSWORD}@localhost"},
        )
        station.succeeds(by_port, f"SSL_CERT_FILE=ca.crt {by_url}")


def test_a_single_node_with_tls_or_encrypted_files(station):
    certificates(station, "server")
    node, client = commands("security", "TLS")
    with station.serving(node, "ready"):
        assert station.run(f"echo set a 1 | {client}") == "OK\n"
        assert station.run(commands("security", "Passwords")[-1].replace("redis-cli", client)) == "OK\n"
        assert station.run(f"REDISCLI_AUTH=SECRET {client} get a") == "1\n"
    make_key, node = commands("security", "Files on disk")
    station.run(make_key)
    with station.serving(node, "ready"):
        assert station.succeeds("redis-cli set a in-the-clear", "redis-cli save") == "OK\nOK\n"
    assert b"in-the-clear" not in next(station.home.rglob("dump.rdb")).read_bytes()
    with station.serving(node, "ready"):
        assert station.run("redis-cli get a") == "in-the-clear\n"


def test_a_secured_cluster_with_tiering(local):
    station = local.station
    (secured,) = commands("security", "Security")
    *_, by_directory = commands("security", "The command line")
    (tiered,) = commands("tiering", "Turn it on", {"/mnt/ssd": station.home / "ssd"})
    station.ca_file = station.home / ".cluster/tls/ca.crt"
    for up in (secured, tiered):
        with station.serving(up, READY):
            local.fill()
            station.load("check", KEYS)
            station.succeeds(by_directory)
    assert len(list(station.home.glob("ssd/*"))) == 6


def test_regions(station):
    values = {"east:6379": "localhost:6379", "west:6379": "localhost:6380"}
    for name, port, router in (("east", 7000, 6379), ("west", 7100, 6380)):
        station.run(f"mkdir {name} && echo password-of-{name} > {name}/password")
        station.run(
            f"grapevine up --detach --fork --tls --shards 2 --dir {name} --port {port} --router-port {router}"
        )
        shutil.copy(station.home / name / "tls/ca.crt", station.home / f"{name}-ca.crt")
    station.run("export REDISCLI_AUTH=password-of-east\n")
    station.ca_file = station.home / "east-ca.crt"
    station.load("fill", KEYS)
    with station.losing_no_write():
        station.run(*blocks("regions", "Set up", values))
    station.run("grapevine down --dir east")
    promote, *_ = commands("regions", "When the first region is gone")
    assert "takes writes" in station.run(
        f"{promote.removeprefix('$ ')} -u rediss://localhost:6380 --cacert west-ca.crt"
    )
    station.ca_file = station.home / "west-ca.crt"
    station.load("check", KEYS, "127.0.0.1:6380")


def test_passwords_and_settings(station):
    """The cluster begins without a password."""
    local = Local(station)
    (station.home / ".cluster/password").unlink()
    station.run("export -n REDISCLI_AUTH\n")
    station.run("grapevine up --detach --shards 1")
    local.fill()
    _, for_default = commands("security", "Passwords")
    station.succeeds(for_default)
    station.run("export REDISCLI_AUTH=SECRET\n")
    define, use = commands("security", "The members' login")
    add, remove = commands("security", "Rotating a password", {"OLD": "SECRET"})
    with station.losing_no_write():
        station.succeeds(define)
        local.at_each(use)
        station.succeeds(add)
    station.run("export REDISCLI_AUTH=NEW\n")
    with station.losing_no_write():
        station.succeeds(remove)
        assert str(3 << 29) in station.succeeds(*blocks("settings", "Settings of a cluster"))
        local.ask("client kill type replica")
        local.healthy()
    local.check_keys()


def test_undoing_a_flushall(local):
    local.run("grapevine up --detach --fork --shards 2 --set appendonly=yes --set aof-timestamp-enabled=yes")
    local.fill()
    until_s = int(time.time())
    wait_until(lambda: time.time() >= until_s + 1, "the next second")
    local.at_each("redis-cli FLUSHALL", "primary")
    values = {"2026-03-01 11:59:59": time.strftime("%F %T", time.localtime(until_s))}
    for command in commands("troubleshooting", "Undo a FLUSHALL", values):
        for port in local.ports("primary") if "each primary" in command else [7000]:
            local.station.succeeds(command.replace("7000", str(port)))
    local.check_keys()
