"""The configuration endpoint, from which memcached clients discover their nodes.

Source: https://docs.aws.amazon.com/AmazonElastiCache/latest/dg/AutoDiscovery.AddingToYourClientLibrary.html
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from client.resp import as_bytes
from client.topology import split_address

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.requests.session import Session

ENDPOINT_KEY: Final = b"AmazonElastiCache:cluster"


class ConfigurationEndpoint:
    """Returns the nodes of `memcached-nodes`, or else the address that the client connected to."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._version = 0
        config.on_change("memcached-nodes", self._nodes_changed)

    def _nodes_changed(self, _value: object) -> None:
        """Uses the time as the version, because clients accept only a higher one, from any node."""
        self._version = max(self._version + 1, int(time.time()))

    def answer(self, session: Session, words: Sequence[bytes]) -> bytes:
        """The reply to `config get cluster`, or to an older client's `get` of ENDPOINT_KEY. The reply to
        `get` lacks the final END."""
        nodes = self._nodes(session)
        if words[1:] == [ENDPOINT_KEY]:
            return b"VALUE %b 0 %d\r\n%b\r\n" % (ENDPOINT_KEY, len(nodes), nodes)
        if words[1:] == [b"get", b"cluster"]:
            return b"CONFIG cluster 0 %d\r\n%b\r\nEND\r\n" % (len(nodes), nodes)
        return b"ERROR\r\n"

    def _nodes(self, session: Session) -> bytes:
        """A version line, then `name|address|port` of each node, separated by spaces."""
        addresses = self._config.text("memcached-nodes").split() or [session.local_address]
        nodes = []
        for address in addresses:
            host, port = split_address(address)
            nodes.append(f"{host}|{host}|{port}")
        return as_bytes(f"{self._version}\n{' '.join(nodes)}\n")
