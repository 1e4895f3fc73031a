"""Parses and prints the ACL rules of one user: `on >secret ~cache:* +@read -keys`.

    words ── Account.apply ──> Account ── Permissions.selector ──> what the engine checks (requests/acl)
                                  └── describe ──> words again: ACL LIST, ACL SAVE

Source: https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/
"""

from __future__ import annotations

import copy
import hashlib
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from client.resp import as_bytes
from node.config.config_file import BLANKS, split_rules, split_words
from node.config.config_text import quote
from node.engine.requests.acl import Selector

if TYPE_CHECKING:
    from node.command_table import CommandSpec

_READ: Final = 1
_WRITE: Final = 2
_BOTH: Final = _READ | _WRITE
_HASH: Final = re.compile(r"[0-9a-f]{64}\Z")
_NUMBER: Final = re.compile(r"[-+]?[0-9]+")
_DATABASE_MAX: Final = 2**31 - 1
_KEY_ACCESS: Final = re.compile(r"%(R|W|RW|WR)(?:~|\Z)", re.IGNORECASE)

# Maps a command's name to its number in the engine.
type NumberOf = Callable[[str], int]

MODULE_CATEGORIES: Final = ("bloom", "json", "search")
CATEGORIES: Final = (
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo",
    "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction",
    "scripting", *MODULE_CATEGORIES,
)  # fmt: skip


class RuleError(ValueError):
    """An invalid rule. The text is the same as in Redis."""


class CommandCatalogue:
    """Every command that a rule can name, and the categories. `elsewhere`: those of other members only."""

    def __init__(
        self, specs: Iterable[CommandSpec], number_of: NumberOf, elsewhere: Iterable[str] = ()
    ) -> None:
        self.specs = {each.name: each for spec in specs for each in (spec, *spec.subcommands)}
        self.elsewhere = set(elsewhere) - self.specs.keys()
        self.number_of = number_of
        self.wrappers = {name for name, spec in self.specs.items() if "wraps_request" in spec.internal_flags}

    def named(self, name: str) -> CommandSpec:
        """
        Raises:
            RuleError: there is no such command.
        """
        found = self.specs.get(name.lower())
        if found is None:
            raise RuleError("Unknown command or category name in ACL")
        return found

    def category(self, name: str) -> list[str]:
        """The names of the commands in a category, with their subcommands.

        Raises:
            RuleError: there is no such category.
        """
        if name.lower() not in CATEGORIES:
            raise RuleError("Unknown command or category name in ACL")
        found = [spec for spec in self.specs.values() if name.lower() in spec.categories]
        return [each.name for spec in found for each in (spec, *spec.subcommands)]


