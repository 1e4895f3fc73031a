"""Starts nodes and `grapevine` commands as forks of a process that has imported them already.

Imports are nine tenths of a node's start. `Popen` and `run` stand in for those of subprocess. They fork for
`python -m node` and `python -m deploy.cli`, and start any other command line in the usual way.

    test ── request, three streams ──> preloaded process ── fork ──> go-between ── fork ──> node

The go-between exits at once, and the kernel hands the node to the test's process, which is a subreaper for
that moment. So signals, `wait` and `communicate` work as for any child.

A fork shares its parent's modules and resident pages. A test that depends on those uses subprocess.
"""

import atexit
import ctypes
import functools
import gc
import importlib
import json
import os
import pkgutil
import re
import runpy
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MAIN_MODULES = ("node", "deploy.cli")
# The loader, the allocator, Python or one of our modules reads these at the start, so a fork would miss them.
READ_AT_START = ("LD_", "MALLOC_", "GLIBC_", "OPENSSL_", "PYTHON", "GRAPEVINE_", "LANG", "LC_", "TZ")
MESSAGE_BYTES_MAX = 1 << 20
PR_SET_CHILD_SUBREAPER = 36
COMMAND_LINE_BYTES_MAX = 2_000  # the product reads /proc/PID/cmdline, so a fork writes its own there
ARG_START = 45  # in /proc/PID/stat, after the program's name


def _inherited() -> tuple:
    """What a child gets from the calling thread, besides its environment.

    The filter that a cut test leaves on the thread (chaos/kernels.py) matters only in its namespaces.
    """
    task = Path("/proc/thread-self")
    status = re.findall(r"^(?:Umask|Uid|Gid|SigBlk|Cpus_allowed):.*", (task / "status").read_text(), re.M)
    namespaces = [(task / "ns" / kind).readlink() for kind in ("net", "mnt", "user", "uts")]
    limits = [line for line in (task / "limits").read_text().splitlines() if "open files" not in line]
    return status, namespaces, limits, (task / "cgroup").read_text()


_first_environment, _first_inherited = dict(os.environ), _inherited()
_one_at_a_time = threading.Lock()


def can_fork(words, environment) -> bool:
    """Whether a fork behaves as a new process with this command line and environment would."""
    return (
        isinstance(words, list)
        and words[:3] in ([sys.executable, "-m", module] for module in MAIN_MODULES)
        and _read_at_start(environment) == _read_at_start(_first_environment)
        and _inherited() == _first_inherited
        and len(_command_line(words)) < COMMAND_LINE_BYTES_MAX
    )


def _command_line(words) -> bytes:
    return b"\0".join(map(os.fsencode, words))


def _read_at_start(environment) -> dict[str, str]:
    return {
        name: value
        for name, value in environment.items()
        if name.startswith(READ_AT_START) and (name, value) != ("PYTHONPATH", str(ROOT))
    }


class Popen(subprocess.Popen):
    """As subprocess.Popen."""

    OPTIONS_OF_A_FORK = frozenset({"stdin", "stdout", "stderr", "cwd", "env", "text"})

    def __init__(self, words, **options) -> None:
        self._cwd, self._environment = options.get("cwd") or os.getcwd(), options.get("env", os.environ)
        self._forks = options.keys() <= self.OPTIONS_OF_A_FORK and can_fork(words, self._environment)
        super().__init__(words, **options)

    def _execute_child(self, words, *rest) -> None:
        if not self._forks:
            super()._execute_child(words, *rest)
            return
        pipes = rest[9:15]  # both ends for stdin, stdout and stderr; -1: inherited
        streams = [end if end != -1 else own for own, end in enumerate((pipes[0], pipes[3], pipes[5]))]
        request = [[str(word) for word in words[2:]], str(self._cwd), dict(self._environment)]
        prctl = ctypes.CDLL(None).prctl
        # Each request has its own channel for the answer, so an interrupted one leaves none behind.
        ours, theirs = socket.socketpair()
        with _one_at_a_time, ours:
            parent = _preloaded_process()
            prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            try:
                with theirs:
                    socket.send_fds(parent, [json.dumps(request).encode()], [theirs.fileno(), *streams])
                pid = ours.recv(32)
            finally:
                prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
        assert pid, "the preloaded process could not fork: see its traceback on stderr"
        self.pid, self._child_created = int(pid), True
        self._close_pipe_fds(*pipes)


def run(words, *, timeout: float, **options) -> subprocess.CompletedProcess[str]:
    """As subprocess.run, without input and with the output captured as text."""
    pipe = subprocess.PIPE
    with Popen(words, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True, **options) as child:
        try:
            output = child.communicate(timeout=timeout)
        finally:
            child.kill()
    return subprocess.CompletedProcess(words, child.returncode, *output)


@functools.cache
def _preloaded_process() -> socket.socket:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        words = [sys.executable, "-m", __name__, "." * COMMAND_LINE_BYTES_MAX]
        process = subprocess.Popen(
            words, stdin=theirs, stdout=subprocess.DEVNULL, cwd=ROOT, env=_first_environment
        )
    atexit.register(process.wait)
    atexit.register(ours.close)  # runs first, and ends the process
    return ours


def _serve() -> tuple[list, list[int]]:
    """Forks for each request. Returns, in the child only, the request and its streams."""
    from deploy import commands
    from node.lifecycle.preload import preload

    for name in ("node.server", "router.server", "deploy.local.launcher"):
        importlib.import_module(name)
    for module in pkgutil.iter_modules(commands.__path__, "deploy.commands."):
        importlib.import_module(module.name)
    preload()
    sys.modules.pop("deploy.cli", None)  # it will run as __main__
    gc.freeze()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # after Ctrl-C, the tests still run `grapevine down`
    with socket.socket(fileno=os.dup(0)) as test:
        while True:
            request, descriptors, _, _ = socket.recv_fds(test, MESSAGE_BYTES_MAX, 4)
            if not request:
                sys.exit()
            (answer, *streams), (reading, writing) = descriptors, os.pipe()
            if (between := os.fork()) == 0:
                if (pid := os.fork()) == 0:
                    for descriptor in (reading, writing, answer):
                        os.close(descriptor)
                    return json.loads(request), streams
                os.write(writing, b"%d" % pid)
                os._exit(0)
            for descriptor in (writing, *streams):
                os.close(descriptor)
            os.waitpid(between, 0)  # the child now belongs to the test
            with open(reading, "rb") as pid, socket.socket(fileno=answer) as asking:
                asking.send(pid.read())


def _become(request: list, streams: list[int]) -> None:
    from client.login import PASSWORD_VARIABLE, Login, log_in_as

    sys.argv, directory, environment = request
    start, end = map(int, Path("/proc/self/stat").read_text().rpartition(")")[2].split()[ARG_START:][:2])
    shown = _command_line([sys.executable, "-m", *sys.argv]).ljust(end - start, b"\0")
    ctypes.memmove(start, shown, len(shown))
    for own, stream in enumerate(streams):
        os.dup2(stream, own)
        os.close(stream)
    # Python's stream objects have noted whether their first descriptors can seek.
    sys.stdin = sys.__stdin__ = open(0, closefd=False)  # noqa: SIM115
    sys.stdout = sys.__stdout__ = open(1, "w", errors=sys.stdout.errors, closefd=False)  # noqa: SIM115
    sys.stderr = sys.__stderr__ = open(2, "w", 1, errors="backslashreplace", closefd=False)  # noqa: SIM115
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    log_in_as(Login(password=environment.get(PASSWORD_VARIABLE, "")))
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _become(*_serve())
