"""One process of each kind with all its client ports, and a client for each protocol on them."""

from __future__ import annotations

import socket
import ssl
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from client.ports import free_ports
from tests.cluster.local import process
from tests.support import memcached_packets as binary
from tests.support.certificates import Authority
from tests.support.protocol import Incomplete, reply_end, request
from tests.support.waiting import wait_until

DEADLINE_S = 30
FORGED, EXPIRED = "forged", "expired"  # names of certificates that no process may accept
# The ports of each process, besides `port`. A router in proxy mode refuses logins by certificate.
PORTS = {
    "alone": ("tls-port", "memcached-port", "memcached-tls-port", "http-port"),
    "member": ("tls-port", "http-port"),
    "proxy": ("tls-port", "router-reader-port", "memcached-port", "http-port"),
    "router": ("router-primary-port", "sentinel-port", "memcached-port", "memcached-tls-port"),
}
UNIX_SOCKETS = {
    "alone": ("unixsocket", "memcached-unixsocket"),
    "member": ("unixsocket",),
    "proxy": ("unixsocket", "memcached-unixsocket"),
    "router": ("unixsocket", "memcached-unixsocket"),
}


@dataclass(frozen=True)
class Door:
    process: str
    parameter: str
    over_tls: bool = False  # at a port that has no "tls" in its name

    def __str__(self) -> str:
        return f"{self.process}:{self.parameter}{'+tls' * self.over_tls}"

    @property
    def is_memcached(self) -> bool:
        return self.parameter.startswith("memcached")

    @property
    def is_tls(self) -> bool:
        return self.over_tls or "tls" in self.parameter

    @property
    def is_unix(self) -> bool:
        return self.parameter.endswith("unixsocket")


# Where clients reach data. The router's own port and Unix socket only redirect.
DOORS = [
    Door(name, parameter)
    for name, more in PORTS.items()
    for parameter in ("port", *more, *UNIX_SOCKETS[name])
    if parameter not in ("http-port", "sentinel-port", *(("port", "unixsocket") if name == "router" else ()))
]


class Line:
    """A connection. What the server has sent before it closed counts as the reply."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection

    def exchange(self, data: bytes, is_whole) -> bytes:
        received = b""
        with suppress(ConnectionError, ssl.SSLError):
            self.socket.sendall(data)
            while not is_whole(received) and (part := self.socket.recv(1 << 16)):
                received += part
        return received

    def resp(self, *commands: str | Sequence[bytes]) -> bytes:
        def is_whole(received: bytes) -> bool:
            at = 0
            try:
                for _ in commands:
                    at = reply_end(received, at)
            except Incomplete:
                return False
            return True

        words = [each.encode().split() if isinstance(each, str) else each for each in commands]
        return self.exchange(b"".join(map(request, words)), is_whole)

    def text(self, line: str) -> bytes:
        ends = (b"END\r\n", b"STORED\r\n", b"DELETED\r\n", b"NOT_FOUND\r\n", b"OK\r\n", b"EN\r\n", b"MN\r\n")
        data = line.encode("latin-1") + b"\r\n"
        return self.exchange(
            data, lambda got: got.endswith(ends) or (b"ERROR" in got and got.endswith(b"\n"))
        )

    def binary(self, opcode: int, key: str = "", value: bytes = b"", extras: bytes = b"") -> bytes:
        return self.exchange(binary.packet(opcode, key.encode(), value, extras), binary.packets)

    def log_in(self, protocol: str, user: str, password: str) -> None:
        if protocol == "binary":
            self.binary(binary.SASL_AUTH, "PLAIN", f"\0{user}\0{password}".encode())
        elif protocol in ("text", "meta"):
            self.text(f"set login 0 0 {len(user) + 1 + len(password)}\r\n{user} {password}")
        else:
            self.resp(f"AUTH {user} {password}")


def wrapped(line: str, *key: str) -> list[bytes]:
    return [b"MEMCACHED", line.encode() + b"\r\n", *(each.encode() for each in key)]


# Each way reads `key`. Where it can, it names the permitted key `own` first.
READS = {
    "command": lambda line, own, key: line.resp(f"GET {key}"),
    "several keys": lambda line, own, key: line.resp(f"MGET {own} {key}"),
    "transaction": lambda line, own, key: line.resp("MULTI", f"GET {own}", f"GET {key}", "EXEC"),
    "script": lambda line, own, key: line.resp(f"EVAL_RO return(redis.call('get',ARGV[1])) 1 {own} {key}"),
    "wrapped": lambda line, own, key: line.resp(wrapped(f"get {own} {key}", own)),
    "text": lambda line, own, key: line.text(f"get {own} {key}"),
    "meta": lambda line, own, key: line.text(f"mg {key} v\r\nmn") if line.text("version\r\nmn") else b"",
    "binary": lambda line, own, key: line.binary(binary.GET, key),
}
# Each way tries to remove `key`, now or later.
REMOVALS = {
    "command": lambda line, own, key: line.resp(f"DEL {own}:none {key}", "FLUSHDB"),
    "transaction": lambda line, own, key: line.resp("MULTI", f"DEL {key}", "EXEC"),
    "script": lambda line, own, key: line.resp(f"EVAL return(redis.call('del',ARGV[1])) 1 {own} {key}"),
    "wrapped": lambda line, own, key: line.resp(
        wrapped(f"delete {own}:none", own), f"DEL {own}:none {key}", wrapped(f"delete {key}", own),
        wrapped("flush_all"), wrapped("flush_all 1"),
    ),
    "text": lambda line, own, key: b"".join(map(line.text, (f"delete {key}", "flush_all", "flush_all 1"))),
    "meta": lambda line, own, key: line.text(f"md {key}\r\nmn"),
    "binary": lambda line, own, key: line.binary(binary.DELETE, key)
    + line.binary(binary.FLUSH, extras=struct.pack(">I", 1)),
}  # fmt: skip


def ways_at(door: Door, ways: dict) -> list[str]:
    return [name for name in ways if (name in ("text", "meta", "binary")) == door.is_memcached]


class Site:
    """The running processes. `member` owns all slots of the cluster that `proxy` and `router` belong to."""

    def __init__(self, directory: Path, ports: Mapping[str, Sequence[str]]) -> None:
        self.directory = directory
        free = iter(free_ports(sum(map(len, ports.values()))))
        self.ports = {name: {each: next(free) for each in its} for name, its in ports.items()}
        self.authority = Authority(directory, "ca")
        self.children = {}
        self._contexts: dict[str, ssl.SSLContext] = {}

    def path(self, door: Door) -> Path:
        return self.directory / door.process / door.parameter

    def _context(self, certificate: str) -> ssl.SSLContext:
        if certificate not in self._contexts:
            self._contexts[certificate] = context = ssl.create_default_context(cafile=self.authority.file)
            if certificate:
                signer = Authority(self.directory, "other-ca") if certificate == FORGED else self.authority
                context.load_cert_chain(*signer.vouch(certificate, days=-1 if certificate == EXPIRED else 1))
        return self._contexts[certificate]

    def logs(self) -> str:
        return "".join(each.read_text(errors="replace") for each in self.directory.glob("*.log"))

    @contextmanager
    def connect(self, door: Door, certificate: str = "", host: str = "127.0.0.1") -> Iterator[Line]:
        if door.is_unix:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(DEADLINE_S)
                connection.connect(str(self.path(door)))
                yield Line(connection)
            return
        port = self.ports[door.process][door.parameter]
        connection = socket.create_connection((host, port), DEADLINE_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if door.is_tls:
            connection = self._context(certificate).wrap_socket(connection, server_hostname="localhost")
        with connection:
            yield Line(connection)

    def ask(self, name: str, *commands: str | Sequence[bytes]) -> bytes:
        """The replies to an administrator at a process's own port; nothing while that is closed."""
        door = Door(name, "port" if "port" in self.ports[name] else "tls-port")
        with suppress(ConnectionRefusedError), self.connect(door, "administrator") as line:
            line.resp("AUTH members members-password")
            return line.resp(*commands)
        return b""

    def says(self, name: str, command: str, wanted: bytes) -> bool:
        return wanted in self.ask(name, command)


