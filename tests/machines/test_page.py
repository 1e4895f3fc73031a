"""docs/operate/several-machines.md, word for word: empty machines with systemd, a wheel and real clients."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import pytest

from chaos.hosts import HUB, ip, name
from tests.cluster.namespaces import machines
from tests.machines.docker import first_process
from tests.machines.machine import HERE, ROOT, Workstation, save_journal
from tests.machines.recipes import blocks, cluster_file, listing
from tests.support.waiting import wait_until

pytestmark = pytest.mark.machines

APPLY = "grapevine apply --yes"
PASSWORD = "export REDISCLI_AUTH=$(cat cluster/password)\n"
KEYS = 30_000  # so many that a new replica answers LOADING for a while


class Cluster:
    """What the test asks from the workstation, between the page's commands."""

    def __init__(self, station, directory, host):
        self.station, self.directory, self.host = station, directory, host

    def cli(self, words, check=True):
        access = f"-c -h {self.host} --tls --cacert {self.directory}/tls/ca.crt"
        return self.station.run(f"redis-cli {access} {words}", check=check, quiet=True)

    def status(self):
        access = f"-u rediss://{self.host}:6379 --cacert {self.directory}/tls/ca.crt"
        text = self.station.run(f"grapevine status --json {access}", check=False, quiet=True)
        return json.loads(text) if text.startswith("{") else {"healthy": False, "members": [], "error": text}

    def whole(self, shards, routers):
        """Waits until each shard has its two copies at different addresses. Returns the members."""

        def members():
            status = self.status()
            roles = sorted(each["role"] for each in status["members"])
            wanted = ["primary"] * shards + ["replica"] * shards + ["router"] * routers
            return status["healthy"] and roles == wanted and status["members"]

        found = wait_until(members, "a whole cluster", within_s=120, describe=self.status)
        hosts = defaultdict(set)
        for each in found:
            assert each["node"] == each["address"]
            hosts[each["shard"]].add(each["address"].rpartition(":")[0])
        assert [len(each) for shard, each in hosts.items() if shard] == [2] * shards
        return found

    def fill(self):
        self.station.ca_file = self.station.home / self.directory / "tls/ca.crt"
        self.station.load("fill", KEYS, self.host)

    def check_keys(self):
        self.station.load("check", KEYS, self.host)


def addresses(*numbers):
    return [f"10.0.0.{each}" for each in numbers]


def created(station, asked="10.0.0.2"):
    cluster = Cluster(station, "cluster", asked)
    station.describe(cluster_file("several-machines", "Create the cluster"))
    assert station.run(*blocks("several-machines", "Create the cluster")).endswith("OK\n")
    station.run(PASSWORD)
    cluster.whole(3, 3)
    cluster.fill()
    return cluster


def test_three_machines(site):
    station, hosts = site
    cluster = created(station)
    assert "NOAUTH" in station.run("env -u REDISCLI_AUTH redis-cli -h 10.0.0.1 --tls --insecure get a")
    assert station.run("ssh root@10.0.0.1 find /etc/grapevine -type f -perm /007") == ""
    station.run("ssh root@10.0.0.1 systemctl reload grapevine@7000 grapevine-router@6379")

    # A changed wheel makes this an upgrade, too.
    station.describe(parameters={"maxmemory": "2gb"})
    station.rebuild_wheel()
    (station.home / "cluster/environment").write_bytes("AWS_REGION=here\r\n".encode("utf-8-sig"))
    before = station.run("ssh root@10.0.0.2 readlink /opt/grapevine").strip()
    with station.losing_no_write("10.0.0.1", "10.0.0.2", "10.0.0.3"):
        text, change = station.run(APPLY), f"maxmemory '{1 << 30}' -> '{2 << 30}'"
    # The nodes take the value while they run, so only a router's restart names it.
    assert f"1. set at once on 6 nodes: {change}" in text
    assert text.count(f" restarted; {change}") == text.count(f":6379 restarted; {change}") == 3
    running = station.run("ssh root@10.0.0.2 ps -e -o args", quiet=True)
    assert (running.count(" /opt/grapevine-"), running.count(before)) == (3, 0), running
    pid = station.run("ssh root@10.0.0.2 systemctl show --value -p MainPID grapevine@7000").strip()
    assert "AWS_REGION=here\0" in station.run(f"ssh root@10.0.0.2 cat /proc/{pid}/environ", quiet=True)
    cluster.whole(3, 3)

    # A power failure, a reboot, and then a new machine at the address that all others joined first.
    for lose in (hosts[3].power_off, hosts[1].destroy):
        lose()
        wait_until(
            lambda: [m["role"] for m in cluster.status()["members"]].count("primary") == 3, within_s=90
        )
        wait_until(lambda: "cluster_state:ok" in cluster.cli("cluster info"))
        lose.__self__.boot()
        if lose == hosts[1].destroy:
            station.run(APPLY)
        cluster.whole(3, 3)
        cluster.check_keys()