@dataclass(slots=True)
class Permissions:
    """Commands, keys, channels and databases that are allowed together: the user's own, or a selector."""

    all_commands: bool = False  # includes commands that a later version adds
    commands: set[str] = field(default_factory=set)
    denied: set[str] = field(default_factory=set)  # with all_commands
    first_words: dict[str, list[str]] = field(default_factory=dict)
    written: list[str] = field(default_factory=lambda: ["-@all"])  # the command rules, as they were given
    all_keys: bool = False
    keys: dict[str, int] = field(default_factory=dict)
    all_channels: bool = False
    channels: list[str] = field(default_factory=list)
    databases: frozenset[int] | None = None  # None: all

    def apply(self, rule: str, catalogue: CommandCatalogue) -> None:
        """
        Raises:
            RuleError: the rule is unknown, or contradicts an earlier one.
        """
        match rule.lower():
            case "allkeys" | "~*":
                self.all_keys, self.keys = True, {}
            case "resetkeys":
                self.all_keys, self.keys = False, {}
            case "allchannels" | "&*":
                self.all_channels, self.channels = True, []
            case "resetchannels":
                self.all_channels, self.channels = False, []
            case "alldbs":
                self.databases = None
            case "resetdbs":
                self.databases = frozenset()
            case lowered if lowered.startswith("db="):
                self.databases = frozenset(map(_database_number, rule[3:].split(",")))
            case "allcommands" | "+@all":
                self._all(allowed=True)
            case "nocommands" | "-@all":
                self._all(allowed=False)
            case _ if rule.startswith(("~", "%")):
                self._allow_keys(rule)
            case _ if rule.startswith("&"):
                self._allow_channels(rule[1:])
            case _ if rule.startswith(("+", "-")):
                self._change_commands(rule[0] == "+", rule[1:], catalogue)
            case _:
                raise RuleError("Syntax error")

    def _all(self, *, allowed: bool) -> None:
        self.all_commands = allowed
        self.commands, self.denied, self.first_words = set(), set(), {}
        self.written = ["+@all" if allowed else "-@all"]

    def _allow_keys(self, rule: str) -> None:
        if self.all_keys:
            raise RuleError(
                "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have"
                " any effect. Try 'resetkeys' to start with an empty list of patterns"
            )
        access, pattern = _BOTH, rule[1:]
        if rule[0] == "%":
            found = _KEY_ACCESS.match(rule)
            if found is None:
                raise RuleError("Syntax error")
            access = sum({"R": _READ, "W": _WRITE}[letter] for letter in found[1].upper())
            pattern = rule[found.end() :]
        _check_pattern(pattern)
        self.keys[pattern] = self.keys.get(pattern, 0) | access

    def _allow_channels(self, pattern: str) -> None:
        if self.all_channels:
            raise RuleError(
                "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not"
                " have any effect. Try 'resetchannels' to start with an empty list of channels"
            )
        _check_pattern(pattern)
        if pattern not in self.channels:
            self.channels.append(pattern)

    def _change_commands(self, allowed: bool, name: str, catalogue: CommandCatalogue) -> None:
        if name.startswith("@"):
            self._set(catalogue.category(name[1:]), allowed)
        elif allowed and "|" in name and (argument := self._first_word(name, catalogue)) is not None:
            command, word = argument
            words = self.first_words.setdefault(command, [])
            if word not in words:
                words.append(word)
        elif name.lower() not in catalogue.elsewhere:
            spec = catalogue.named(name)
            self._set([each.name for each in (spec, *spec.subcommands)], allowed)
        name = name.lower()
        self.written = [
            rule for rule in self.written if rule[1:] != name and not rule[1:].startswith(f"{name}|")
        ]
        self.written.append(("+" if allowed else "-") + name)

    def _first_word(self, name: str, catalogue: CommandCatalogue) -> tuple[str, str] | None:
        """`select|0`: the command and its first argument; None when the name is that of a subcommand."""
        command, _, word = name.rpartition("|")
        spec = catalogue.named(command)
        if "|" in spec.name:
            raise RuleError("Allowing first-arg of a subcommand is not supported")
        if not word:
            raise RuleError("Syntax error")
        return None if spec.subcommands else (spec.name, word.lower())

    def _set(self, names: Iterable[str], allowed: bool) -> None:
        for name in names:
            self.first_words.pop(name, None)
            if allowed:
                self.commands.add(name)
                self.denied.discard(name)
            else:
                self.commands.discard(name)
                self.denied.add(name)

    def selector(self, catalogue: CommandCatalogue, *, database_count: int, in_cluster: bool) -> Selector:
        """Builds the engine's form of these permissions.

        Args:
            database_count: how many databases a client can select.
            in_cluster: database 0 also holds the routers' prefix databases.
        """
        everything = self.all_commands and not self.denied
        allowed = bytearray()
        for name in () if everything else catalogue.specs:
            if self.has_command(name) or name in catalogue.wrappers:
                number = catalogue.number_of(name)
                allowed.extend(bytes(max(0, number // 8 + 1 - len(allowed))))
                allowed[number // 8] |= 1 << number % 8
        return Selector(
            commands=None if everything else bytes(allowed),
            first_words={
                catalogue.number_of(name): frozenset(map(as_bytes, words))
                for name, words in self.first_words.items()
            },
            keys=None
            if self.all_keys
            else [(as_bytes(pattern), access) for pattern, access in self.keys.items()],
            channels=None if self.all_channels else list(map(as_bytes, self.channels)),
            databases=self.databases,
            database_count=database_count,
            prefix_databases=in_cluster,
        )

    def has_command(self, name: str) -> bool:
        """Whether the command is allowed, whatever its first word."""
        return name in self.commands or (self.all_commands and name not in self.denied)

    @property
    def writes_keys(self) -> bool:
        """Whether some key may be written."""
        return self.all_keys or any(access & _WRITE for access in self.keys.values())

    @property
    def key_rules(self) -> str:
        """The key patterns as rules, such as `~a* %R~b*`."""
        if self.all_keys:
            return "~*"
        marks = {_BOTH: "~", _READ: "%R~", _WRITE: "%W~"}
        # `~*` would mean all keys, and no pattern may follow that.
        return " ".join(
            "%RW~*" if (each, access) == ("*", _BOTH) else marks[access] + each
            for each, access in self.keys.items()
        )

    @property
    def channel_rules(self) -> str:
        return "&*" if self.all_channels else " ".join(f"&{each}" for each in self.channels)

    @property
    def database_rules(self) -> str:
        """`alldbs`, `db=1,2`, or nothing."""
        if self.databases is None:
            return "alldbs"
        return f"db={','.join(map(str, sorted(self.databases)))}" if self.databases else ""

    @property
    def command_rules(self) -> str:
        return " ".join(self.written)

    def describe(self) -> str:
        """The rules that rebuild these permissions from scratch."""
        channels = (
            self.channel_rules if self.all_channels else f"resetchannels {self.channel_rules}".rstrip(" ")
        )
        # `alldbs` is the default. Leaving it out keeps the line readable for Redis and for older versions.
        databases = "" if self.databases is None else self.database_rules or "resetdbs"
        return " ".join(part for part in (self.key_rules, channels, databases, self.command_rules) if part)


class Account:
    """One user. `apply` changes it in place; `changed` works on a copy, to apply all rules or none."""

    def __init__(self, name: str, *, all_channels: bool = False) -> None:
        """A new user has no permissions and cannot log in. `all_channels`: the value of acl-pubsub-default,
        which `reset` and new selectors start from."""
        self.name = name
        self.all_channels_at_first = all_channels
        self._reset()

    def _reset(self) -> None:
        self.enabled = False
        self.nopass = False
        self.sanitizes = True  # RESTORE: every payload is checked in any case
        self.passwords: dict[str, None] = {}  # SHA-256, hexadecimal; an ordered set
        self.permissions = [Permissions(all_channels=self.all_channels_at_first)]

    @classmethod
    def default(cls) -> Account:
        """The user `default` as it starts: all permissions and no password."""
        made = cls("default")
        made.enabled = made.nopass = True
        own = made.permissions[0]
        own.all_commands = own.all_keys = own.all_channels = True
        own.written = ["+@all"]
        return made

    def changed(self, rules: Sequence[str], catalogue: CommandCatalogue) -> Account:
        """Returns a copy of the user with these rules applied in order.

        Raises:
            RuleError: names the rule and its fault, in Redis's words.
        """
        made = copy.deepcopy(self)
        for rule in rules:
            try:
                made.apply(rule, catalogue)
            except RuleError as reason:
                raise RuleError(f"Error in ACL SETUSER modifier '{rule}': {reason}") from None
        return made

    def apply(self, rule: str, catalogue: CommandCatalogue) -> None:
        """
        Raises:
            RuleError: the rule is unknown, or contradicts an earlier one. The user may have changed.
        """
        match rule.lower():
            case "":
                pass
            case "on" | "off":
                self.enabled = rule.lower() == "on"
            case "skip-sanitize-payload" | "sanitize-payload":
                self.sanitizes = rule.lower() == "sanitize-payload"
            case "nopass" | "resetpass":
                self.nopass, self.passwords = rule.lower() == "nopass", {}
            case "clearselectors":
                del self.permissions[1:]
            case "reset":
                self._reset()
            case _ if rule[0] in "><#!":
                self._change_passwords(rule)
            case _ if rule[0] == "(" and rule[-1] == ")":
                made = Permissions(all_channels=self.all_channels_at_first)
                for word in _words_between(rule[1:-1]):
                    made.apply(word, catalogue)
                self.permissions.append(made)
            case _:
                self.permissions[0].apply(rule, catalogue)

    def _change_passwords(self, rule: str) -> None:
        digest = rule[1:] if rule[0] in "#!" else password_digest(as_bytes(rule[1:]))
        if _HASH.match(digest) is None:
            raise RuleError(
                "The password hash must be exactly 64 characters and contain only lowercase hexadecimal"
                " characters"
            )
        if rule[0] in ">#":
            self.nopass = False
            self.passwords[digest] = None
        elif digest in self.passwords:
            del self.passwords[digest]
        else:
            raise RuleError("The password you are trying to remove from the user does not exist")

    @property
    def flags(self) -> list[str]:
        words = ["on" if self.enabled else "off"]
        words += ["nopass"] * self.nopass
        return [*words, "sanitize-payload" if self.sanitizes else "skip-sanitize-payload"]

    @property
    def has_blank_argument(self) -> bool:
        """Whether a rule such as `+select|a b` would be read back from `describe` as two."""
        return any(has_blanks(rule) for each in self.permissions for rule in each.written)

    @property
    def login_rules(self) -> str:
        """The flags and the password hashes."""
        return " ".join([*self.flags, *(f"#{digest}" for digest in self.passwords)])

    def describe(self) -> str:
        """One line from which `changed` makes the same user again."""
        own, *others = self.permissions
        return " ".join(
            [self.login_rules, own.describe(), *(as_selector(each.describe()) for each in others)]
        )


def as_selector(rules: str) -> str:
    """Quotes the rules that `_words_between` would change, or at which `joined_selectors` would stop."""
    words = (
        quote(each) if each.endswith(")") or {'"', "'"} & set(each) else each for each in split_rules(rules)
    )
    return f"({' '.join(words)})"


def password_digest(password: bytes) -> str:
    """The form in which passwords are stored."""
    return hashlib.sha256(password).hexdigest()


def joined_selectors(rules: Sequence[str]) -> list[str]:
    """Joins each selector in parentheses into one rule. Clients may send a selector as several words.

    Raises:
        RuleError: a parenthesis is not closed.
    """
    found: list[str] = []
    opened: list[str] = []
    for rule in rules:
        if opened or (rule.startswith("(") and not rule.endswith(")")):
            opened.append(rule)
            if rule.endswith(")"):
                found.append(" ".join(opened))
                opened = []
        else:
            found.append(rule)
    if opened:
        raise RuleError(f"Unmatched parenthesis in acl selector starting at '{opened[0]}'.")
    return found


def has_blanks(word: str) -> bool:
    """Whether a name contains whitespace or NUL, which a line of rules cannot hold."""
    return any(char in BLANKS or char == "\0" for char in word)


def _words_between(text: str) -> Iterator[str]:
    try:
        yield from split_words(text)
    except ValueError:
        raise RuleError("Syntax error") from None


def _database_number(text: str) -> int:
    if _NUMBER.fullmatch(text) is None:
        raise RuleError("Syntax error")
    if len(text) > 20 or not 0 <= int(text) <= _DATABASE_MAX:
        raise RuleError("The provided database ID is out of range")
    return int(text)


def _check_pattern(pattern: str) -> None:
    if has_blanks(pattern):
        raise RuleError("Syntax error")
