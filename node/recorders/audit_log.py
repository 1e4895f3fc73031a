"""The audit log: who flushed, took a backup, or changed users, parameters or the shape, and who tried to.

A command is logged if its row has `audit`. `AuditLog.watch` wraps the handlers of those rows, so other
commands pay nothing, and scripts, transactions and memcached need no code of their own.

Each process logs only the address of its own connection, so no client can name another. A command through the
proxy therefore leaves a line on the router, with the client, and one on each node that runs it, with the
router. Rejected: telling the node the client's address. The proxy logs in as its client, so a node cannot
tell the two apart.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from node.engine.requests.audited import CompiledHandler, running_client
from node.engine.requests.authorization import selected_database
from node.engine.requests.phrases import Cause
from node.engine.requests.reply import OUTCOME_NOTE, ROUTER_NAME, CommandError, Failure, Reply
from node.engine.requests.routers import send_audit_notice

if TYPE_CHECKING:
    from node.command_table import Handler
    from node.engine.requests.engine import Engine
    from node.engine.requests.registry import Command
    from node.engine.requests.session import Session

log = logging.getLogger("grapevine.audit")

ENTRIES_MAX: Final = 128
WORD_BYTES_MAX: Final = 200
COMMAND_CHARS_MAX: Final = 1_000
WINDOW_MS: Final = 10_000
WINDOW_LINES_MAX: Final = 1_000  # for each user and command, so that a flood hides no other line
UNCONFIRMED: Final = "unconfirmed"
REFUSED: Final = "refused"
# After any other error, such as a timeout, the change may have happened.
_REFUSALS: Final = (b"ERR", b"NOPERM", b"NOAUTH", b"CLIENT_ERROR")
_PLAIN: Final = re.compile(rb"[!#-<>-\[\]-~]+")  # no blank, quote, equals sign or backslash
_UNPRINTABLE: Final = re.compile(rb"[^ !#-\[\]-~]")


class Entry(NamedTuple):
    """One line of the audit log. All texts are printable ASCII.

    Attributes:
        client: the address of the connection; `-` if it has none or is gone.
        result: `ok`, `refused`, `started` (a job that runs on), or `unconfirmed` (it may have happened).
    """

    time_ms: int
    user: str
    client: str
    db: int
    result: str
    command: str


def quoted(word: bytes) -> str:
    """A word in printable ASCII, cut to WORD_BYTES_MAX, and in quotes unless it is plain."""
    if len(word) <= WORD_BYTES_MAX and _PLAIN.fullmatch(word):
        return word.decode()
    text = _UNPRINTABLE.sub(lambda found: b"\\x%02x" % found[0][0], word[:WORD_BYTES_MAX]).decode()
    return f'"{text}"' + "..." * (len(word) > WORD_BYTES_MAX)


def command_text(words: Sequence[bytes]) -> str:
    """The words as one line of about COMMAND_CHARS_MAX characters at most."""
    text = ""
    for at, word in enumerate(words):
        if len(longer := f"{text} {quoted(word)}") > COMMAND_CHARS_MAX:
            return f"{text[1:]} ... ({len(words) - at} more arguments)"
        text = longer
    return text[1:]


def result_of(error: bytes | None) -> str:
    """The result of a command with this error text, or without an error. Empty for a redirection."""
    if error is None:
        return "ok"
    if Cause.MADE_ANYWAY.is_in(error.decode(errors="replace")):
        return UNCONFIRMED
    return "" if error.startswith(b"MOVED") else REFUSED if error.startswith(_REFUSALS) else UNCONFIRMED


class AuditLog:
    """Writes the lines of one process, and keeps ENTRIES_MAX of them for AUDITLOG GET.

    Args:
        clock_us: Unix time.
    """

    def __init__(self, clock_us: Callable[[], int]) -> None:
        self._clock_us = clock_us
        self._entries: list[Entry] = []  # oldest first
        self._kinds: list[tuple[str, str]] = []  # for each entry, the user and the command's name
        self._window = 0
        self._window_lines: Counter[tuple[str, str]] = Counter()

    def newest(self) -> list[Entry]:
        """The kept entries, newest first."""
        return self._entries[::-1]

    def add(
        self,
        name: str,
        user: bytes,
        client: str,
        db: int,
        text: str,
        result: str = "ok",
        *,
        force: bool = False,
    ) -> bool:
        """Writes a line, unless the user has run the command too often. Returns whether it did.

        Args:
            name: of the command, such as `config|set`.
            text: from `command_text`, without secrets.
            force: writes at any `loglevel`.
        """
        # Refusals cost a client nothing, so they must not use up the lines for what it has done.
        time_ms, kind = self._clock_us() // 1000, (quoted(user), name + " in vain" * (result == REFUSED))
        if time_ms // WINDOW_MS != self._window:
            self._window = time_ms // WINDOW_MS
            self._window_lines.clear()
        self._window_lines[kind] += 1
        if self._window_lines[kind] > WINDOW_LINES_MAX:
            if self._window_lines[kind] == WINDOW_LINES_MAX + 1:
                log.info("user=%s runs %s too often: its lines pause for up to %d ms", *kind, WINDOW_MS)
            return False
        entry = Entry(time_ms, kind[0], quoted(client.encode(errors="replace") or b"-"), db, result, text)
        self._entries.append(entry)
        self._kinds.append(kind)
        if len(self._entries) > ENTRIES_MAX:  # the most frequent kind gives way, so rare entries stay
            oldest = self._kinds.index(Counter(self._kinds).most_common(1)[0][0])
            del self._entries[oldest], self._kinds[oldest]
        if force or log.isEnabledFor(logging.INFO):
            layout = "user=%s client=%s db=%d result=%s command: %s"
            log.handle(log.makeRecord(log.name, logging.INFO, __file__, 0, layout, entry[1:], None))
        return True

    def begin(self, client: Session, command: Command, words: Sequence[bytes]) -> Callable[[str], bool]:
        """Notes who runs a command, which may then close the client or lower `loglevel`.

        Args:
            words: without secrets.
        Returns:
            A function that takes the result and writes the line, as `add` does.
        """
        return partial(
            self.add, command.name, client.user.name, (running_client() or client).address,
            selected_database(client, command), command_text(words), force=log.isEnabledFor(logging.INFO),
        )  # fmt: skip

    def denied(self, client: Session, name: bytes) -> None:
        """Notes that ACL rules forbid a client the command of this name. Its arguments are not looked at."""
        parent, _, word = name.partition(b"|")
        command = client.engine.registry.get(parent.decode("latin-1"))
        if command is not None and word:
            command = (command.children or {}).get(word)
        if command is not None and command.spec.audit:
            self.begin(client, command, name.upper().split(b"|"))(REFUSED)

    def watch(self, engine: Engine, find_user: Callable[[str], object | None]) -> None:
        """Logs this engine's commands. Call it once, when the engine has all of them.

        Args:
            find_user: returns None unless a user has this name.
        """
        for parent in engine.registry.commands():
            for command in (parent, *(parent.children or {}).values()):
                if command.spec.audit:
                    handler = command.handler or CompiledHandler(command)
                    command.handler = partial(self._run, find_user, command, handler)

    def _run(
        self,
        find_user: Callable[[str], object | None],
        command: Command,
        handler: Handler,
        session: Session,
        args: list[bytes],
    ) -> Reply:
        words = None if session.apply_stream else command.spec.audited(args)
        if words is None:
            return handler(session, args)
        if "user_names" in command.spec.internal_flags:  # any other word may be a mistyped password
            words = [
                word if find_user(arg.decode(errors="surrogateescape")) is None else arg
                for word, arg in zip(words, args, strict=True)
            ]
        write = self.begin(session, command, words)

        def on_outcome(reply: Reply) -> None:
            # A job that ends with a redirection may have run before this node was removed.
            write(result_of(reply.text if isinstance(reply, Failure) else None) or UNCONFIRMED)

        notes = session.notes = session.notes or {}
        notes[OUTCOME_NOTE] = on_outcome
        try:
            reply = handler(session, args)
        except CommandError:
            write(REFUSED)
            raise
        finally:
            has_ended = notes.pop(OUTCOME_NOTE, None) is not None  # or a background job has taken the note
            session.notes = session.notes or None
        failed = handler.failed if isinstance(handler, CompiledHandler) else isinstance(reply, Failure)
        if has_ended and failed:
            write(REFUSED)
        elif has_ended and write("ok") and not session.may_block:
            client = running_client() or session
            if client.name == ROUTER_NAME:  # the proxy does not see what a script or a transaction runs
                send_audit_notice(client, command, selected_database(session, command), command_text(words))
        return reply
