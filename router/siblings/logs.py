"""ACL LOG, SLOWLOG and the other logs at a shared port have the entries of all its routers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.commands import find_command
from node.commands.arguments import SYNTAX_ERROR
from node.engine.requests.reply import CommandError, Reply
from router.siblings.links import Silent, raise_if_silent

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from router.siblings.links import SiblingLinks

VERB: Final = b"LOG"  # the client's own command follows
LOGS: Final = frozenset({"acl", "auditlog", "commandlog", "slowlog"})  # their subcommands with a `report`


def _is_log(name: str) -> bool:
    return name.partition("|")[0] in LOGS


class SiblingLogs:
    """The asking and the answering side."""

    def __init__(self, links: SiblingLinks) -> None:
        self._links = links
        links.answers[VERB] = _on_request

    async def reports(self, name: str, words: list[bytes], *, changes: bool) -> dict[str, object]:
        """The siblings' replies to a command with a `report`, for router/proxy/reports.py.

        Raises:
            Silent: only if the command `changes` something. Otherwise that sibling is left out.
        """
        ports = self._links.ports if _is_log(name) else []
        outcomes = await self._links.ask_each(ports, VERB, *words)
        if changes:
            raise_if_silent(outcomes)
        return {
            f"router {port}": outcome
            for port, outcome in zip(ports, outcomes, strict=True)
            if outcome is not None and not isinstance(outcome, Silent)
        }


def _on_request(session: Session, words: list[bytes]) -> Reply:
    spec = find_command(words) if words else None
    if spec is None or spec.handler is None or not spec.accepts(len(words)):
        raise CommandError(SYNTAX_ERROR)
    if spec.report is None or not _is_log(spec.name):
        raise CommandError(SYNTAX_ERROR)
    return spec.handler(session, words)