def test_routers_come_and_go(site):
    """The steps of docs/operate/routers.md. A router that was forgotten comes back as a new member."""
    station, _ = site
    cluster = created(station)
    for count in (2, 1, 2):
        station.describe(routers=count)
        station.run(APPLY)
        cluster.whole(3, 3 * count)
        assert station.run("ssh root@10.0.0.1 ls /etc/grapevine").count("router-") == 2 * count
    cluster.check_keys()


def test_quorum_writes_outlive_a_machine(site):
    station, hosts = site
    cluster = created(station)
    station.describe(cluster_file("several-machines", "Quorum writes"))
    with station.losing_no_write("10.0.0.2"):
        station.run(APPLY)
        hosts[1].power_off()
        # Until the failover, the router redirects to the lost machine.
        wait_until(
            lambda: all(cluster.cli(f"set {key} 1", check=False) == "OK\n" for key in "abc"), within_s=90
        )


def test_machines_come_and_go(tmp_path, site):
    station, hosts = site
    cluster = created(station)
    drain, rebalance = blocks("several-machines", "Drain a machine")
    with station.losing_no_write("10.0.0.1", "10.0.0.2", "10.0.0.3"):
        assert "takes over from 10.0.0.3" in station.run(drain)
        assert "takes over" in station.run(rebalance)

    station.describe(machines=addresses(1, 2, 3, 4), shards=4)
    with station.losing_no_write("10.0.0.1", "10.0.0.2", "10.0.0.3"):
        assert "warning" not in station.run(APPLY)
    cluster.whole(4, 4)

    station.describe(machines=addresses(2, 3, 4, 5))
    save_journal(station, hosts[1], tmp_path)
    hosts[1].destroy()
    assert "10.0.0.1 keeps the cluster's secrets" in station.run(APPLY)
    cluster.whole(4, 4)
    cluster.check_keys()
    assert "10.0.0.1:" not in cluster.cli("info cluster")  # nor its router

    station.describe(machines=addresses(2, 3, 5), shards=3)
    with station.losing_no_write("10.0.0.2", "10.0.0.3", "10.0.0.5"):
        assert "warning" not in station.run(APPLY)
    cluster.whole(3, 3)
    cluster.check_keys()


def use_ipv6(station, hosts, *, only):
    """Returns what runs a block of the page there: with IPv6 addresses, or with names that have both."""
    for number, device, last in [(HUB, "br0", 254), *((each, "eth0", each) for each in hosts)]:
        if only:
            ip("-n", name(number), "-4", "addr", "flush", "dev", device)
        keeps = f"echo 1 >/proc/sys/net/ipv6/conf/{device}/keep_addr_on_down"
        ip("netns", "exec", name(number), "sh", "-c", keeps)
        ip("-n", name(number), "addr", "add", f"2001:db8::{last}/64", "dev", device, "nodad")
    records = ""
    for number, machine in hosts.items():
        records += f"2001:db8::{number} m{number}.example\n{machine.address} m{number}.example\n"
    (station.home / "hosts").write_text(records)

    def run(block, **options):
        if only:
            block = re.sub(r"10\.0\.0\.(\d):", r"[2001:db8::\1]:", block).replace("10.0.0.", "2001:db8::")
        else:
            block = re.sub(r"10\.0\.0\.(\d)", r"m\1.example", block)
        script = f"mount --bind hosts /etc/hosts\n{block}"
        return station.run(f"unshare --mount bash -ec {shlex.quote(script)}", **options)

    return run


