"""The promise: however Grapevine is started, strangers are served only what is on these short lists.

Each way starts on a machine of its own, with its `bind` widened and no password. Another machine tries
all that listens. Then the owner sets a password, and another user of the same machine tries.
"""

import os
import re
import subprocess
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import product
from typing import NamedTuple

import boto3
import pytest
import redis
import yaml

from chaos.hosts import host, inside
from chaos.launching import ServerProcess
from deploy.installed import INSTALLED
from deploy.local.bus_key import bus_key_file
from deploy.local.record import existing_record, write_record
from deploy.local.spawn import grapevine_argv
from deploy.spec.settings import SharedSettings
from tests.cluster.listeners import listeners, served_elsewhere, served_to_another_user
from tests.cluster.local import HERE, grapevine
from tests.cluster.namespaces import machines
from tests.manage.local import wait_status
from tests.support.cluster_files import write_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")]

OURS, THEIRS = 1, 2  # machines
WIDE = "--set bind=0.0.0.0"
TRUSTING = f"{WIDE} --set protected-mode=no"
IMAGE = {"GRAPEVINE_DEFAULTS": "redis-image", "PATH": f"{HERE / '.venv/bin'}:{os.environ['PATH']}"}


class Site:
    """Starts processes on our machine, and ends them with `stack`."""

    def __init__(self, directory, stack):
        self.directory, self.stack = directory, stack

    def start(self, argv, **variables):
        ready = "stop it" if "up" in argv else "ready"
        log = self.directory / f"{len(list(self.directory.glob('*.log')))}.log"
        process = ServerProcess(argv[-1], argv, log, cwd=self.directory, env=os.environ | variables)
        self.stack.enter_context(process)
        process.wait_ready(lambda: ready in log.read_text())

    def run(self, line):
        self.start(grapevine_argv(line.split()))


def reply_of(port, line, **options):
    """None while it is refused."""
    with suppress(redis.RedisError), redis.Redis(port=port, retry=None, **options) as client:
        return client.execute_command(*line.split())
    return None


def commands(*lines):
    return lambda site: [site.run(each) for each in lines]


def by_apply(site):
    write_cluster(site.directory / "made", machines=[host(OURS)])
    files = site.directory / "made" / host(OURS) / "etc"
    for file in sorted(files.glob("*.conf")):
        file.write_text(file.read_text().replace(str(INSTALLED), str(files)))
        kind = "router" if file.name.startswith("router") else "node"
        site.run(f"{kind} --config {file} --dir {file.stem}")


def by_image(*words):
    return lambda site: site.start(["sh", str(HERE / "deploy/entrypoint.sh"), *words], **IMAGE)


def by_chart(site, secrets=()):
    """A node and a router share the machine here, so the router's metrics get the next port."""
    base, keys = HERE / "deploy/kubernetes/base", site.directory / "keys"
    keys.mkdir()
    for name in ("gossip.keys", "member-password", *secrets):
        (keys / name).write_text(os.urandom(32).hex())
    text = (base / "grapevine.conf").read_text().replace("/etc/grapevine", str(site.directory))
    (site.directory / "grapevine.conf").write_text(text)

    variables = {"SHARDS": "1", "REPLICAS": "0", "CLUSTER_MODE": "enabled", "MEMORY_PERCENT": "75"}
    variables |= {"POD_IP": host(OURS), "ZONE": "a"}
    for kind, http_port in (("node", 9121), ("router", 9122)):
        objects = yaml.safe_load_all((base / f"{kind}s.yaml").read_text())
        (pods,) = (each for each in objects if each and each["kind"] == "StatefulSet")
        container = pods["spec"]["template"]["spec"]["containers"][0]
        line = re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], " ".join(container["args"]))
        line = line.replace("/etc/grapevine", str(site.directory)).replace("=/data", f"={kind}")
        line = line.replace("--memory-percent=75", "")  # there is no container
        line += f" --nodes={host(OURS)}:7000 --set=http-port={http_port}"
        line += f" --set=join={host(OURS)}:7000" * (kind == "router")  # a pod's search skips its own address
        site.run(f"{' '.join(container['command'][1:])} {line}")

    password = (keys / "password").read_text() if secrets else None
    with inside(THEIRS):
        wait_until(lambda: reply_of(6378, "SET key value", host=host(OURS), password=password))


