"""A process that crashes says why, and its successor shows it."""

from __future__ import annotations

import json
import os
import resource
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

import pytest
import redis
import trio

from chaos.launching import ServerProcess, answers
from client.inspection.cluster_view import build_rows
from client.inspection.node_view import observe_all
from client.ports import free_port
from client.topology import Address
from console.advice import advise
from tests.support.protocol import request

pytestmark = pytest.mark.slow

GRAPEVINE = str(Path(sys.executable).with_name("grapevine"))
FATAL_SIGNALS = [signal.SIGSEGV, signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL]


@contextmanager
def running(directory: Path, port: int, *words: str) -> Iterator[ServerProcess]:
    command = [GRAPEVINE, *words, "--port", str(port), "--dir", str(directory)]
    process = ServerProcess("the node", command, directory / "stderr")
    try:
        resource.prlimit(process.pid, resource.RLIMIT_CORE, (0, 0))
        process.wait_ready(lambda: answers(port))
        yield process
    finally:
        process.kill_and_wait()


@pytest.mark.extended
def test_the_report_names_the_command_and_status_shows_it(tmp_path: Path) -> None:
    port = free_port()
    with (
        running(tmp_path, port, "node", "--set", "busy-reply-threshold=1") as process,
        socket.create_connection(("127.0.0.1", port)) as client,
        redis.Redis(port=port) as other,
    ):
        assert "grapevine_crash_time" not in other.info("server")
        client.sendall(request([b"CLIENT", b"SETNAME", b"billing"]))
        client.recv(100)
        client.sendall(request([b"EVAL", b"while 'secret' do end", b"1", b"secret", b"secret"]))
        with pytest.raises(redis.ResponseError, match="BUSY"):  # noqa: PT012
            while True:
                other.ping()
        os.kill(process.pid, signal.SIGSEGV)
        assert process.wait() == -signal.SIGSEGV
        address = f"addr=127.0.0.1:{client.getsockname()[1]} name=billing"
    report = (tmp_path / f"crash-{port}.log").read_text()
    assert report in (tmp_path / "stderr").read_text()
    for part in ("cause: SIGSEGV\n", "command: eval\n", address, "most recent call first", "Native stack:"):
        assert part in report
    assert "secret" not in report

    with running(tmp_path, port, "node"):
        status = [GRAPEVINE, "status", "--port", str(port)]
        shown = subprocess.run(status, capture_output=True, text=True, check=False)
        assert "SIGSEGV in EVAL" in shown.stdout + shown.stderr
        document = json.loads(subprocess.run([*status, "--json"], capture_output=True, check=False).stdout)
        assert f"crash-{port}.log" in document["crashes"][0]

        def advice() -> str:
            views = trio.run(observe_all, [Address("127.0.0.1", port)], 20_000)
            return " ".join(each.what for each in advise(views, build_rows(views)))

        assert "SIGSEGV in EVAL" in advice()
        os.utime(tmp_path / f"crash-{port}.log", (1, time.time() - 8 * 86_400))
        assert "SIGSEGV" not in advice()


@pytest.mark.extended
@pytest.mark.parametrize("cause", FATAL_SIGNALS)
def test_walking_the_stack_does_not_change_the_cause(tmp_path: Path, cause: signal.Signals) -> None:
    """Clients are served in a greenlet, at the bottom of whose stack a walk can fault."""
    port = free_port()
    with running(tmp_path, port, "node") as process, socket.create_connection(("127.0.0.1", port)) as client:
        client.sendall(request([b"PING"]))
        client.recv(100)
        os.kill(process.pid, cause)
        assert process.wait() == -cause

    report = (tmp_path / f"crash-{port}.log").read_text()
    assert f"cause: {cause.name}\n" in report
    assert "Native stack:" in report


@pytest.mark.extended
def test_a_structured_log_gets_the_report_as_one_record(tmp_path: Path) -> None:
    log, port = tmp_path / "log", free_port()
    with running(tmp_path, port, "node", "--set", f"logfile={log}") as process:
        with redis.Redis(port=port) as client:
            client.config_set("log-format", "json")
        os.kill(process.pid, signal.SIGABRT)
        assert process.wait() == -signal.SIGABRT
    record = json.loads(log.read_text().splitlines()[-1])
    assert (record["level"], record["pid"]) == ("critical", process.pid)
    assert record["message"] == (tmp_path / f"crash-{port}.log").read_text()
    assert "cause: SIGABRT\n" in record["message"]
    assert abs(datetime.fromisoformat(record["timestamp"]).timestamp() - time.time()) < 600