@pytest.mark.parametrize("network", ["ipv6", "dual"])
def test_other_networks(site, network):
    station, hosts = site
    run = use_ipv6(station, hosts, only=network == "ipv6")
    cluster = Cluster(station, "cluster", "[2001:db8::2]" if network == "ipv6" else "10.0.0.2")

    def apply(*numbers, **keys):
        names = [f"2001:db8::{each}" if network == "ipv6" else f"m{each}.example" for each in numbers]
        station.describe(machines=names, **keys)
        return run(APPLY)

    station.describe(cluster_file("several-machines", "Create the cluster"))
    apply(1, 2, 3)
    station.run(PASSWORD)
    cluster.whole(3, 3)
    cluster.fill()
    assert "warning" not in apply(1, 2, 3, 4, shards=4, parameters={"maxmemory": "2gb"})
    for block in blocks("several-machines", "Drain a machine"):
        assert "warning" not in run(block)

    hosts[1].power_off()
    wait_until(lambda: not cluster.status()["healthy"], within_s=90)
    apply(2, 3, 4, 5)
    hosts[1].boot()
    ask = "redis-cli -h 10.0.0.1 --tls --cacert cluster/tls/ca.crt -p $port info cluster"
    ask_all = f"for port in 6379 7000 7001; do {ask}; done"
    wait_until(lambda: run(ask_all, check=False, quiet=True).count("grapevine_removed:1") == 3, within_s=90)

    assert "warning" not in apply(1, 2, 3, shards=3)  # the first machine begins anew
    cluster.whole(3, 3)
    cluster.check_keys()


def test_one_address_and_its_certificates(site):
    if shutil.which("haproxy") is None:
        pytest.skip("haproxy is not on PATH")
    station, hosts = site
    cluster = created(station)
    for language in ("hosts", "python", "haproxy"):
        (station.home / f"page.{language}").write_text(
            listing("one-address", language).replace("6379", "6378")
        )
    (station.home / "local.hosts").write_text("127.0.0.1 cache.example\n")

    def is_served(records):
        script = f"mount --bind {records} /etc/hosts && python page.python && echo served"
        return station.run(f"unshare --mount sh -c '{script}'", check=False, quiet=True) == "served\n"

    def shows_its_certificate(host):
        shown = station.run(f"openssl s_client -connect {host}:6378", check=False, quiet=True)
        return (station.home / f"cluster/{host}/etc/node.crt").read_text() in shown

    assert not is_served("page.hosts")
    station.run("ssh root@10.0.0.2 rm /etc/grapevine/.node.crt /etc/grapevine/.ca.crt")  # as after 0.8
    station.describe(listing("one-address", "toml"))
    with station.losing_no_write("10.0.0.1", "10.0.0.2", "10.0.0.3"):
        assert not re.search("your own|restart", station.run(f"{APPLY} && {APPLY} --renew"))
        wait_until(lambda: all(shows_its_certificate(hosts[number].address) for number in (1, 2, 3)))
    assert is_served("page.hosts")

    station.describe(app_hosts=["10.0.0.3"])
    station.run(APPLY)
    assert station.run("ssh root@10.0.0.3 REDISCLI_AUTH=$REDISCLI_AUTH redis-cli get greeting") == "hello\n"

    with station.serving("haproxy -d -f page.haproxy", "polling mechanism"):
        assert is_served("local.hosts")
        hosts[1].power_off()
        wait_until(
            lambda: [m["role"] for m in cluster.status()["members"]].count("primary") == 3, within_s=90
        )
        assert all(map(is_served, ["page.hosts", *["local.hosts"] * 3]))
    hosts[1].boot()
    cluster.whole(3, 3)

    own = "openssl req -x509 -key /etc/grapevine/node.key -subj /CN=own -out /etc/grapevine/node.crt"
    for change in (own, "rm /etc/grapevine/.node.crt"):
        station.run(f"ssh root@10.0.0.2 {change}")
        assert "keeps your own" in station.run(f"{APPLY} --renew", check=False)
        assert "own" in station.run(
            "ssh root@10.0.0.2 openssl x509 -in /etc/grapevine/node.crt -noout -subject"
        )


