"""docs/operate/systemd.md, word for word: Debian's Redis and applications' units, under a real systemd."""

import shlex
import sysconfig
from contextlib import ExitStack

import pytest

from chaos.hosts import HUB, ip, name
from tests.cluster.namespaces import machines
from tests.cluster.two_versions import OLD, needs_release
from tests.machines.machine import (
    COPY_REDIS_UNIT,
    PYTHON_FOLDER,
    REDIS_UNIT,
    ROOT,
    STAND_IN,
    Machine,
    Workstation,
    ssh_program,
)
from tests.machines.recipes import blocks
from tests.support.waiting import wait_until

KEYS = 50_000
UNITS = "/etc/systemd/system"
DEPENDENCIES = {
    "wants": "Wants=redis-server.service",
    "requires": "Requires=redis.service",
    "binds": "BindsTo=redis-server.service",
    "part": "PartOf=redis.service",
}
SOCKET = "/run/redis/redis.sock"

pytestmark = [
    pytest.mark.machines,
    pytest.mark.skipif(STAND_IN or not REDIS_UNIT.exists(), reason="needs systemd and Debian's Redis"),
]


class Host:
    """A machine with this checkout as /opt/grapevine. `unit` and `port` are those of its server."""

    unit, port = "redis-server", 6379

    def __init__(self, station, machine):
        self.station, self.machine = station, machine
        self.applications = []
        machine.boot()
        self.install("checkout")

    def run(self, *scripts):
        script = "\n".join(("set -e; cd /opt/checkout; export REDISCLI_AUTH=secret", *scripts))
        script = f"PATH=/opt/grapevine/bin:$PATH; {script}"
        return self.station.run(f"ssh root@{self.machine.address} {shlex.quote(script)}", quiet=True).strip()

    def write(self, path, text):
        self.run(f"mkdir -p $(dirname {path}); printf %s {shlex.quote(text)} >{path}")

    def install(self, tree):
        program = f'PYTHONPATH=/opt/packages exec {PYTHON_FOLDER}/python3 /opt/{tree}/grapevine.py "$@"'
        self.write("/opt/grapevine/bin/grapevine", f"#!/bin/sh\n{program}\n")
        self.run("chmod 755 /opt/grapevine/bin/grapevine")

    def start_redis(self, *lines):
        added = shlex.join(("requirepass secret", *lines))
        self.run(
            COPY_REDIS_UNIT,
            f"rm -rf /var/lib/redis/*; printf '%s\\n' {added} >>/etc/redis/redis.conf",
            "systemctl enable --quiet --now redis-server",
        )
        self.fill()

    def fill(self):
        self.ask(f"""eval "for i = 1, {KEYS} do redis.call('set', i, i) end" 0""")
        self.count = 0
        self.check_data()

    def start_applications(self, dependencies=DEPENDENCIES):
        """Each fails unless the server has loaded its data by then, and is not started again."""
        for unit, line in dependencies.items():
            self.write(
                f"{UNITS}/{unit}.service",
                f"[Unit]\n{line}\nAfter={line.partition('=')[2]}\n[Service]\nEnvironment=REDISCLI_AUTH=secret\n"
                f"ExecStartPre=redis-cli -e -p {self.port} get 1\nExecStart=sleep infinity\n"
                "[Install]\nWantedBy=multi-user.target\n",
            )
        self.applications = list(dependencies)
        self.run(f"systemctl enable --quiet --now {' '.join(dependencies)}")

    def ask(self, words):
        return self.run(f"redis-cli -p {self.port} {words}")

    def show(self, what, *units):
        return self.run(f"systemctl show --value --property {what} {' '.join(units or [self.unit])}").split()

    def check_data(self):
        self.count += 1
        assert (self.ask("incr count"), self.ask("dbsize")) == (str(self.count), str(KEYS + 1))

    def check(self, program):
        """The applications run, no write is lost, and the only server is this one."""
        wait_until(lambda: "No jobs" in self.run("systemctl list-jobs"), within_s=120)
        assert set(self.show("ActiveState", self.unit, *self.applications)) == {"active"}
        self.check_data()
        assert self.machine.runs(program)
        assert self.machine.runs(f"redis-server 127.0.0.1:{self.port}") == (program == "bin/redis-server")

    def reboot(self, *units):
        """These units stop in order, and the others lose power."""
        self.run(f"systemctl stop {' '.join(units or [self.unit])}")
        self.print_journal()
        self.machine.power_off()
        self.machine.boot()

    def upgrade_redis(self):
        """Runs the scripts of Debian's package as an upgrade does. Images forbid them to start services."""
        self.run("rm -f /usr/sbin/policy-rc.d; DEBIAN_FRONTEND=noninteractive dpkg-reconfigure redis-server")

    def print_journal(self):
        journal = self.run("journalctl --no-pager; tail -n 40 /var/log/redis/*.log || true")
        print(journal)
        assert "Traceback" not in journal


