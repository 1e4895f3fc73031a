"""The servers a benchmark compares: each in its own process, a fresh directory, a free port."""

import os
import re
import shlex
import shutil
import ssl
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from chaos.launching import PING, READY_S, ServerFailed, ServerProcess, answers
from client.ports import BUS_OFFSET, free_port
from deploy.local.access.tls_files import tls_directory
from deploy.local.spawn import grapevine_argv
from node.version import GRAPEVINE_VERSION

END_S: Final = 10.0
NO_SNAPSHOTS: Final = "--set=save="  # the peers run without them too
OTHER_INSTALLATION: Final = "grapevine-other"
# That of Python's OpenSSL. It chooses the key exchange, which can triple the cost of a handshake.
OPENSSL_CONF: Final = Path(ssl.get_default_verify_paths().openssl_cafile).with_name("openssl.cnf")


@dataclass(frozen=True, slots=True)
class Kind:
    """A server that can be started. `argv` gets a port and a directory.

    It is ready when it answers `greeting` with something that begins with `welcome`.
    """

    name: str
    version: str
    argv: Callable[[int, Path], list[str]]
    greeting: bytes = PING
    welcome: bytes = b"+"

    @property
    def ours(self) -> bool:
        return self.name in ("grapevine", OTHER_INSTALLATION)


@dataclass(frozen=True, slots=True)
class Server:
    name: str
    port: int
    pid: int


def _node_words(port: int, directory: Path) -> list[str]:
    return ["node", "--port", str(port), "--dir", str(directory), NO_SNAPSHOTS]


def grapevine_kind() -> Kind:
    """A stand-alone node, started as `grapevine node` starts it, without persistence."""
    return Kind(
        "grapevine",
        GRAPEVINE_VERSION,
        lambda port, directory: grapevine_argv(_node_words(port, directory)),
    )


def installed_kind(program: str) -> Kind:
    """A stand-alone node of another installation, by the path of its `grapevine` command.

    Raises:
        OSError, ServerFailed: the program does not run, or tells no version.
    """
    output = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    found = re.match(r"(?i)grapevine (\d[\w.]*)", output)
    if found is None:
        raise ServerFailed(f"{program} --version names no Grapevine: give the path of a grapevine command")
    return Kind(
        OTHER_INSTALLATION,
        found[1],
        lambda port, directory: [program, *_node_words(port, directory)],
    )


def redis_kind(program: str = "redis-server") -> Kind | None:
    """redis-server as it is installed, without persistence; None when it is not."""
    return _peer_kind("redis", program)


def valkey_kind() -> Kind | None:
    """valkey-server as it is installed, without persistence; None when it is not."""
    return _peer_kind("valkey", "valkey-server")


def newest_kinds() -> list[Kind]:
    """Grapevine, the newest Redis that is installed, and Valkey if it is."""
    redis = redis_kind("redis-server-8.8") or redis_kind("redis-server-8") or redis_kind()
    return [kind for kind in (grapevine_kind(), redis, valkey_kind()) if kind is not None]


def _peer_kind(name: str, wanted: str) -> Kind | None:
    program = shutil.which(wanted)
    if program is None:
        return None
    output = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    found = re.search(r"v=(\S+)", output)
    return Kind(
        name,
        found[1] if found else output.strip(),
        lambda port, directory: [
            program, "--port", str(port), "--bind", "127.0.0.1", "--dir", str(directory),
            "--save", "", "--appendonly", "no",
        ],
    )  # fmt: skip


def with_settings(kind: Kind, settings: Mapping[str, object]) -> Kind:
    """The same server with these parameters."""
    more: list[str] = []
    for name, value in settings.items():
        more += ["--set", f"{name}={value}"] if kind.ours else [f"--{name}", str(value)]
    return replace(kind, argv=lambda port, directory: [*kind.argv(port, directory), *more])


def in_cluster(kind: Kind) -> Kind:
    """The same server as a member of a cluster."""
    more = ["--cluster"] if kind.ours else ["--cluster-enabled", "yes"]
    return replace(kind, argv=lambda port, directory: [*kind.argv(port, directory), *more])


def with_tls(kind: Kind, directory: Path, tls_port: int = 0) -> Kind:
    """The same, with a tls-port beside its port: by default BUS_OFFSET above it.

    Args:
        directory: of a cluster's certificates (deploy/local/access/certificates.py).
    """
    files = tls_directory(directory)
    settings = {
        "tls-cert-file": files / "node.crt",
        "tls-key-file": files / "node.key",
        "tls-ca-cert-file": files / "ca.crt",
        "tls-auth-clients": "no",
    }

    def argv(port: int, home: Path) -> list[str]:
        secured = with_settings(kind, {**settings, "tls-port": tls_port or port + BUS_OFFSET})
        return ["env", f"OPENSSL_CONF={OPENSSL_CONF}", *secured.argv(port, home)]

    return replace(kind, argv=argv)


def memcached_kind() -> Kind | None:
    """memcached as it is installed, with one thread as the others have; None when it is not."""
    program = shutil.which("memcached")
    if program is None:
        return None
    output = subprocess.run([program, "-V"], capture_output=True, text=True, check=True).stdout
    user = ["-u", "root"] if os.geteuid() == 0 else []
    return Kind(
        "memcached",
        output.split()[-1],
        lambda port, _directory: [
            program, "-l", "127.0.0.1", "-p", str(port), "-U", "0", "-t", "1", "-m", "1024", *user,
        ],
        greeting=b"version\r\n",
        welcome=b"V",
    )  # fmt: skip


def floor_kind(directory: Path) -> Kind:
    """The bare recv and send loop of baseline_server.c, built into `directory`.

    Raises:
        ServerFailed: no C compiler, or it refuses.
    """
    program = built("baseline_server.c", directory)
    return Kind("floor", "", lambda port, _directory: [str(program), str(port)])


def built(name: str, directory: Path, *flags: str) -> Path:
    """The program that one C file of this folder makes, with these further flags of the compiler.

    Raises:
        ServerFailed: no C compiler, or it refuses.
    """
    source = Path(__file__).with_name(name)
    program = directory / f"bench-{source.stem}"
    words = [*shlex.split(os.environ.get("CC", "cc")), "-std=gnu23", "-O2", "-pthread"]
    words += ["-idirafter", "/usr/include"]  # conda-forge's compiler would not find valgrind's header
    words += [str(source), "-o", str(program)]
    try:
        done = subprocess.run([*words, *flags], capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise ServerFailed(f"{name} needs a C compiler and there is no {words[0]}") from None
    if done.returncode:
        raise ServerFailed(f"{name} does not compile: {done.stderr.strip().splitlines()[0]}")
    return program


@contextmanager
def running(kind: Kind, directory: Path, *, ready_s: float = READY_S) -> Iterator[Server]:
    """A server of this kind while the block runs.

    Raises:
        ServerFailed: it ended early, or does not answer in time.
    """
    directory.mkdir(parents=True, exist_ok=True)
    port = free_port()
    process = ServerProcess(kind.name, kind.argv(port, directory), directory / "server.log")
    try:
        process.wait_ready(lambda: answers(port, kind.greeting, kind.welcome), ready_s)
        try:
            yield Server(kind.name, port, process.pid)
        except Exception:
            process.check_running()  # a client sees only a closed connection, and the log is soon deleted
            raise
    finally:
        process.stop(END_S)