def by_manager(site):
    site.run("manage --dir managed")
    secret = (site.directory / "managed/owner.key").read_text().strip()
    api = boto3.Session("owner", secret, None, "local").client(
        "elasticache", endpoint_url="http://127.0.0.1:4566"
    )
    site.stack.callback(api.close)
    site.stack.callback(grapevine, "down", "--dir", str(site.directory / "managed/groups/shop"))
    api.create_replication_group(
        ReplicationGroupId="shop",
        ReplicationGroupDescription="-",
        CacheNodeType="cache.t3.micro",
        TransitEncryptionEnabled=True,
        AuthToken="a-token-of-the-owner",
    )
    wait_status(api, "shop", "available")


class Way(NamedTuple):
    """
    Attributes:
        wide: the ports that listen for other machines.
        elsewhere: what those serve to them.
        password_port: where the owner sets a password; 0 if the start decides that.
        locally: what another user of the machine is served after that.
    """

    start: object
    wide: str
    elsewhere: str = ""
    password_port: int = 0
    locally: str = ""
    password_command: str = "ACL SETUSER default >secret"


PASSWORD = "--set masterauth=secret --set requirepass=secret"
SENTINEL = "26379 redis"  # it tells addresses without a login, and has no data
METRICS = "9121 metrics, 9122 metrics"
SMALL = "--shards 1 --replicas 0"
WAYS = {
    "up": Way(commands(f"up {SMALL}"), "", password_port=6378),
    "up, wide": Way(commands(f"up {SMALL} {WIDE}"), "6378 6379 7000 16379 17000", password_port=6378),
    "up, a group": Way(
        commands(f"up {SMALL} --cluster-mode disabled {WIDE}"),
        "6379 6380 7000 7001 17000 17001 26379", "", 6379, SENTINEL,
    ),
    "up, a drop-in": Way(commands(f"up --drop-in {WIDE}"), "6379", password_port=6379),
    "up, a trusting drop-in": Way(
        commands(f"up --drop-in --routers 2 --sentinel-port 26379 {TRUSTING}"),
        "6379 26379", "6379 redis, 26379 redis", 6379, SENTINEL,
    ),
    "up, a drop-in behind NAT": Way(
        commands(f"up --drop-in {TRUSTING} --set cluster-announce-ip=192.0.2.1"), "6379", "6379 redis", 6379
    ),
    "up, a drop-in with metrics": Way(
        commands(f"up --drop-in --replicas 0 {TRUSTING} --set http-port=9121"),
        "6379 9121 9122", f"6379 redis, {METRICS}", 6379, METRICS,
    ),
    "up, memcached": Way(commands(f"up --engine memcached --auth {WIDE}"), "11211"),
    "up, memcached with threads": Way(
        commands(f"up --engine memcached --threads 2 {TRUSTING}"), "11211", "11211 memcached", 11212
    ),
    "node": Way(commands("node --bind 0.0.0.0"), "6379", password_port=6379),
    "node and router": Way(
        commands(
            f"node --cluster --port 7000 --bind 0.0.0.0 --dir node {PASSWORD}",
            f"router --join 127.0.0.1:7000 --bind 0.0.0.0 --dir router {PASSWORD}",
        ),
        "6379 7000 16379 17000",
    ),
    "a member": Way(
        commands("node --cluster --port 7000 --bind 0.0.0.0"),
        "7000 17000", "", 7000, "", "CONFIG SET requirepass secret",
    ),
    "a trusting member with a password": Way(
        commands(f"node --cluster --port 7000 {TRUSTING} --set requirepass=secret"), "7000 17000"
    ),
    "apply": Way(by_apply, "6378 6379 7000 16379 17000"),
    "the image": Way(by_image("grapevine", "node", "--bind", "0.0.0.0"), "6379", "6379 redis", 6379),
    "the image, as Redis's": Way(by_image("--save", ""), "6379", "6379 redis", 6379),
    "the image, a drop-in": Way(
        by_image("grapevine", "up", "--drop-in", *WIDE.split()), "6379", "6379 redis", 6379
    ),
    # Its network policy keeps other namespaces to the metrics ports.
    "the chart": Way(
        by_chart, "6378 6379 7000 9121 9122 16379 17000",
        f"6378 redis, 6379 redis, 7000 redis, {METRICS}",
        locally=f"6378 redis, 6379 redis, 7000 redis, {METRICS}, 9122 console",
    ),
    "the chart with a password": Way(
        partial(by_chart, secrets=["password"]), "6378 6379 7000 9121 9122 16379 17000", METRICS, 0, METRICS
    ),
    "manage": Way(by_manager, "", locally=SENTINEL),
}  # fmt: skip


