"""With `router-hide-cluster`, the proxy answers the probes for a cluster as a stand-alone Redis does.

Some applications refuse a cluster, and others rename their keys for one. So the answers must not change when
shards are added or a database is spread. Tools still see the cluster (slot_map.py).
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from client.connection import NO_CLUSTER
from node.context import process_of
from node.engine.requests.reply import CommandError, Reply
from router.proxy.slot_map import is_application

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.engine.requests.session import Session


def hides_cluster(session: Session) -> bool:
    """Whether this client must find a stand-alone server."""
    return process_of(session).config.flag("router-hide-cluster") and is_application(session)


def refuse_if_hidden(session: Session) -> None:
    """Raises CommandError, as a stand-alone Redis answers a command for clusters."""
    if hides_cluster(session):
        raise CommandError(NO_CLUSTER)


def unless_hidden(spec: CommandSpec) -> CommandSpec:
    """A router's row for a command that a stand-alone Redis refuses."""
    handler = spec.handler
    if handler is None:
        return spec

    def answer(session: Session, args: list[bytes]) -> Reply:
        refuse_if_hidden(session)
        return handler(session, args)

    return replace(spec, handler=answer)
