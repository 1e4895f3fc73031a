"""Keeps a connection out of its former database after a refused SELECT.

redis-cli and some libraries go on after that error. Their next FLUSHDB would empty the wrong database.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.engine.requests.registry import Command
    from node.engine.requests.session import Session

_NOTE: Final = "fence"  # in Session.notes. dispatch.pyx asks its `refusal` before each command


@dataclass(frozen=True, slots=True)
class _RefusedSelect:
    error: bytes

    def refusal(self, _session: Session, command: Command) -> bytes | None:
        return self.error if command.uses_selected_database else None


def note_refused_select(session: Session, number: bytes) -> None:
    """Refuses the commands for the selected database, until `forget_refused_select`."""
    remedy = b"send SELECT %d to use that one" % session.database
    if (hint := session.engine.plain_clients_hint) is not None:
        remedy = b"%b, or %b" % (hint, remedy)

    error = b"ERR SELECT %b was refused, so the command would act on database %d: %b"
    shown = b" ".join(number[:20].split())
    session.notes = notes = session.notes or {}
    notes.setdefault(_NOTE, _RefusedSelect(error % (shown, session.database, remedy)))


def refusal_after_select(session: Session, command: Command) -> bytes | None:
    """The error for this command; None if it may run."""
    fence = (session.notes or {}).get(_NOTE)
    return fence.refusal(session, command) if isinstance(fence, _RefusedSelect) else None


def forget_refused_select(session: Session) -> None:
    """Call it when the client has chosen its database."""
    if session.notes and isinstance(session.notes.get(_NOTE), _RefusedSelect):
        del session.notes[_NOTE]