@contextmanager
def running_site(
    directory: Path, *lines: str, ports: Mapping[str, Sequence[str]] | None = None
) -> Iterator[Site]:
    """Starts the processes.

    Args:
        lines: go into the configuration file of each.
        ports: all the ports of each; None: `port` and those of PORTS.
    """
    site = Site(directory, ports or {name: ("port", *more) for name, more in PORTS.items()})
    certificate, key = site.authority.vouch("server")
    shared = (
        *(f"tls-cert-file {certificate}", f"tls-key-file {key}", f"tls-ca-cert-file {site.authority.file}"),
        *(
            "user members on >members-password ~* &* +@all",
            "masteruser members",
            "masterauth members-password",
        ),
        "unixsocketperm 660",
        *("tls-auth-clients optional", "lease-ms 10000", "router-timeout-ms 30000", *lines),
    )
    join = f"join 127.0.0.1:{site.ports['member']['port']}"
    own = {
        "alone": ("tls-auth-clients-user CN",),
        "member": ("tls-auth-clients-user CN", "cluster-enabled yes"),
        "proxy": ("router-mode proxy", "router-hot-key-ms 1000", join),
        "router": ("tls-auth-clients-user CN", "router-mode redirect", join),
    }
    with ExitStack() as stack:
        for name, numbers in site.ports.items():
            (directory / name).mkdir()
            file = directory / f"{name}.conf"
            paths = {each: site.path(Door(name, each)) for each in UNIX_SOCKETS[name]}
            values = {"dir": directory / name, "port": 0, **numbers, **paths}
            said = (*shared, *own[name], *(f"{a} {b}" for a, b in values.items()))
            file.write_text("\n".join(said) + "\n")
            kind = "node" if name in ("alone", "member") else "router"
            started = process(kind, "--config", str(file), log=directory / f"{name}.log")
            site.children[name] = stack.enter_context(started)
        for name, command, wanted in (
            ("member", "CLUSTER ADDSLOTSRANGE 0 16383", b"+OK"),
            ("alone", "PING", b"+PONG"),
            ("router", "CLUSTER INFO", b"cluster_state:ok"),
            ("member", "CLUSTER INFO", b"cluster_voters:3\r\n"),  # new voters may interrupt the lease
            ("member", "INFO cluster", b"grapevine_voters_down:\r\n"),
            ("member", "DEL none", b":0"),
            ("proxy", "DEL none", b":0"),
        ):
            wait_until(partial(site.says, name, command, wanted), name, within_s=60, describe=site.logs)
        yield site
