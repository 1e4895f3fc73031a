"""Tells our nodes from a server that has taken over the address of one, as pods do."""

from __future__ import annotations

import re
from typing import Final

_CLUSTER_FIELD: Final = re.compile(rb"\$10\r\ncluster_id\r\n\$\d+\r\n(\w*)\r\n")


def cluster_named_in(hello: bytes) -> bytes | None:
    """The cluster's id in a node's encoded reply to a router's HELLO; None if it has none."""
    found = _CLUSTER_FIELD.search(hello)
    return None if found is None else found[1]


def is_stranger(named: object, cluster_id: str, *, is_dead: bool) -> bool:
    """Whether the server at a member's address must get no client's request.

    Args:
        named: the `cluster_id` of its reply to HELLO. None from a stand-alone server, and without a login.
        cluster_id: ours.
        is_dead: gossip holds the member dead. That alone proves nothing, as only datagrams may be blocked.
    """
    return is_dead if named is None else named != cluster_id.encode()
