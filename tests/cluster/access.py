"""Connections to test clusters. Each function finds out by the port whether it needs TLS and a password."""

import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

import redis

from client.login import Login, acting_as
from client.tls import trusting, using_tls
from deploy.local.access.password import own_config
from deploy.local.access.tls_files import ca_file

HOST = "127.0.0.1"
PASSWORD = "password-of-clients"
MEMBER_LOGIN = Login("members", "password-of-members")

_secured: dict[Path, Callable[[], Collection[int]]] = {}


@contextmanager
def securing(directory: Path, ports: Callable[[], Collection[int]]) -> Iterator[None]:
    """Gives the cluster that starts in `directory` a password, and its members a user of their own."""
    directory.mkdir(parents=True, exist_ok=True)
    own_config(directory).write_text(
        f"requirepass {PASSWORD}\n"
        f"user {MEMBER_LOGIN.user} on >{MEMBER_LOGIN.password} ~* &* +@all\n"
        f"masteruser {MEMBER_LOGIN.user}\nmasterauth {MEMBER_LOGIN.password}\n"
    )
    _secured[directory] = ports
    try:
        yield
    finally:
        del _secured[directory]


def _ca(port: int) -> str:
    return next((str(ca_file(each)) for each, ports in _secured.items() if port in ports()), "")


def client_options(port: int) -> dict[str, object]:
    """For redis-py."""
    ca = _ca(port)
    return {"ssl": True, "ssl_ca_certs": ca, "password": PASSWORD} if ca else {}


def cli_options(port: int) -> list[str]:
    """For redis-cli and redis-benchmark."""
    ca = _ca(port)
    return ["--tls", "--cacert", ca, "-a", PASSWORD] if ca else []


def grapevine_options(port: int) -> tuple[list[str], dict[str, str]]:
    """Options and environment variables for a `grapevine` command."""
    ca = _ca(port)
    return (["--cacert", ca], {"REDISCLI_AUTH": PASSWORD}) if ca else ([], {})


def connect(port: int, **options: object) -> redis.Redis:
    """A redis-py client of one process."""
    return redis.Redis(HOST, port, **{**client_options(port), **options})


def open_socket(port: int, timeout_s: float = 30) -> socket.socket:
    """A connection that has logged in."""
    connection = socket.create_connection((HOST, port), timeout_s)
    if not (ca := _ca(port)):
        return connection
    connection = trusting(ca).wrap_socket(connection)
    try:
        connection.sendall(f"AUTH {PASSWORD}\r\n".encode())
        if not (reply := connection.recv(256)):
            raise ConnectionResetError(f"port {port} closed the connection during AUTH")
        assert reply == b"+OK\r\n", reply
    except BaseException:
        connection.close()
        raise
    return connection


@contextmanager
def logged_in(port: int) -> Iterator[None]:
    """For the connections that the package `client` opens in the block."""
    ca = _ca(port)
    with using_tls(trusting(ca) if ca else None), acting_as(Login(password=PASSWORD if ca else "")):
        yield