@pytest.fixture
def new_host(tmp_path):
    """Boots 10.0.0.1 or 10.0.0.2. The units hide the home directories, where these trees may be."""
    shared = {"checkout": ROOT, "packages": sysconfig.get_path("purelib")}
    if OLD.tree.exists():
        shared["released"] = OLD.tree

    def new_host(number):
        machine = Machine(number, tmp_path, tmp_path / "wheels", shared)
        stack.callback(machine.destroy)
        host = Host(station, machine)
        stack.callback(host.print_journal)
        return host

    (tmp_path / "wheels").mkdir()
    with machines(2), ExitStack() as stack:
        station = Workstation(tmp_path, {"ssh": ssh_program(tmp_path)})
        ip("-n", name(HUB), "addr", "add", "10.0.0.254/24", "dev", "br0")
        yield new_host


@pytest.fixture
def host(new_host):
    return new_host(1)


def outlives_restarts(host, program):
    host.check(program)
    assert [host.run("cat /run/redis/redis-server.pid")] == host.show("MainPID")

    host.upgrade_redis()
    host.check(program)
    host.reboot()
    host.check(program)

    # As with Redis, the end of the server's process is the end of a unit that binds to it.
    host.applications.remove("binds")
    for ending in ("redis-cli save; kill -9 {}", "redis-cli shutdown"):
        (pid,) = host.show("MainPID")
        host.run(ending.format(pid))
        wait_until(lambda pid=pid: host.show("MainPID") not in ([pid], ["0"]))
        host.check(program)

    host.run("systemctl stop redis")
    assert (host.show("Result"), host.run("pgrep --uid redis || true")) == (["success"], "")
    host.applications.append("binds")
    host.run(f"systemctl start {' '.join(host.applications)}")
    host.check(program)


def test_the_node_takes_the_place_of_redis_and_gives_it_back(host):
    host.start_redis()
    host.start_applications()

    host.run(*blocks("systemd", "The node"))
    outlives_restarts(host, "grapevine.py node")
    assert host.show("Id", "grapevine-node") == ["redis-server.service"]

    host.run(*blocks("systemd", "Back to Redis"))
    host.check("bin/redis-server")
    host.reboot()
    host.check("bin/redis-server")
    assert host.show("LoadState", "grapevine-node") == ["not-found"]


def test_the_node_grows_into_a_drop_in(host):
    host.start_redis()
    host.start_applications()
    host.run(*blocks("systemd", "The node"))
    host.check("grapevine.py node")

    host.run(*blocks("systemd", "The drop-in"))
    outlives_restarts(host, "up --drop-in")
    assert host.show("Id", "grapevine-drop-in") == ["redis-server.service"]

    host.run(*blocks("systemd", "Leaving the drop-in"), *blocks("systemd", "Back to Redis"))
    host.run(f"systemctl start {' '.join(DEPENDENCIES)}")
    host.check("bin/redis-server")


