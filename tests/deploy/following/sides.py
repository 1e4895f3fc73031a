"""A source to follow, and queries to both sides."""

import socket
from contextlib import contextmanager

import redis

from client.topology import Address
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, program


class Peer(RedisServer):
    def __init__(self, *options, name=SYSTEM):
        super().__init__("--repl-diskless-sync-delay", "0", "--shutdown-timeout", "0", *options)
        self.name = name

    def command(self, directory):
        return [program(self.name), *super().command(directory)[1:]]


@contextmanager
def vacant_port():
    """A port that refuses connections, and that no other test can take meanwhile."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


def url(port):
    return f"redis://127.0.0.1:{port}"


def at(port):
    return Address("127.0.0.1", port)


def ask(port, text, **options):
    with redis.Redis("127.0.0.1", port, socket_timeout=30, **options) as client:
        return [client.execute_command(*each.split()) for each in text.split(";")][-1]