@contextmanager
def started(start, directory):
    with machines(2), inside(OURS), ExitStack() as stack:
        start(Site(directory, stack))
        yield


def items(text):
    return set(filter(None, text.split(", ")))


@pytest.mark.parametrize("name", WAYS)
def test_strangers_are_served_only_what_is_listed(name, tmp_path):
    way = WAYS[name]
    with started(way.start, tmp_path):
        wide = sorted({each.port for each in listeners(OURS) if each.is_wide})
        elsewhere = served_elsewhere(OURS, THEIRS, tmp_path)
        if way.password_port:
            wait_until(lambda: reply_of(way.password_port, way.password_command))
        locally = served_to_another_user(OURS, tmp_path)

    assert (" ".join(map(str, wide)), elsewhere, locally) == (
        way.wide,
        items(way.elsewhere),
        items(way.locally),
    )


def from_there(*words):
    with inside(THEIRS):
        return grapevine(*words)


def test_the_owner_opens_a_drop_ins_members_by_name(tmp_path):
    with started(commands(f"up --drop-in {TRUSTING}"), tmp_path):
        url = f"redis://{host(OURS)}:6379"
        refused = from_there("status", "-u", url)
        assert (refused.returncode, "member-bind" in refused.stderr) == (1, True), refused.stdout
        remedy = re.search(r"grapevine (restart .*)", " ".join(refused.stderr.split()))[1]

        assert grapevine("status", "-u", url).returncode == 0  # its own machine needs nothing

        restarted = grapevine(*remedy.replace("DIR", str(tmp_path / ".cluster")).split(), "--yes")
        assert restarted.returncode == 0, restarted.stderr
        assert from_there("status", "-u", url).returncode == 0
        assert served_elsewhere(OURS, THEIRS, tmp_path) == items("6379 redis, 7000 redis, 7001 redis")


def count_members(port=7000):
    with redis.Redis(port=port, password="secret") as client:
        return int(client.execute_command("CLUSTER INFO")["cluster_known_nodes"])


def test_a_bus_without_a_key_admits_the_machines_that_its_owner_has_named(tmp_path):
    keyless = f"{PASSWORD} --set gossip-key-file="
    node = f"node --cluster --port 7000 --bind 0.0.0.0 {keyless} --join {host(OURS)}:7000"
    with machines(3), ExitStack() as stack:
        site = Site(tmp_path, stack)
        with inside(OURS):
            site.run(f"{node},{host(THEIRS)}:7000 --dir ours")
        with inside(THEIRS):
            site.run(f"{node} --dir theirs")
        with inside(OURS):
            wait_until(lambda: count_members() == 2)

        assert served_elsewhere(OURS, 3, tmp_path) == set()
        assert "grapevine seal" in (tmp_path / "0.log").read_text()


def seal(folder, *options):
    """It leaves the key in its working directory."""
    return subprocess.run(grapevine_argv(["seal", *options]), cwd=folder, check=False)