@needs_release
@pytest.mark.parametrize("keeps_cluster", [True, False])
def test_both_ways_on_from_the_unit_of_the_last_release(host, keeps_cluster):
    """Redis's AOF stays behind in its `dir`, and lacks the writes since the move."""
    host.start_redis("appendonly yes")
    host.install("released")
    host.run(
        f"cp /opt/released/deploy/grapevine-drop-in.service {UNITS}",
        "systemctl disable --now redis-server && systemctl enable --now grapevine-drop-in",
    )
    host.check_data()

    # The old unit is refused once, and tells both ways.
    host.run("systemctl stop grapevine-drop-in")
    host.install("checkout")
    refusal = host.run(
        "! systemctl start grapevine-drop-in; journalctl --sync; journalctl -u grapevine-drop-in"
    )
    assert "grapevine node" in refusal
    assert "grapevine backup" in refusal
    assert host.show("ActiveState", "grapevine-drop-in") == ["failed"]

    host.run(*blocks("upgrading", "The drop-in's unit of 0.13"))
    if keeps_cluster:
        host.run(*blocks("systemd", "The drop-in"))
        program, job = "up --drop-in", "redis-cli --rdb /tmp/copy.rdb"
    else:
        host.run(*blocks("systemd", "The node"))
        program, job = "grapevine.py node", "redis-cli save; cp /var/lib/redis/dump.rdb /tmp/copy.rdb"
    host.start_applications()
    host.check(program)
    host.reboot()
    host.check(program)

    assert f"{KEYS + 1} keys read" in host.run(job, "redis-check-rdb /tmp/copy.rdb")
    assert (host.machine.root / "var/lib/redis/dump.rdb").exists() != keeps_cluster


def test_units_with_other_names(host):
    """Valkey's package and Fedora's are Debian's Redis here, with their names and paths."""
    valkey, instance = blocks("systemd", "Other names")
    host.start_redis()

    def replace(unit, port, recipe):
        host.unit, host.port = unit, port
        host.run(f"systemctl enable --quiet --now {unit}")
        host.fill()
        host.start_applications({f"needs-{port}": f"Requires={unit}.service"})
        host.run(recipe)
        host.check("grapevine.py node")
        host.reboot()
        host.check("grapevine.py node")

    host.run(
        "sed /ExecPaths=/d /lib/systemd/system/redis-server@.service >/test-units/redis-server@.service",
        "sed 's/^port .*/port 6380/; s/dump.rdb/cache.rdb/; s|/run/redis|&-cache|' /etc/redis/redis.conf"
        " >/etc/redis/redis-cache.conf",
    )
    replace("redis-server@cache", 6380, instance)
    assert host.machine.runs("redis-server 127.0.0.1:6379")

    host.run(
        "useradd --system valkey; install -d -o valkey -g valkey /etc/valkey /var/lib/valkey /var/log/valkey",
        "sed 's/redis/valkey/g; s/^port .*/port 6381/' /etc/redis/redis.conf >/etc/valkey/valkey.conf",
        "sed 's/redis/valkey/g; s/bin.valkey/bin\\/redis/' /test-units/redis-server.service"
        " >/test-units/valkey-server.service",
    )
    replace("valkey-server", 6381, valkey)

    host.run(
        "systemctl disable --quiet --now redis-server; rm /var/lib/redis/dump.rdb",
        "sed /^Alias/d /test-units/redis-server.service >/test-units/redis.service",
        "rm /test-units/redis-server.service; systemctl daemon-reload",
    )
    replace("redis", 6379, *blocks("systemd", "The node", {"redis-server": "redis"}))


def describe_cluster(station, **more):
    (station.home / "password").write_text("secret")
    station.describe(
        machines=["10.0.0.2"], app_hosts=["10.0.0.1"], drop_in=True, router_port=6380, shards=1, replicas=0,
        password_file="password", source="redis://10.0.0.1:6379", **more,
    )  # fmt: skip


