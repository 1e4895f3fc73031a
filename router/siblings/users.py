"""ACL SETUSER and DELUSER reply when the siblings know the change, as the next login may reach any of them.

A sibling is told only which version to wait for. It learns the user from gossip, as every member does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from client.resp import as_bytes
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.engine.requests.reply import OK, CommandError, Reply
from router.siblings.links import ANSWER_S

if TYPE_CHECKING:
    from gossip.service import Service
    from node.acl.cluster_users import ClusterUsers
    from node.engine.requests.session import Session
    from router.siblings.links import SiblingLinks

VERB: Final = b"LEARN"


class SiblingUsers:
    """The asking and the answering side."""

    def __init__(self, links: SiblingLinks, users: ClusterUsers, service: Service) -> None:
        self._links = links
        self._users = users
        self._service = service
        links.answers[VERB] = self._on_request

    async def await_siblings(self, register: str) -> None:
        """Returns when they know what this router knows of a register. A silent one learns it later."""
        version = self._service.decided_version(register)
        await self._links.ask_each(self._links.ports, VERB, as_bytes(register), version)

    def _on_request(self, session: Session, words: list[bytes]) -> Reply:
        if len(words) != 2:
            raise CommandError(SYNTAX_ERROR)
        return self._links.in_task(self._learn, session, shown(words[0]), integer(words[1]))

    async def _learn(self, _session: Session, register: str, version: int) -> Reply:
        service = self._service
        with trio.move_on_after(ANSWER_S):
            while service.decided_version(register) < version:
                await service.wait_changed(service.topology.version)
        self._users.apply_register()
        return OK
