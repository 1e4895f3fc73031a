"""Processes under a service manager, with syslog. Both are sockets of the test's own."""

import logging
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
import redis

from chaos.launching import AttachedProcess
from client.ports import free_ports
from node.config.config import Config
from node.lifecycle.supervisor import report_ready, supervisor_of
from node.lifecycle.syslog import SyslogHandler
from tests.cluster.local import HERE, process
from tests.support.waiting import wait_until


@contextmanager
def receiving(address: str | Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(address))
        receiver.settimeout(60)
        yield receiver


@pytest.mark.extended
def test_a_redis_conf_under_systemd(tmp_path: Path) -> None:
    """Its relative paths count from `dir`, and `daemonize` gives way."""
    (tmp_path / "redis.conf").write_text(
        "dir data\nport 0\nunixsocket socket\ndaemonize yes\npidfile pid\nshutdown-on-sigterm nosave\n"
        f"syslog-enabled yes\nsyslog-ident cache\nsyslog-facility local3\nsyslog-socket {tmp_path}/syslog\n"
        'rename-command FLUSHALL ""\nrename-command DBSIZE b840fc02d524045429941cc15f59e41cb7be6c52\n'
    )
    words = [sys.executable, "-m", "node", "redis.conf", "--supervised", "systemd"]
    environment = {**os.environ, "NOTIFY_SOCKET": f"{tmp_path}/notify", "PYTHONPATH": str(HERE)}
    with ExitStack() as stack:
        systemd, syslog = (stack.enter_context(receiving(tmp_path / name)) for name in ("notify", "syslog"))
        node = stack.enter_context(
            AttachedProcess(words, cwd=tmp_path, env=environment, stdout=subprocess.PIPE)
        )
        stack.callback(node.kill)
        assert b"READY=1\n" in systemd.recv(1000)
        assert (tmp_path / "data/pid").read_text() == f"{node.pid}\n"
        with redis.Redis(unix_socket_path=str(tmp_path / "data/socket")) as client:
            client.set("k", "v")
            with pytest.raises(redis.ResponseError, match="unknown command"):
                client.flushall()
            assert client.execute_command("B840FC02D524045429941CC15F59E41CB7BE6C52") == 1
            assert "b840" not in str(client.config_get("*"))
            client.config_set("timeout", "9")
            client.config_rewrite()
        lines = iter(lambda: syslog.recv(9000), b"")
        assert f"<157>cache[{node.pid}]: Ready to accept connections".encode() in lines
        node.send_signal(signal.SIGTERM)
        assert systemd.recv(1000) == b"STOPPING=1\n"
        assert "Ready to accept connections" in node.communicate(timeout=30)[0]
        assert node.returncode == 0
    assert (tmp_path / "redis.conf").read_text().endswith("timeout 9\n")
    assert not {"socket", "pid", "dump.rdb"} & {each.name for each in (tmp_path / "data").iterdir()}


@pytest.mark.long
def test_a_supervised_proxy_on_unix_sockets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    port, bus, router_port, router_bus = map(str, free_ports(4))
    monkeypatch.setenv("NOTIFY_SOCKET", f"{tmp_path}/notify")
    node = ["node", "--cluster", "--port", port, "--cluster-port", bus, "--dir", f"{tmp_path}/node"]
    router = ["router", "--port", router_port, "--cluster-port", router_bus, "--dir", f"{tmp_path}/router"]
    router += ["--join", f"127.0.0.1:{port}@{bus}", "--router-mode", "proxy"]
    router += ["--unixsocket", f"{tmp_path}/r", "--memcached-unixsocket", f"{tmp_path}/m"]
    with ExitStack() as stack:
        systemd = stack.enter_context(receiving(tmp_path / "notify"))
        for words in (node, router):
            stack.enter_context(process(*words, "--supervised", "auto", log=tmp_path / "log"))
        assert [b"READY=1\n" in systemd.recv(1000) for _ in range(2)] == [True, True]
        direct = stack.enter_context(redis.Redis("127.0.0.1", int(port)))
        direct.execute_command("CLUSTER ADDSLOTSRANGE 0 16383")
        client = stack.enter_context(redis.Redis(unix_socket_path=f"{tmp_path}/r"))
        wait_until(lambda: client.info("cluster")["cluster_slots_unassigned"] == 0)
        assert client.set("k", "v")
        memcached = stack.enter_context(socket.socket(socket.AF_UNIX))
        memcached.settimeout(30)
        memcached.connect(f"{tmp_path}/m")
        memcached.sendall(b"get k\r\n")
        assert memcached.recv(1000).startswith(b"VALUE k 0 1\r\nv\r\n")


@pytest.mark.parametrize(
    ("wanted", "variable", "found"),
    [
        ("auto", "NOTIFY_SOCKET", "systemd"),
        ("auto", "UPSTART_JOB", "upstart"),
        ("systemd", "UPSTART_JOB", ""),
        ("no", "NOTIFY_SOCKET", ""),
    ],
)
def test_the_environment_names_the_supervisor(wanted: str, variable: str, found: str, monkeypatch) -> None:
    for name in ("NOTIFY_SOCKET", "UPSTART_JOB"):
        monkeypatch.setenv(name, "x" * (name == variable))
    assert supervisor_of(Config.load(None, [f"supervised={wanted}"])) == found


def test_an_abstract_socket_is_notified_and_a_missing_one_logged(tmp_path: Path, monkeypatch, caplog) -> None:
    config = Config.load(None, ["supervised=systemd"])
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{tmp_path}")
    with receiving(f"\0{tmp_path}") as systemd:
        report_ready(config)
        assert b"READY=1\n" in systemd.recv(1000)
    monkeypatch.setenv("NOTIFY_SOCKET", f"{tmp_path}/absent")
    report_ready(config)
    assert "cannot notify systemd" in caplog.text


def test_a_syslog_that_does_not_read_stops_nothing(tmp_path: Path, caplog) -> None:
    config = Config.load(None, [f"syslog-socket={tmp_path}/syslog"])
    record = logging.makeLogRecord({"msg": "full", "levelno": logging.WARNING})
    with receiving(tmp_path / "syslog") as syslog, closing(SyslogHandler(config)) as handler:
        for _ in range(2000):
            handler.emit(record)
        assert syslog.recv(1000) == f"<132>redis[{os.getpid()}]: full".encode()
    assert caplog.text.count("misses lines") == 1
