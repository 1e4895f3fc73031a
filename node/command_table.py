"""Defines a row of the command table: name, arity, flags, keys and all other facts about a command.

One row per command serves the engine (arity, key positions, handler), COMMAND and its subcommands, the ACL
and the router. A row without a handler is compiled: the engine finds its function by name. Rows are written
with `command` below, in one module per family.

The facts clients rely on (arity, flags, key positions, categories) equal those of Redis; a test
compares every row with a real server. The sentences are our own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import TYPE_CHECKING

from node.command_facts import (
    COMPARISONS,
    CONDITIONAL_OPTIONS,
    INTERNAL_FLAGS,
    UNLESS_CONDITIONAL,
    ConsoleRule,
    FanOut,
    FollowRule,
    KeyEvent,
    ProxyRule,
    ReportJoin,
    Retry,
    Timeout,
)
from node.engine.requests.reply import Reply

if TYPE_CHECKING:
    from node.engine.requests.session import Session

type Handler = "Callable[[Session, list[bytes]], Reply]"
# Maps a whole command, name first, to the positions of its keys. For commands with movable keys.
type GetKeys = Callable[[Sequence[bytes]], list[int]]
# Maps a whole command to the positions of its passwords; see node.commands.secret_arguments.
type GetSecrets = Callable[[Sequence[bytes]], Iterable[int]]
# Maps a whole command to its words for the audit log, without secrets; to None if this call is not logged.
type Audited = Callable[[Sequence[bytes]], Sequence[bytes] | None]

# Flags that imply ACL categories.
_IMPLIED_CATEGORIES = {
    "write": ("write",),
    "readonly": ("read",),
    "admin": ("admin", "dangerous"),
    "pubsub": ("pubsub",),
    "blocking": ("blocking",),
}

# How many names follow these options of SORT, GEORADIUS and XREADGROUP. A name may look like a keyword.
_NAMES_AFTER = {b"by": 1, b"get": 1, b"store": 1, b"storedist": 1, b"group": 2}


@cache
def _touches(access: str) -> int:
    words = access.split()
    return ("access" in words) | 2 * any(word in words for word in ("insert", "update", "delete"))


@dataclass(frozen=True, slots=True)
class KeySpec:
    """A run of keys among the arguments, and how the command accesses them.

    Attributes:
        access: Redis's flags, separated by spaces: one of RO RW OW RM, then access, insert, update, delete.
        begin: position of the first key; the command's name is position 0.
        last: position of the last key: relative to `begin`, or -1 for the last argument.
        step: distance between keys.
        note: shown by COMMAND INFO.
        counted: the word at `begin` is the number of keys that follow it; `last` is ignored.
        keyword: the key follows the last occurrence of this option, searched from `begin` on.
        half: the keys are the first half of the words after the keyword's first occurrence (XREAD).
        unknown: COMMAND reports that these keys cannot be located. We still locate them by `keyword`.
    """

    access: str
    begin: int = 1
    last: int = 0
    step: int = 1
    note: str = ""
    counted: bool = False
    keyword: str = ""
    unknown: bool = False
    half: bool = False

    @property
    def moves(self) -> bool:
        """Whether the key positions depend on the arguments."""
        return self.counted or self.unknown or bool(self.keyword)

    @property
    def touches(self) -> int:
        """1 if the keys are read, 2 if they are changed, 3 for both, 0 for neither."""
        return _touches(self.access)

    def among(self, words: Sequence[bytes]) -> range:
        """Positions of this run's keys among the words of a command; none if its count is wrong."""
        if self.keyword:
            wanted, found = self.keyword.lower().encode(), range(0)
            at = 1 if self.half else self.begin  # XREADGROUP's `begin` assumes that GROUP comes first
            while at < len(words) - 1:
                option, at = words[at].lower(), at + 1
                if option == wanted:
                    if self.half:
                        return range(at, at + (len(words) - at) // 2)
                    found = range(at, at + 1)
                at += _NAMES_AFTER.get(option, 0)
            return found
        if self.unknown:
            return range(0)
        if not self.counted:
            return self.positions(len(words))
        number = words[self.begin] if self.begin < len(words) else b""
        count = int(number) if number.isdigit() and len(number) < 10 else 0
        end = self.begin + 1 + count * self.step
        return range(self.begin + 1, end, self.step) if end <= len(words) else range(0)

    def positions(self, argc: int) -> range:
        """Like `among`, from the number of words alone, including the name. Not for movable keys."""
        last = argc + self.last if self.last < 0 else self.begin + self.last
        return range(self.begin, min(last, argc - 1) + 1, self.step)


@dataclass(frozen=True, slots=True)
class CommandSpec:
    """One command, or one subcommand, named as Redis names it: `get`, `client|id`.

    Attributes:
        arity: number of words with the name; negative: at least that many.
        flags: Redis's command flags.
        first_key, last_key, key_step: the summary of `key_specs` that old clients read; 0 for no keys,
            last_key -1 for "to the end".
        handler: None for compiled commands and for bare containers.
        categories: access categories without '@'; those implied by flags are added here.
        summary, since, group, complexity: for people; `since` is the first Redis or Valkey version with it.
        get_keys: set when `key_specs` cannot say where the keys are.
        secrets: set when an argument may be a credential. Code that displays a command calls `redacted`.
        tips: hints for clients and proxies.
        arguments: the syntax, in the notation of `node.commands.syntax`.
        replaced_by, deprecated_since: set together.
        event: the keyspace notification. Required for a write with keys.
        retry: whether the proxy may resend the command when it is unknown whether a node ran it. A second run
            must give the same reply and data. Required for a write with keys. Without it, only commands that
            change no data are resent.
        proxy: how the proxy routes the command. Required if it can have several keys.
        fan_out: set if the proxy sends the command to all primaries.
        report: set if the proxy joins its own reply with those of all primaries.
        timeout: the argument that the proxy shortens when it resends. Required if the command blocks.
        follow: set if a following cluster must not treat it as its flags and keys suggest.
        console: overrides the console's default rule for asking twice.
        internal_flags: flags that COMMAND does not show. `node.command_facts` has the values of these nine.
        engine_module: the compiled module with the command's function, if it is imported at the first call.
        audit: True if each call leaves a line in the audit log, or a function that decides for each call.
    """

    name: str
    arity: int
    flags: frozenset[str]
    first_key: int = 0
    last_key: int = 0
    key_step: int = 0
    handler: Handler | None = None
    categories: frozenset[str] = frozenset()
    summary: str = ""
    since: str = "1.0.0"
    group: str = "generic"
    complexity: str = ""
    subcommands: tuple[CommandSpec, ...] = ()
    get_keys: GetKeys | None = None
    tips: tuple[str, ...] = ()
    arguments: str = ""
    key_specs: tuple[KeySpec, ...] = ()
    deprecated_since: str = ""
    replaced_by: str = ""
    secrets: GetSecrets | None = None
    event: KeyEvent | None = None
    retry: Retry | None = None
    proxy: ProxyRule | None = None
    fan_out: FanOut | None = None
    report: ReportJoin | None = None
    timeout: Timeout | None = None
    follow: FollowRule | None = None
    console: ConsoleRule | None = None
    internal_flags: frozenset[str] = frozenset()
    engine_module: str = ""
    audit: bool | Audited = False

    def __post_init__(self) -> None:
        implied = {category for flag in self.flags for category in _IMPLIED_CATEGORIES.get(flag, ())}
        if "scripting" in self.categories:
            implied.discard("read")  # the permission to read must not include read-only scripts
        implied.add("fast" if "fast" in self.flags else "slow")
        object.__setattr__(self, "categories", self.categories | implied)
        if unknown := self.internal_flags - INTERNAL_FLAGS:
            raise ValueError(f"command {self.name}: unknown internal flags {sorted(unknown)}")
        for sub in self.subcommands:
            if not sub.name.startswith(f"{self.name}|"):
                raise ValueError(f"subcommand {sub.name!r} of {self.name!r} must be named '{self.name}|...'")

    @property
    def word(self) -> str:
        """What the client types: the subcommand's own word, or the name."""
        return self.name.rpartition("|")[2]

    def accepts(self, argc: int) -> bool:
        """Whether `argc` words, including the name, fit the arity."""
        return argc == self.arity if self.arity >= 0 else argc >= -self.arity

    def subcommand(self, word: bytes) -> CommandSpec | None:
        """The subcommand named `word`, ignoring case."""
        wanted = word.lower()
        for sub in self.subcommands:
            if sub.word.encode() == wanted:
                return sub
        return None

    def is_conditional(self, words: Sequence[bytes]) -> bool:
        """Whether one of CONDITIONAL_OPTIONS follows the arguments that every call has."""
        return not CONDITIONAL_OPTIONS.isdisjoint(map(bytes.lower, words[abs(self.arity) :]))

    def may_retry(self, words: Sequence[bytes]) -> bool:
        """Whether the row allows the proxy to send this call a second time."""
        if self.retry == UNLESS_CONDITIONAL:
            return not self.is_conditional(words)
        if self.retry is None:
            return self.flags.isdisjoint(("write", "may_replicate")) and (
                "readonly" in self.flags or not (self.key_specs or "may_replicate" in self.internal_flags)
            )
        return self.retry is True

    @property
    def splits_by_key(self) -> bool:
        """Whether the command does to each key what it would do to that key alone."""
        return self.proxy is not None and self.proxy.startswith("split_")

    def has_whole_groups(self, words: Sequence[bytes]) -> bool:
        """For a command that splits by key: whether the last key has all its values."""
        (keys,) = self.key_specs
        return keys.among(words)[-1] + keys.step <= len(words)

    def part(self, words: Sequence[bytes], chosen: Sequence[int]) -> list[bytes]:
        """A command that splits by key, with only the keys at the positions `chosen` and their values."""
        (keys,) = self.key_specs
        count = [b"%d" % len(chosen)] if keys.counted else []
        groups = (word for at in chosen for word in words[at : at + keys.step])
        return [*words[: keys.begin], *count, *groups, *words[keys.among(words)[-1] + keys.step :]]

    def redacted(self, words: Sequence[bytes]) -> list[bytes]:
        """The words of a command, well-formed or not, with `(redacted)` in place of each credential."""
        if self.subcommands and len(words) > 1:
            if (subcommand := self.subcommand(words[1])) is not None:
                return subcommand.redacted(words)
            if any(each.secrets for each in self.subcommands):  # it may be a mistyped subcommand with secrets
                # If the subcommand was left out, the second word may be a URL with a password.
                shown = 2 if words[1].isalpha() else 1
                return [*words[:shown], *(b"(redacted)" for _ in words[shown:])]
        if self.secrets is None:
            return list(words)
        hidden = set(self.secrets(words))
        return [b"(redacted)" if at in hidden else word for at, word in enumerate(words)]

    def audited(self, words: Sequence[bytes]) -> Sequence[bytes] | None:
        """The words of this call for the audit log; None if it is not logged."""
        if not self.audit or not self.accepts(len(words)):
            return None
        name = self.name.upper().encode().split(b"|")  # the client's word may be a secret of rename-command
        words = [*name, *words[len(name) :]]
        return self.redacted(words) if self.audit is True else self.audit(words)

    def keys_of(self, words: Sequence[bytes]) -> list[tuple[int, str]]:
        """The position of each key in this call, with its access flags (as in `KeySpec.access`).

        Arity must have been checked.
        """
        if self.name == "set":
            options = {word.lower() for word in words[3:]}
            if b"get" in options:
                return [(1, "RW access update")]
            return [(1, "RW update" if options & COMPARISONS else "OW update")]
        if self.name == "delex" and len(words) == 2:
            return [(1, "RM delete")]
        if self.name == "bitfield" and _only_gets(words):
            return [(1, "RO access")]
        if self.name == "migrate":
            return [(at, "RW access delete") for at in self.key_positions(words)]
        if self.key_specs:
            return [
                (at, keys.access.removesuffix(" variable_flags"))
                for keys in self.key_specs
                for at in keys.among(words)
            ]
        access = "RO access" if "readonly" in self.flags else "RW access update"
        return [(at, access) for at in self.key_positions(words)]

    def accesses(self, words: Sequence[bytes]) -> list[tuple[int, int]]:
        """Like `keys_of`, with the permission that the ACL requires: 1 to read, 2 to write, 3 for both."""
        return [(at, _touches(access)) for at, access in self.keys_of(words) if access != "not_key"]

    def key_positions(self, words: Sequence[bytes]) -> list[int]:
        """The positions of the keys in this call. Arity must have been checked."""
        if self.get_keys is not None:
            return self.get_keys(words)
        return _positions_of(self.key_specs, words)


def _only_gets(words: Sequence[bytes]) -> bool:
    """Whether a BITFIELD only reads. An invalid operation counts as a write."""
    at = 2
    while at < len(words):
        match words[at].lower():
            case b"get" if at + 2 < len(words):
                at += 3
            case b"overflow" if at + 1 < len(words):
                at += 2
            case _:
                return False
    return True


def command(
    name: str,
    arity: int,
    flags: str,
    *,
    group: str,
    summary: str,
    since: str,
    complexity: str = "O(1)",
    keys: Iterable[KeySpec] = (),
    categories: str = "",
    handler: Handler | None = None,
    arguments: str = "",
    tips: str = "",
    subcommands: Iterable[CommandSpec] = (),
    get_keys: GetKeys | None = None,
    secrets: GetSecrets | None = None,
    deprecated_since: str = "",
    replaced_by: str = "",
    event: KeyEvent | None = None,
    retry: Retry | None = None,
    proxy: ProxyRule | None = None,
    fan_out: FanOut | None = None,
    report: ReportJoin | None = None,
    timeout: Timeout | None = None,
    follow: FollowRule | None = None,
    console: ConsoleRule | None = None,
    internal_flags: str = "",
    engine_module: str = "",
    audit: bool | Audited = False,
) -> CommandSpec:
    """A row of the table; words in `flags`, `categories` and `tips` are separated by blanks.

    first_key, last_key and key_step are derived from the runs in `keys` that have fixed positions. Those runs
    must be adjacent, as RENAME's two keys are.
    """
    key_specs = tuple(keys)
    first, last, step = _legacy_range(name, tuple(spec for spec in key_specs if not spec.moves))
    if get_keys is None and any(spec.moves for spec in key_specs):
        get_keys = partial(_positions_of, key_specs)
        flags += " movablekeys"
    return CommandSpec(
        name=name,
        arity=arity,
        flags=frozenset(flags.split()),
        first_key=first,
        last_key=last,
        key_step=step,
        handler=handler,
        categories=frozenset(categories.split()),
        summary=summary,
        since=since,
        group=group,
        complexity=complexity,
        subcommands=tuple(subcommands),
        get_keys=get_keys,
        secrets=secrets,
        tips=tuple(tips.split()),
        arguments=arguments,
        key_specs=key_specs,
        deprecated_since=deprecated_since,
        replaced_by=replaced_by,
        event=event,
        retry=retry,
        proxy=proxy,
        fan_out=fan_out,
        report=report,
        timeout=timeout,
        follow=follow,
        console=console,
        internal_flags=frozenset(internal_flags.split()),
        engine_module=engine_module,
        audit=audit,
    )


def _positions_of(specs: tuple[KeySpec, ...], words: Sequence[bytes]) -> list[int]:
    return [at for spec in specs for at in spec.among(words)]


def _legacy_range(name: str, specs: tuple[KeySpec, ...]) -> tuple[int, int, int]:
    if not specs:
        return 0, 0, 0
    first = specs[0]
    last = first.last if first.last < 0 else first.begin + first.last
    for spec in specs[1:]:
        if last < 0 or spec.begin != last + 1 or spec.step != first.step:
            raise ValueError(f"{name}: key runs must touch; give it get_keys instead")
        last = spec.last if spec.last < 0 else spec.begin + spec.last
    return first.begin, last, first.step
