"""The light case of `make machines`: the files of `grapevine apply`, at three loopback addresses."""

import json
from contextlib import ExitStack

import pytest
from redis import Redis
from redis.cluster import RedisCluster

from chaos import hosts
from client.ports import free_ports
from deploy.spec.plan import OWN_PORTS_OFFSET
from tests.cluster import namespaces
from tests.cluster.local import grapevine
from tests.cluster.units import listens, supervised
from tests.support.cluster_files import write_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

HOSTS = ("127.0.0.2", "127.0.0.3", "127.0.0.4")


@pytest.mark.long
def test_a_cluster_is_set_up_formed_and_restarted(tmp_path):
    port, router = free_ports(2)
    place = tmp_path / "cluster"
    write_cluster(place, machines=HOSTS, port=port, router_port=router)
    configs = list(place.glob("*/etc/*.conf"))
    for file in configs:
        file.write_text(file.read_text().replace("/etc/grapevine", str(file.parent)))
    ca, password = str(place / "tls/ca.crt"), place / "password"
    access = ("--file", f"{place}.toml")

    def client():
        return RedisCluster(HOSTS[1], port, ssl=True, ssl_ca_certs=ca, password=password.read_text().strip())

    with ExitStack() as stack:
        for host in HOSTS:
            stack.enter_context(supervised("node", place / host / f"etc/{port}.conf", tmp_path / host))
        stack.enter_context(
            supervised("router", place / HOSTS[0] / f"etc/router-{router}.conf", tmp_path / "r")
        )
        wait_until(lambda: listens(HOSTS[0], router), within_s=120)
        formed = grapevine("scale", "--shards", "1", "--replicas", "2", *access, timeout_s=300)
        assert formed.returncode == 0, formed.stdout + formed.stderr
        with client() as cache:
            cache.set("greeting", "hello")
        for file in configs:
            file.write_text(f"{file.read_text()}hz 7\n")

        failed = grapevine("restart", "--exec", "false {port}", *access, timeout_s=300)
        assert (failed.returncode, f"false {port} ended with status 1" in failed.stderr) == (1, True)
        done = grapevine("restart", *access, timeout_s=500)
        assert (done.returncode, done.stdout.count("hz '10' -> '7'")) == (0, 4), done.stdout + done.stderr
        with client() as cache:
            assert cache.get("greeting") == b"hello"
        names = {
            each["node"] for each in json.loads(grapevine("status", "--json", *access).stdout)["members"]
        }
        assert names == {f"{HOSTS[0]}:{router}", *(f"{host}:{port}" for host in HOSTS)}


@pytest.mark.long
def test_the_routers_of_a_machine_are_restarted_and_reduced(tmp_path):
    port, router = free_ports(OWN_PORTS_OFFSET + 4)[:2]
    host, place = HOSTS[0], tmp_path / "cluster"
    write_cluster(place, machines=[host], port=port, router_port=router, routers=3, drop_in=True)
    for file in place.glob("*/etc/*.conf"):
        file.write_text(file.read_text().replace("/etc/grapevine", str(file.parent)))
    ca, password = str(place / "tls/ca.crt"), place / "password"
    access = ("-u", f"rediss://{host}:{router}", "--cacert", ca, "--password-file", str(password))
    own_ports = range(router + OWN_PORTS_OFFSET, router + OWN_PORTS_OFFSET + 3)

    def succeeds(*words):
        done = grapevine(*words, *access, timeout_s=500)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    with ExitStack() as stack:
        stack.enter_context(supervised("node", place / host / f"etc/{port}.conf", tmp_path / "node"))
        *_, stop_last = (
            stack.enter_context(
                supervised("router", place / host / f"etc/router-{each}.conf", tmp_path / str(each))
            )
            for each in (router, *own_ports[1:])
        )
        wait_until(lambda: all(listens(host, each) for each in own_ports), within_s=120)
        succeeds("scale", "--shards", "1", "--replicas", "0")
        assert "all 4 processes have restarted" in succeeds("restart")
        login = {"ssl": True, "ssl_ca_certs": ca, "password": password.read_text().strip()}
        clients = [stack.enter_context(Redis(host, router, **login)) for _ in range(8)]
        assert {each.client_id() for each in clients} <= {
            int(each["id"]) for each in clients[0].client_list()
        }

        assert "runs 3 routers" in grapevine("scale", "--routers", "2", *access).stderr
        stop_last()
        wait_until(lambda: grapevine("scale", "--routers", "2", *access).returncode == 0, within_s=120)
        assert len(json.loads(succeeds("status", "--json"))["members"]) == 3


@pytest.mark.extended
def test_a_local_cluster_names_the_address_that_other_machines_use(tmp_path):
    (tmp_path / "password").write_bytes("secret\r\n".encode("utf-8-sig"))
    up = ("up", "--detach", "--auth", "--shards", "1", "--replicas", "0", "--dir", str(tmp_path))
    own = hosts.host(1)
    with namespaces.machines(1), hosts.inside(1):
        try:
            started = grapevine(*up, "--set", f"bind={own}")
            assert f"{own}:7000" in started.stdout, started.stdout + started.stderr
            assert "127.0.0.1:7000" not in started.stdout
            shown = grapevine("status", "--json", "-u", f"redis://:secret@{own}:6379")
            assert [each["address"] for each in json.loads(shown.stdout)["members"]] == [
                f"{own}:7000", f"{own}:6379",
            ]  # fmt: skip
        finally:
            grapevine("down", "--dir", str(tmp_path))
