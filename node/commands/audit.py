"""AUDITLOG, and the functions for the field `audit` of the command table."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from node.command_table import Audited, command
from node.commands.arguments import SYNTAX_ERROR, integer, shown, wrong_subcommand
from node.commands.help import help_row
from node.config.redis_conf import BY_ANY_NAME
from node.context import process_of
from node.engine.requests.authorization import forbids_like
from node.engine.requests.reply import OK, CommandError, Reply
from node.recorders.audit_log import WORD_BYTES_MAX

if TYPE_CHECKING:
    from node.engine.requests.session import Session

_REDACTED: Final = b"(redacted)"
_USUAL_COUNT: Final = 10
_RULE_WORDS: Final = frozenset(
    b"on off nopass reset resetpass allkeys resetkeys allchannels resetchannels allcommands nocommands alldbs"
    b" resetdbs clearselectors".split()
)


def if_word(at: int, *wanted: bytes) -> Audited:
    """Logs the calls that have one of these lower-case words at this position; without `wanted`, any word."""
    return lambda words: words if at < len(words) and (not wanted or words[at].lower() in wanted) else None


def function_restore(words: Sequence[bytes]) -> list[bytes]:
    """FUNCTION RESTORE without the code."""
    return [*words[:2], _REDACTED, *_only(words[3:], b"flush", b"append", b"replace")]


def function_load(words: Sequence[bytes]) -> list[bytes]:
    """FUNCTION LOAD with the library's name in place of its code."""
    name = re.match(rb"#![^\n]*?\b(name=\w+)", words[-1][:WORD_BYTES_MAX], re.IGNORECASE)
    return [*words[:2], *_only(words[2:-1], b"replace"), name[1] if name else _REDACTED]


def _only(words: Sequence[bytes], *known: bytes) -> list[bytes]:
    return [word if word.lower() in known else _REDACTED for word in words]


def user_rules(words: Sequence[bytes]) -> list[bytes]:
    """ACL SETUSER with the user's name and the rules that are known to hold no password."""
    name = _REDACTED if words[2].startswith((b">", b"<", b"#", b"!")) else words[2]  # it was left out
    return [*words[:2], name, *(rule if _is_public(rule) else _REDACTED for rule in words[3:])]


def _is_public(rule: bytes) -> bool:
    """A selector is several rules in one word."""
    return all(
        part.lower() in _RULE_WORDS or part.startswith((b"+", b"-", b"~", b"%", b"&", b"db="))
        for part in rule.strip(b"()").split()
    )


def parameter_values(words: Sequence[bytes]) -> list[bytes]:
    """CONFIG SET without the values of secret parameters. An unknown one may be a mistyped secret one."""
    public = list(words[:2])
    for name, value in zip(words[2::2], words[3::2], strict=False):
        parameter = BY_ANY_NAME.get(shown(name).lower())
        public += [
            name if parameter else _REDACTED,
            value if parameter and not parameter.secret else _REDACTED,
        ]
    return public


def get(session: Session, args: list[bytes]) -> Reply:
    """AUDITLOG GET [count]: newest first; -1 for all."""
    if len(args) > 3:
        raise wrong_subcommand("AUDITLOG", args[1])
    count = _USUAL_COUNT
    if len(args) == 3:
        count = integer(args[2], "ERR count should be greater than or equal to -1", low=-1)
    return [
        [field.encode() if isinstance(field, str) else field for field in entry]
        for entry in process_of(session).audit.newest()[: None if count < 0 else count]
    ]


def deleting(session: Session, args: list[bytes]) -> Reply:
    """AUDITLOG DELETE-BY-PATTERN pattern [TYPE type] only leaves its line. It counts as UNLINK."""
    if len(args) > 3 and (len(args) != 5 or args[3].lower() != b"type"):
        raise CommandError(SYNTAX_ERROR)
    if (refusal := forbids_like(session, "unlink", [])) is not None:
        raise CommandError(refusal)
    return OK


_auditlog = partial(command, group="server", since="9.0.0")

COMMANDS = (
    _auditlog(
        "auditlog", -2, "", complexity="Depends on the subcommand", internal_flags="on_router",
        summary="Container of commands about the audit log.",
        subcommands=(
            _auditlog(
                "auditlog|delete-by-pattern", -3, "noscript loading stale", handler=deleting, audit=True,
                arguments="pattern:pattern [TYPE type:string]", internal_flags="wraps_request",
                summary="Records that this client is about to delete the matching keys. It deletes nothing.",
            ),
            _auditlog(
                "auditlog|get", -2, "admin noscript loading stale", handler=get, console="run",
                arguments="[count:integer]", complexity="O(N) in the number of entries answered",
                tips="request_policy:all_nodes nondeterministic_output",
                report="newest_entries",
                summary="Returns the newest entries of the audit log.",
            ),
            help_row(_auditlog, "auditlog"),
        ),
    ),
)  # fmt: skip