def test_recovery(tmp_path, site):
    """Two of three machines are lost for good."""
    station, hosts = site
    cluster = created(station, "10.0.0.1")
    for number in (2, 3):
        save_journal(station, hosts[number], tmp_path)
        hosts[number].destroy()

    find, save, recover, replace = blocks("recovery", "Steps")
    wait_until(lambda: "cannot reach a majority" in station.run(find, check=False), within_s=90)
    station.run(save)
    station.run(f"{recover.strip()} --yes")
    wait_until(lambda: "cluster_state:ok" in cluster.cli("cluster info"))
    assert int(cluster.cli("-p 7000 dbsize")) + int(cluster.cli("-p 7001 dbsize")) > KEYS / 3
    cluster.fill()

    station.describe(machines=addresses(1, 4, 5))
    with station.losing_no_write("10.0.0.1"):
        station.run(replace)
    members = cluster.whole(3, 3)
    assert {each["address"].rpartition(":")[0] for each in members} == {"10.0.0.1", "10.0.0.4", "10.0.0.5"}
    cluster.check_keys()


@pytest.fixture
def docker_host(tmp_path, wheels):
    """A workstation with the image, and no route to its containers."""
    compose = shutil.which("docker-compose")
    if compose is None or " version 1." in subprocess.getoutput(f"{compose} --version"):
        pytest.skip("docker-compose 2 or newer is not on PATH")
    docker = f'#!/bin/sh\nexec {sys.executable} {HERE / "docker.py"} {compose} {name("")} "$@"\n'
    station = Workstation(tmp_path, {"docker": docker})
    image = tmp_path / "image"
    subprocess.run([Path(sys.base_prefix, "bin/python3"), "-m", "venv", "--without-pip", image], check=True)
    pip = [sys.executable, "-m", "pip", "--python", image / "bin/python", "install", "-q", "--no-index"]
    subprocess.run([*pip, "--find-links", wheels, *(wheels / "dist").iterdir()], check=True)
    return station


@pytest.mark.parametrize("tool", ["run", "compose"])
def test_one_container(tmp_path, docker_host, tool):
    station = docker_host
    (station.home / "deploy").mkdir()
    shutil.copy(ROOT / "deploy/compose.yaml", station.home / "deploy")
    by_run, by_compose = blocks("one-machine", "One container", {"127.0.0.1:6379:": "127.0.0.1:16000:"})
    start, _, scale = (by_run if tool == "run" else by_compose).strip().rpartition("\n")
    cli = "redis-cli -e -p 16000"
    with machines(1), ExitStack() as stack:
        stack.callback(station.run, "docker stop redis")
        station.run(f"export GRAPEVINE_PORT=16000\n{start}")
        assert station.run(f"{cli} mset a 1 b 2") == "OK\n"
        station.run(scale)
        assert station.run(f"{cli} incr a") == "2\n"

        station.run(f"docker stop redis\n{start}")  # a new container, with another address
        assert station.run(f"{cli} mget a b; {cli} incr b; {cli} save") == "2\n2\n3\nOK\n"

        killed = first_process(tmp_path, "redis")
        os.kill(int(killed), signal.SIGKILL)
        wait_until(lambda: first_process(tmp_path, "redis") not in ("", killed))
        wait_until(lambda: station.run(f"{cli} mget a b", check=False, quiet=True) == "2\n3\n", within_s=120)
    assert [log for log in tmp_path.rglob("*.log") if "Traceback" in log.read_text()] == []


def test_containers(tmp_path, docker_host):
    station = docker_host
    with machines(7), ExitStack() as stack:
        stack.callback(station.run, "docker compose --project-directory containers down")
        cluster = Cluster(station, "containers", "172.30.77.9")
        create, upgrade = blocks("containers", "Containers on one host")
        assert station.run(create).endswith("OK\n")

        ip("-n", name(HUB), "addr", "add", "172.30.77.1/24", "dev", "br0")  # as a Linux host has
        cluster.whole(3, 1)
        cluster.fill()
        for restart in (upgrade.partition("\\")[0], upgrade):
            assert "all 7 processes have restarted" in station.run(restart)
        cluster.check_keys()
    logs = {log.name: log.read_text() for log in Path(tmp_path).glob("*.log")}
    assert len(logs) == 7
    assert [log for log, text in logs.items() if "Traceback" in text or "read by others" in text] == []