def test_a_refused_or_half_done_seal_harms_nobody_and_later_nodes_get_the_key(tmp_path):
    directory = tmp_path / ".cluster"
    with started(commands("up --shards 1 --set gossip-key-file="), tmp_path):
        assert reply_of(7000, "ACL SETUSER viewer on >word +@all -config|set")
        assert seal(tmp_path, "-u", "redis://viewer:word@127.0.0.1:7000").returncode == 1
        assert not bus_key_file(directory).exists()

        key = (tmp_path / "gossip.keys").read_text().strip()
        for step, port in product((1, 2), (7000, 7001, 6379)):
            assert reply_of(port, f"GRAPEVINE CONFIG SEAL {step} {key}")
        assert seal(directory, "--port", "7000").returncode == 1  # there it has another key
        assert seal(tmp_path, "--port", "7000").returncode == 0

        assert str(bus_key_file(directory)) in str(reply_of(7000, "CONFIG GET gossip-key-file"))

        scaled = grapevine("scale", "--replicas", "2", "--dir", str(directory), "--yes")
        assert scaled.returncode == 0, scaled.stderr
        assert not [each for each in served_to_another_user(OURS, tmp_path) if each.endswith("bus")]


def test_protected_mode_admits_the_machines_of_members_and_no_others(tmp_path):
    node = "node --cluster --port 7000 --bind 0.0.0.0"
    with machines(3), ExitStack() as stack:
        site = Site(tmp_path, stack)
        with inside(OURS):
            site.run(f"{node} --dir ours --set cluster-allow={host(THEIRS)}")
            assert reply_of(7000, "CLUSTER ADDSLOTSRANGE 0 16383")
            wait_until(lambda: reply_of(7000, "SET key value"))
        with inside(THEIRS):
            site.run(f"{node} --dir theirs --join {host(OURS)}:7000 --replica-of {host(OURS)}:7000")
            wait_until(lambda: reply_of(7000, "DBSIZE") == 1)

        assert served_elsewhere(OURS, 3, tmp_path) == served_elsewhere(THEIRS, 3, tmp_path) == set()
        with inside(THEIRS):
            assert reply_of(7000, "PING", host=host(OURS))
            reply_of(7000, "SHUTDOWN NOSAVE NOW")
            wait_until(lambda: not reply_of(7000, "PING", host=host(OURS)))


def test_one_command_seals_a_cluster_with_a_member_that_was_joined_by_hand(tmp_path):
    """The cluster is as 0.12 has left it: without a key, and with a drop-in's members at `bind`."""
    directory = tmp_path / ".cluster"
    up = f"up --detach --drop-in --dir {directory} {TRUSTING}"
    guest = f"router --port 6390 --dir guest --join {host(OURS)}:7000 {TRUSTING}"
    with machines(3), inside(OURS), ExitStack() as stack:
        site = Site(tmp_path, stack)
        stack.callback(grapevine, "down", "--dir", str(directory))
        assert grapevine(*up.split(), "--set=member-bind=0.0.0.0", "--set=gossip-key-file=").returncode == 0
        with inside(THEIRS):
            site.run(guest)
        wait_until(lambda: f"{host(THEIRS)}:6390" in grapevine("status", "--dir", str(directory)).stdout)
        assert grapevine("down", "--dir", str(directory)).returncode == 0
        record = existing_record(directory)
        settings = [each for each in record.settings if not each.startswith(("member-bind", "gossip-key"))]
        write_record(directory, replace(record, settings=SharedSettings(settings)))

        again = grapevine(*up.split())
        assert "grapevine seal" in again.stdout + again.stderr
        wait_until(lambda: f"{host(THEIRS)}:6390" in grapevine("status", "--dir", str(directory)).stdout)
        for _ in range(2):
            assert seal(tmp_path, "--dir", str(directory)).returncode == 0
        assert served_elsewhere(THEIRS, 3, tmp_path) == {"6390 redis"}

        assert grapevine("restart", "--dir", str(directory), "--yes").returncode == 0
        assert not [each for each in served_elsewhere(OURS, 3, tmp_path) if each.endswith("bus")]
        status = grapevine("status", "--dir", str(directory))
        assert (status.returncode, f"{host(THEIRS)}:6390" in status.stdout) == (0, True), status.stdout
