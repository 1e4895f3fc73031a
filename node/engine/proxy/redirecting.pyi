from collections.abc import Callable

from node.engine.proxy.forwarding import Client

class RedirectedClient(Client):
    """A client of a router's redirecting port. See redirecting.pyx."""

    proxied: frozenset[str]
    twofold: frozenset[str]
    means_cluster: Callable[[RedirectedClient, str, list[bytes]], bool]
    previous_command: str
    prepare: Callable[[RedirectedClient], bool]
    login: tuple[bytes, bytes] | None
