"""Unix sockets for Redis and memcached clients."""

import grp
import os
import socket
import stat
from pathlib import Path

import pytest
import redis
import trio

from deploy.spec.arguments import node_arguments
from deploy.spec.plan import ClusterPlan
from deploy.spec.settings import SharedSettings
from node.config.config import Config, StartError
from node.network.unix_socket import listening_at_path
from node.server import Node
from tests.support.in_process import start_node


def ask(path: Path, line: bytes) -> bytes:
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(20)
        client.connect(str(path))
        client.sendall(line)
        return client.recv(1000)


async def test_a_node_without_a_port_serves_both_protocols(tmp_path: Path, nursery: trio.Nursery) -> None:
    path, other, group = tmp_path / "r", tmp_path / "m", grp.getgrgid(os.getgid()).gr_name
    settings = [f"unixsocket={path}", f"memcached-unixsocket={other}", f"unixsocketgroup={group}"]
    settings += ["port=0", "unixsocketperm=660", "protected-mode=yes", "enable-debug-command=local"]
    node, _ = await start_node(nursery, tmp_path, *settings)

    def use() -> None:
        assert ask(other, b"set k 0 0 1\r\nv\r\n") == b"STORED\r\n"
        assert ask(path, b"DEBUG SLEEP 0\r\n") == b"+OK\r\n"
        with redis.Redis(unix_socket_path=str(path)) as client:
            assert client.get("k") == b"v"
            assert client.info("server")["tcp_port"] == 0
            about = client.client_info()
            assert (about["addr"], about["laddr"], about["flags"]) == (f"{path}:0", f"{path}:0", "U")
            with client.monitor() as monitor:
                ask(path, b"ECHO a\r\n")
                assert monitor.next_command()["client_type"] == "unix"
            with pytest.raises(redis.ResponseError, match="automatic backups"):
                client.config_set("snapshot-retention-limit", "1")

    await trio.to_thread.run_sync(use)
    assert node.ports.port == 0
    assert [stat.S_IMODE(each.stat().st_mode) for each in (path, other)] == [0o660, 0o660]


def test_only_an_abandoned_socket_is_replaced(tmp_path: Path) -> None:
    path = tmp_path / "s"
    config = Config.load(None, [f"unixsocket={path}"])
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind(str(path))
    with listening_at_path(config, "unixsocket"):
        with pytest.raises(StartError, match="another process"), listening_at_path(config, "unixsocket"):
            pass
        assert path.is_socket()
    assert not path.exists()
    path.write_text("data")
    with pytest.raises(StartError, match="no socket"), listening_at_path(config, "unixsocket"):
        pass
    assert path.read_text() == "data"


@pytest.mark.parametrize(
    ("name", "group", "said"),
    [("absent/s", "", "No such file"), ("s" * 120, "", "too long"), ("s", "no such group", "no such group")],
)
def test_a_socket_that_cannot_be_made_says_why(tmp_path: Path, name: str, group: str, said: str) -> None:
    config = Config.load(None, [f"unixsocket={tmp_path / name}", f"unixsocketgroup={group}"])
    with pytest.raises(StartError, match=said), listening_at_path(config, "unixsocket"):
        pass
    assert list(tmp_path.iterdir()) == []


def test_a_member_needs_a_port(tmp_path: Path) -> None:
    with pytest.raises(StartError, match="a member of a cluster needs a port"):
        Node(Config.load(None, ["port=0", f"unixsocket={tmp_path}/s", "cluster-enabled=yes"]))


@pytest.mark.parametrize(("router_port", "owner"), [(6379, 6379), (0, 7000)])
def test_one_process_of_a_local_cluster_gets_the_socket(tmp_path: Path, router_port: int, owner: int) -> None:
    plan = ClusterPlan(2, 1, 7000, router_port, tmp_path, settings=SharedSettings(("unixsocket=/s",)))
    assert [each.port for each in plan.processes() if "unixsocket=/s" in node_arguments(plan, each)] == [
        owner
    ]
