"""The definition of a namespace, in the words that NAMESPACE SET and the directive `namespace` share.

Several definitions make one text, with ` ; ` between them. The cluster's register, a stand-alone node's file,
snapshots and the replication stream hold that text too. There a name alone stands for a deleted namespace.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from node.config.config_file import split_words
from node.config.config_text import as_word, quote
from node.config.parameter_kinds import INT32_MAX, BadValue, Kind, Parameter, Value, parse_memory

DEFAULT: Final = "default"
NAMESPACES_MAX: Final = 1_000
PREFIXES_MAX: Final = 64  # of one namespace
ALL_PREFIXES_MAX: Final = 4_096  # each change builds their tree anew, while clients wait
NAME_BYTES_MAX: Final = 64
PREFIX_BYTES_MAX: Final = 256
TEXT_BYTES_MAX: Final = 120 << 10  # of all definitions: they must fit into one argument of a command line
PATTERN_MARK: Final = r"\*|:,"  # `?`, `[` and other commas are common in the names of keys
_SINGLE_OPTIONS: Final = ("DB", "MAXMEMORY", "EVICT", "DEFAULT-TTL", "MAX-TTL")
_QUOTA: Final = re.compile(r"(100|[1-9]?[0-9])%|[0-9]{1,18}[kmg]?b?")
_QUOTA_BYTES_MAX: Final = 1 << 53  # the sum of all shards must fit into 64 bits
_BETWEEN: Final = " ; "


class Definition(NamedTuple):
    """One namespace.

    Attributes:
        prefixes: none for the whole database. Bytes that are not UTF-8 are surrogates.
        maxmemory: a size or a percentage, as it was given.
        default_ttl_s, max_ttl_s: 0 for none.
    """

    name: str
    database: int = 0
    prefixes: tuple[str, ...] = ()
    maxmemory: str = "0"
    evicts: bool = True
    default_ttl_s: int = 0
    max_ttl_s: int = 0

    def quota_bytes(self, memory_bytes: int) -> int:
        """The quota on a node that holds this much data. For both, 0 means no limit."""
        if self.maxmemory.endswith("%"):
            return min(memory_bytes * int(self.maxmemory[:-1]) // 100, _QUOTA_BYTES_MAX)
        return parse_memory(self.maxmemory)

    def __str__(self) -> str:
        """The arguments of NAMESPACE SET."""
        return self.text(prefix_option)

    def text(self, option_of: Callable[[str], str]) -> str:
        """`option_of` returns the word that goes before a prefix."""
        parts = (
            self.name,
            f"DB {self.database}" if self.database or not self.prefixes else "",
            *(f"{option_of(each)} {_word(each)}" for each in self.prefixes),
            f"MAXMEMORY {self.maxmemory}" if self.maxmemory != "0" else "",
            "" if self.evicts else "EVICT no",
            f"DEFAULT-TTL {self.default_ttl_s}" if self.default_ttl_s else "",
            f"MAX-TTL {self.max_ttl_s}" if self.max_ttl_s else "",
        )
        return " ".join(filter(None, parts))


type Definitions = Mapping[str, Definition | None]
"""By name. None: NAMESPACE DEL has deleted a namespace that the configuration defines."""


def check_name(name: str) -> str:
    """Returns a name that needs no quoting in INFO, errors and files. Raises BadValue for any other."""
    if re.search("[\ud800-\udfff]", name):
        raise BadValue("the name of a namespace must be UTF-8")
    if len(name.encode()) > NAME_BYTES_MAX or not re.fullmatch(r"\w[\w.-]*", name):
        raise BadValue(
            f"the name of a namespace has 1 to {NAME_BYTES_MAX} bytes: a letter, digit or '_', and then also"
            " '.' and '-'"
        )
    if name == DEFAULT:
        raise BadValue(f"the name '{DEFAULT}' is reserved for the keys outside all namespaces")
    return name


def looks_like_pattern(prefix: str) -> bool:
    """Whether it is probably meant as a pattern or a list. As a prefix, it would then match no key."""
    return re.search(PATTERN_MARK, prefix) is not None


def prefix_option(prefix: str) -> str:
    """The option of NAMESPACE SET that takes this prefix."""
    return "LITERAL" if looks_like_pattern(prefix) else "PREFIX"


def check_prefix(prefix: str) -> str:
    """Returns a prefix that somebody has typed. Raises BadValue if it looks like a pattern or a list."""
    if not looks_like_pattern(prefix):
        return prefix

    if "*" not in prefix:
        remedy = "is no list: give each prefix by itself"
    elif stem := prefix.partition("*")[0]:
        remedy = f"is no pattern: write {quote(stem)} for all keys that begin with that"
    else:
        remedy = "is no pattern: give no prefix for all keys of a database"
    raise BadValue(
        f"the prefix {quote(prefix)} {remedy}. If keys begin with exactly this text, give it to NAMESPACE SET"
        " as LITERAL in place of PREFIX"
    )


def parse_definition(words: Sequence[str], *, is_stored: bool = False) -> Definition:
    """Reads a name and its options. Raises BadValue with the reason.

    Args:
        is_stored: a release has written it, so each PREFIX is literal.
    """
    name = check_name(words[0] if words else "")
    prefixes, given = _read_options(words[1:], is_stored=is_stored)
    if not prefixes and "DB" not in given:
        raise BadValue("a namespace needs a PREFIX or a DB")

    quota = given.get("MAXMEMORY", "0")
    if not _QUOTA.fullmatch(quota) or parse_memory(quota.removesuffix("%")) > _QUOTA_BYTES_MAX:
        raise BadValue("MAXMEMORY takes a size such as 500mb, or a whole percentage up to 100%")

    evict = given.get("EVICT", "yes")
    if evict not in ("yes", "no"):
        raise BadValue("EVICT takes yes or no")

    database = _number(given, "DB")
    default_ttl_s = _number(given, "DEFAULT-TTL")
    max_ttl_s = _number(given, "MAX-TTL")
    has_max_ttl = max_ttl_s > 0
    if has_max_ttl and default_ttl_s > max_ttl_s:
        raise BadValue("DEFAULT-TTL must not exceed MAX-TTL")

    return Definition(name, database, tuple(prefixes), quota, evict == "yes", default_ttl_s, max_ttl_s)


def _read_options(words: Sequence[str], *, is_stored: bool) -> tuple[list[str], dict[str, str]]:
    """Returns the prefixes, and the value of each option that may be given only once."""
    prefixes: list[str] = []
    given: dict[str, str] = {}
    for at in range(0, len(words), 2):
        option = words[at].upper()
        if option not in ("PREFIX", "LITERAL", *_SINGLE_OPTIONS):
            raise BadValue(
                f"unknown option {quote(words[at][:40])}: use PREFIX, {', '.join(_SINGLE_OPTIONS)}"
            )
        if at + 1 == len(words):
            raise BadValue(f"{option} needs a value")
        if option in given:
            raise BadValue(f"{option} is given twice")

        if option in _SINGLE_OPTIONS:
            given[option] = words[at + 1].lower()
        else:
            prefix = _new_prefix(words[at + 1], prefixes)
            is_literal = is_stored or option == "LITERAL"
            prefixes.append(prefix if is_literal else check_prefix(prefix))
    return prefixes, given


def _new_prefix(prefix: str, earlier: Sequence[str]) -> str:
    if not 0 < len(prefix.encode(errors="surrogateescape")) <= PREFIX_BYTES_MAX:
        raise BadValue(f"a prefix has 1 to {PREFIX_BYTES_MAX} bytes. For a whole database, give only DB")
    if prefix in earlier:
        raise BadValue(f"the prefix {quote(prefix)} is given twice")
    if len(earlier) == PREFIXES_MAX:
        raise BadValue(f"a namespace has at most {PREFIXES_MAX} prefixes")
    return prefix


def _number(given: Mapping[str, str], option: str) -> int:
    text = given.get(option, "0")
    if not re.fullmatch("[0-9]{1,10}", text) or int(text) > INT32_MAX:
        raise BadValue(f"{option} takes a whole number from 0 to {INT32_MAX}")
    return int(text)


def _word(text: str) -> str:
    return quote(text).replace(";", r"\x3b") if ";" in text else as_word(text)


def _parts(text: str) -> list[str]:
    return text.split(_BETWEEN) if text else []


def _words(part: str) -> list[str]:
    try:
        is_plain = part.isprintable() and '"' not in part and "'" not in part
        return part.split() if is_plain else split_words(part)  # the former is much faster
    except ValueError as reason:
        raise BadValue(str(reason)) from None


def to_text(definitions: Definitions) -> str:
    """One printable line, which `from_text` reads. It has no LITERAL, so that 0.13 can read it too."""
    return _BETWEEN.join(
        each.text(lambda _: "PREFIX") if each else name for name, each in definitions.items()
    )


def from_text(text: str) -> Definitions:
    """The inverse of `to_text`. Raises BadValue for any other text."""
    found: dict[str, Definition | None] = {}
    for words in map(_words, _parts(text)):
        definition = None if len(words) == 1 else parse_definition(words, is_stored=True)
        found[words[0]] = definition
    return found


def check_size(count: int, text: str) -> None:
    """Raises BadValue if so many namespaces, or their text, exceed the limits."""
    if count > NAMESPACES_MAX:
        raise BadValue(f"there can be at most {NAMESPACES_MAX} namespaces")
    if text.count(" PREFIX ") + text.count(" LITERAL ") > ALL_PREFIXES_MAX:
        raise BadValue(f"all namespaces have at most {ALL_PREFIXES_MAX} prefixes together")
    if len(text.encode()) > TEXT_BYTES_MAX:
        raise BadValue(f"the definitions of all namespaces have at most {TEXT_BYTES_MAX} bytes together")


@dataclass(frozen=True, slots=True)
class NamespaceLines(Kind):
    """Each value adds its definitions, or replaces those of the same name. An empty one removes all."""

    def join(self, words: Sequence[str]) -> str:
        return (
            words[0] if len(words) == 1 else " ".join(each if each == ";" else _word(each) for each in words)
        )

    def parse(self, text: str, before: Value, /) -> Value:
        parts = {part.partition(" ")[0]: part for part in _parts(str(before) if text else "")}
        parts |= dict(map(_normal_line, _parts(text)))
        value = _BETWEEN.join(parts.values())
        check_size(len(parts), value)
        return value


def _normal_line(part: str) -> tuple[str, str]:
    """The name and the text of one definition.

    A stored PREFIX stays one. As LITERAL it would count as a change, and members of 0.13 could not start.
    """
    words = _words(part)
    definition = parse_definition(words, is_stored=True)
    pairs = zip(words[1::2], words[2::2], strict=True)
    literal = {value for option, value in pairs if option.upper() == "LITERAL"}
    return definition.name, definition.text(lambda each: prefix_option(each) if each in literal else "PREFIX")


def check_typed_lines(text: str) -> None:
    """Raises BadValue for a value of `namespace` that only a stored configuration may have."""
    for part in _parts(text):
        parse_definition(_words(part))


def replaced_names(before: str, after: str) -> list[str]:
    """The names whose definition differs in two values."""
    kept = {part.partition(" ")[0]: part for part in _parts(after)}
    return [name for part in _parts(before) if kept.get(name := part.partition(" ")[0], part) != part]


NAMESPACE_PARAMETERS: Final = (
    Parameter(
        "namespace", NamespaceLines(), "", runtime=False, grapevine_only=True, compared=True,
        doc="Defines a namespace with the arguments of `NAMESPACE SET`, such as `jobs PREFIX rq: EVICT no`"
        " (docs/use/namespaces.md). Repeat it for each one.",
    ),
)  # fmt: skip