def follow_back(host):
    """The old drop-in takes the cluster's data, and stops."""
    host.write("/tmp/cluster/tls/ca.crt", (host.station.home / "cluster/tls/ca.crt").read_text())
    values = {
        "grapevine ": "runuser -u redis -- grapevine ", ".cluster": "/var/lib/grapevine-drop-in",
        "10.0.0.1": "10.0.0.2", "ssh root@10.0.0.4 ": "",
    }  # fmt: skip
    host.run(
        "cd /tmp; export GRAPEVINE_SOURCE_AUTH=secret",
        *blocks("three-machines", "Roll back", values),
        "runuser -u redis -- grapevine down --dir /var/lib/grapevine-drop-in",
    )


@pytest.mark.parametrize("source", ["redis", "node", "drop-in"])
def test_a_switch_stops_no_application_and_the_old_server_stays_stopped(host, new_host, source):
    station = new_host(2).station
    host.start_redis("bind 127.0.0.1 10.0.0.1", f"unixsocket {SOCKET}")
    host.start_applications()
    if source == "redis":
        # An owner's override, whose stop would end the router. The unit also owns the socket's directory.
        host.write(
            f"{UNITS}/redis.service.d/override.conf",
            "[Service]\nExecStart=\nExecStart=/usr/bin/redis-server /etc/redis/redis.conf"
            " --supervised systemd --daemonize no\nExecStop=redis-cli -a secret shutdown\n",
        )
        host.run("systemctl daemon-reload")
        (station.home / "redis.conf").write_text(f"unixsocket {SOCKET}\n")
        describe_cluster(station, app_config={"10.0.0.1": "redis.conf"})
    elif source == "node":
        host.run(*blocks("systemd", "The node"))
        describe_cluster(station)
    else:
        host.run(*blocks("systemd", "The drop-in"))
        host.run(*blocks("three-machines", "Prepare", {"10.0.0.4": "10.0.0.1"}))
        describe_cluster(station)
    wait_until(lambda: "No jobs" in host.run("systemctl list-jobs"))
    pids = host.show("MainPID", *DEPENDENCIES)

    def check():
        host.check("grapevine.py router")
        assert host.run("pgrep --uid redis --full 'redis.conf|drop-in' || true") == ""
        assert source != "redis" or host.run(f"redis-cli -s {SOCKET} get 1") == "1"

    station.namespace = 1
    with station.application("redis://:secret@127.0.0.1:6379") as ask:
        station.namespace = HUB
        station.run("grapevine apply --yes --switch")
        assert ask()["lost"] == 0
    host.run("redis-cli --scan --pattern '*:*' | xargs redis-cli del")
    check()

    station.describe(source=None, parameters={"hz": 7})
    assert "10.0.0.1:6380 restarted" in station.run("grapevine apply --yes")
    assert host.show("MainPID", *DEPENDENCIES) == pids

    host.upgrade_redis()
    check()
    host.reboot("redis-server", "grapevine-router@6380")
    check()

    if source == "redis":
        # A host whose unit is only disabled, and one without the package.
        host.run(f"systemctl disable --now redis-server; rm -r {UNITS}/redis-server.service*")
        host.run("systemctl daemon-reload", *blocks("systemd", "After a move to other machines"))
        host.run("rm /test-units/redis-server.service")
        host.reboot("redis-server", "grapevine-router@6380")
        check()

    fetch, start = blocks("systemd", "Back from other machines")
    if source == "drop-in":
        follow_back(host)
    else:
        host.run(fetch)
    host.run(start)
    program = {"redis": "bin/redis-server", "node": "grapevine.py node", "drop-in": "up --drop-in"}[source]
    host.check(program)
    host.reboot()
    host.check(program)


def test_a_node_with_a_file_of_its_own(host):
    host.write("/etc/grapevine/cache.conf", "requirepass secret\nsave 60 1\n")
    host.run(*blocks("systemd", "Other nodes and routers", {"NAME": "cache"}))
    wait_until(lambda: host.ask("ping || true") == "PONG")
    host.fill()
    host.reboot("grapevine@cache")
    wait_until(lambda: host.ask("ping || true") == "PONG")
    host.check_data()