def run_reporting(
    directory: Path, *lines: str, wrapper: Sequence[str] = ()
) -> subprocess.CompletedProcess[str]:
    """Runs the lines in a process that reports its crashes, as a node or a router does."""
    program = f"""
import ctypes, faulthandler, os, resource, signal, sys
from node.config.config import Config
from node.lifecycle.daemon import settled
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
with settled(Config.load(None, ["dir={directory}", "port=1"])):
    {"\n    ".join(lines)}
"""
    command = [*wrapper, sys.executable, "-c", program]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize(
    ("fault", "cause", "frame"),
    [
        ("faulthandler._stack_overflow()", "SIGSEGV", "in <module>\n\nNative stack:\n"),
        ("os.abort()", "SIGABRT", "(abort+0x"),
        ("raise ExceptionGroup('', [KeyError('sec' + 'ret')])", "KeyError", ""),
    ],
)
def test_a_fault_is_reported_with_its_stack(tmp_path: Path, fault: str, cause: str, frame: str) -> None:
    assert run_reporting(tmp_path, fault).returncode != 0
    report = (tmp_path / "crash-1.log").read_text()
    assert f"cause: {cause}\n" in report
    assert frame in report
    assert "secret" not in report


# Each leaves wild pointers where the handler reads.
DAMAGES = {
    "a session": (
        "from node.engine.requests.engine import Engine",
        "from node.engine.sockets.pump import Pump",
        "pump = Pump(Engine(hash_key=bytes(16), clock_ms=0))",
        "fatal_signals.report_clients_of(pump)",
        "pump.sessions[1] = bytes([0x11]) * 4096",  # its descriptor looks like a socket's, as a router has
    ),
    "the type of a file's name in Python's stack": (
        "ctypes.memset(id(sys._getframe().f_code.co_filename) + 8, 0x11, 8)",
    ),
    "the loader's name of a library": (
        "ctypes.memset(ctypes.CDLL(fatal_signals.__file__)._handle + 8, 0x11, 8)",
    ),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_heap_leaves_the_report_and_its_cause(tmp_path: Path, damage: str) -> None:
    imports = "from node.engine.sockets import fatal_signals"
    done = run_reporting(tmp_path, imports, *DAMAGES[damage], "os.abort()")
    assert done.returncode == -signal.SIGABRT

    report = (tmp_path / "crash-1.log").read_text()
    command = "unknown" if damage == "a session" else "none"
    assert report in done.stderr
    for part in ("cause: SIGABRT\n", f"\ncommand: {command}\n", "most recent call first", "Native stack:"):
        assert part in report


@pytest.mark.parametrize("second", [signal.SIGABRT, signal.SIGFPE])
def test_a_signal_in_another_thread_waits_for_the_report(tmp_path: Path, second: signal.Signals) -> None:
    """The log is a named pipe, so the handler is held until the second signal has been sent."""
    log = tmp_path / "log"
    os.mkfifo(log)
    done = run_reporting(
        tmp_path,
        "import threading",
        "from node.engine.sockets.fatal_signals import set_crash_log",
        f"set_crash_log({bytes(log)!r}, b'', b'', b'', quoted=False)",
        "(idle := threading.Thread(target=threading.Event().wait)).start()",
        "began, end = os.pipe(); os.dup2(end, 0); os.close(end)",  # the handler first closes descriptor 0
        "threading.Thread(target=ctypes.CDLL(None).abort).start()",
        "os.read(began, 1)",
        f"signal.pthread_kill(idle.ident, {second:d})",
        f"reader = open('{log}')",
        "idle.join()",
    )
    assert done.returncode == -signal.SIGABRT

    report = (tmp_path / "crash-1.log").read_text()
    assert "cause: SIGABRT\n" in report
    assert "Native stack:" in report


@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        ("os.abort()", signal.SIGABRT),
        ("ctypes.string_at(8)", signal.SIGSEGV),
        ("os.kill(1, signal.SIGBUS)", signal.SIGBUS),
    ],
)
def test_a_containers_first_process_ends_too(tmp_path: Path, fault: str, cause: signal.Signals) -> None:
    unshare = ["unshare", "--map-root-user", "--pid", "--kill-child"]
    done = run_reporting(tmp_path, "assert os.getpid() == 1", fault, wrapper=unshare)
    if done.stderr.startswith("unshare:"):
        pytest.skip(done.stderr)

    assert done.returncode == 128 + cause
    assert f"cause: {cause.name}\n" in (tmp_path / "crash-1.log").read_text()


@pytest.mark.parametrize("cause", FATAL_SIGNALS)
def test_a_forked_childs_crash_is_not_its_parents(tmp_path: Path, cause: signal.Signals) -> None:
    done = run_reporting(
        tmp_path,
        f"if os.fork() == 0: os.kill(os.getpid(), {cause})",
        "print(os.waitstatus_to_exitcode(os.wait()[1]))",
    )
    assert (done.returncode, done.stdout) == (0, f"{-cause}\n")
    assert not (tmp_path / "crash-1.log").exists()


def test_a_forked_childs_exception_is_not_its_parents(tmp_path: Path) -> None:
    done = run_reporting(tmp_path, "if os.fork() == 0: raise ExceptionGroup('', [KeyError()])", "os.wait()")
    assert (done.returncode, "KeyError" in done.stderr) == (0, True)
    assert not (tmp_path / "crash-1.log").exists()
