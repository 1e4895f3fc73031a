"""The light case of `make machines`: the files of `grapevine setup`, at three loopback addresses."""

import json
from contextlib import ExitStack

import pytest
from redis.cluster import RedisCluster

from chaos import hosts
from client.ports import free_ports
from deploy.cli import main
from tests.cluster import namespaces
from tests.cluster.local import grapevine
from tests.cluster.units import listens, supervised
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

HOSTS = ("127.0.0.2", "127.0.0.3", "127.0.0.4")


@pytest.mark.long
def test_a_cluster_is_set_up_formed_and_restarted(tmp_path):
    port, router = free_ports(2)
    place = tmp_path / "cluster"
    setup = ["setup", *HOSTS, "--dir", str(place), "--nodes", "1", "--port", str(port)]
    assert main([*setup, "--router-port", str(router)]) == 0
    configs = list(place.glob("*/etc/*.conf"))
    for file in configs:
        file.write_text(file.read_text().replace("/etc/grapevine", str(file.parent)))
    ca, password = str(place / "tls/ca.crt"), place / "password"
    access = ("-u", f"rediss://{HOSTS[0]}:{router}", "--cacert", ca, "--password-file", str(password))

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


@pytest.mark.extended
def test_a_local_cluster_names_the_address_that_other_machines_use(tmp_path):
    (tmp_path / "password").write_bytes("secret\r\n".encode("utf-16"))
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
