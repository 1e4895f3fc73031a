"""What a parameter is: its row in a table, and the kinds of value with their parsing and their limits.

`parameters.py` and its neighbours hold the rows. `config.py` reads files and changes values.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Final

type Value = "int | bool | str | OutputLimits"

_UNITS = {
    "": 1, "b": 1,
    "k": 1000, "kb": 1 << 10,
    "m": 1000**2, "mb": 1 << 20,
    "g": 1000**3, "gb": 1 << 30,
}  # fmt: skip
_MEMORY = re.compile(r"0*([0-9]*)([a-z]*)\Z")
ENDPOINT = r"([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}"
_INTEGER = re.compile(r"(?:0|-?[1-9][0-9]{0,18})\Z")
_DECIMAL = re.compile(r"[0-9]{1,9}(\.[0-9]{0,12})?\Z")
INT64_MAX = (1 << 63) - 1
INT64_DIGITS = 19
INT32_MAX = (1 << 31) - 1


class BadValue(ValueError):
    """A value that a parameter cannot take. The text is Redis's where Redis has one."""


class BadSize(BadValue):
    """A size that cannot be read. CONFIG SET keeps to Redis's text; other messages add `size_advice`."""


class Unsupported(BadValue):
    """A value that Redis accepts but Grapevine does not support. `instead`: the supported value."""

    def __init__(self, text: str, instead: str) -> None:
        super().__init__(text)
        self.instead = instead


@dataclass(frozen=True, slots=True)
class OutputLimit:
    """Closes a client whose pending replies exceed `hard_bytes`, or `soft_bytes` for `soft_s` seconds."""

    hard_bytes: int
    soft_bytes: int
    soft_s: int


# By client class: normal, slave (the old name of replica) and pubsub.
type OutputLimits = Mapping[str, OutputLimit]
_CLASSES = {"normal": "normal", "slave": "slave", "replica": "slave", "pubsub": "pubsub"}


@dataclass(frozen=True, slots=True)
class Kind:
    """How a value is read from text and written back. The base class is plain text.

    Attributes:
        adds_up: repeated lines in a file accumulate; an empty value clears the earlier ones.
    """

    adds_up: ClassVar[bool] = False

    def parse(self, text: str, _before: Value, /) -> Value:
        """Parses a value. `_before` is the current value, because some kinds change only a part of it.

        Raises:
            BadValue: the text is not a legal value.
        """
        return text

    def show(self, value: Value) -> str:
        """The value as CONFIG GET answers it."""
        return str(value)

    def join(self, words: Sequence[str]) -> str:
        """The text for `parse`, from the words that follow the name in a line."""
        return " ".join(words)


@dataclass(frozen=True, slots=True)
class Integer(Kind):
    low: int = 0
    high: int = INT32_MAX
    taken: tuple[int, int] | None = None  # legal values are clamped to this range

    def parse(self, text: str, _before: Value, /) -> Value:
        if not _INTEGER.match(text) or not -INT64_MAX - 1 <= int(text) <= INT64_MAX:
            raise BadValue("argument couldn't be parsed into an integer")
        return self.check(int(text))

    def check(self, value: int) -> int:
        if not self.low <= value <= self.high:
            raise BadValue(f"argument must be between {self.low} and {self.high} inclusive")
        return value if self.taken is None else max(self.taken[0], min(value, self.taken[1]))


@dataclass(frozen=True, slots=True)
class Memory(Integer):
    high: int = INT64_MAX

    def parse(self, text: str, _before: Value, /) -> Value:
        return self.check(parse_memory(text))


ANY_MEMORY = Memory(0, 2**64 - 1, taken=(0, INT64_MAX))  # Redis keeps some sizes unsigned


@dataclass(frozen=True, slots=True)
class MemoryOrPercent(Kind):
    """Bytes, or `10%`. A percentage is kept as a negative number."""

    def parse(self, text: str, _before: Value, /) -> Value:
        if re.fullmatch(r"[0-9]{1,18}%", text):
            if int(text[:-1]) > 100:
                raise BadValue("percentage argument must be less or equal to 100")
            return -int(text[:-1])
        try:
            return min(parse_memory(text), INT64_MAX)
        except BadValue:
            raise BadSize("argument must be a memory or percent value") from None

    def show(self, value: Value) -> str:
        assert isinstance(value, int)
        return f"{-value}%" if value < 0 else str(value)


@dataclass(frozen=True, slots=True)
class MemoryOrAuto(Kind):
    """`auto`, kept as -1; 0; or at least 64mb."""

    def parse(self, text: str, _before: Value, /) -> Value:
        size_bytes = -1 if text.lower() == "auto" else min(parse_memory(text), INT64_MAX >> 1)
        if 0 < size_bytes < 64 << 20:
            raise BadValue("the process itself needs about 50mb: choose at least 64mb, auto, or 0 for none")
        return size_bytes

    def show(self, value: Value) -> str:
        return "auto" if value == -1 else str(value)


@dataclass(frozen=True, slots=True)
class YesNo(Kind):
    def parse(self, text: str, _before: Value, /) -> Value:
        try:
            return {"yes": True, "no": False}[text.lower()]
        except KeyError:
            raise BadValue("argument must be 'yes' or 'no'") from None

    def show(self, value: Value) -> str:
        return "yes" if value else "no"


@dataclass(frozen=True, slots=True)
class YesOrVariants(YesNo):
    """Redis or Valkey may name some of these variants instead of `yes`. Here they all mean `yes`."""

    variants: tuple[str, ...] = ()

    def parse(self, text: str, before: Value, /) -> Value:
        words = set(text.lower().split())
        return True if words and words <= set(self.variants) else YesNo.parse(self, text, before)


@dataclass(frozen=True, slots=True)
class Choice(Kind):
    words: tuple[str, ...] = ()
    same: Mapping[str, str] = field(default_factory=dict)  # maps synonyms to members of `words`

    def parse(self, text: str, _before: Value, /) -> Value:
        word = self.same.get(text.lower(), text.lower())
        if word not in self.words:
            raise BadValue(f"argument(s) must be one of the following: {', '.join(self.words)}")
        return word


@dataclass(frozen=True, slots=True)
class Percentiles(Kind):
    """Percentages separated by spaces. The list may be empty."""

    def parse(self, text: str, _before: Value, /) -> Value:
        words = text.split(" ") if text else []
        if not all(map(_DECIMAL.match, words)):
            raise BadValue("Invalid latency-tracking-info-percentiles parameters")
        if any(float(word) > 100 for word in words):
            raise BadValue("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]")
        return " ".join(f"{float(word):.6f}".rstrip("0").rstrip(".") for word in words)


@dataclass(frozen=True, slots=True)
class HostAndPort(Kind):
    """`host port`. `no one` is the same as an empty value."""

    def parse(self, text: str, _before: Value, /) -> Value:
        match text.split():
            case [host, port] if _INTEGER.match(port) and 0 <= int(port) <= 65535:
                return f"{host} {port}"
            case words if " ".join(words).lower() in ("", "no one"):
                return ""
        raise BadValue("write it as HOST PORT, or as no one")


@dataclass(frozen=True, slots=True)
class NamePairs(Kind):
    """`old new`, any number of times."""

    def parse(self, text: str, _before: Value, /) -> Value:
        words = text.lower().split()
        if len(words) % 2 or not all(re.fullmatch(r"[a-z0-9_-]{1,20}", word) for word in words):
            raise BadValue("write pairs of a command and its new name, of up to 20 letters and digits")
        return " ".join(words)


@dataclass(frozen=True, slots=True)
class DatabaseNumbers(Kind):
    """Numbers of databases, or `none`. Empty means that the parameter is not set."""

    def parse(self, text: str, _before: Value, /) -> Value:
        words = text.lower().replace(",", " ").split()
        if words == ["none"]:
            return "none"
        if not all(_INTEGER.match(word) and 0 <= int(word) < 1024 for word in words):
            raise BadValue('write the numbers of databases, such as 1 or "0 2", or none')
        return " ".join(map(str, sorted(set(map(int, words)))))


@dataclass(frozen=True, slots=True)
class Endpoint(Kind):
    """`host:port`, or empty."""

    def parse(self, text: str, _before: Value, /) -> Value:
        if text and not (re.fullmatch(ENDPOINT, text) and int(text.rpartition(":")[2]) < 1 << 16):
            raise BadValue("write host:port, such as cache.example:6378")
        return text


@dataclass(frozen=True, slots=True)
class Only(Kind):
    """A parameter with one possible value. `reason` explains why, and names an alternative."""

    word: str = ""
    reason: str = ""

    def parse(self, text: str, _before: Value, /) -> Value:
        if text.lower() != self.word:
            raise Unsupported(f"only '{self.word}' is possible: {self.reason}", self.word)
        return self.word


@dataclass(frozen=True, slots=True)
class Limits(Kind):
    """`class hard soft seconds`, any number of times. Classes that are not named keep their limits."""

    def parse(self, text: str, before: Value, /) -> Value:
        words = text.split(" ") if text else []  # repeated spaces are an error, as in Redis
        if len(words) % 4:
            raise BadValue("Wrong number of arguments in buffer limit configuration.")
        assert isinstance(before, Mapping)
        limits = dict(before)
        for at in range(0, len(words), 4):
            name = _CLASSES.get(words[at].lower())
            if name is None:
                raise BadValue("Invalid client class specified in buffer limit configuration.")
            try:
                hard, soft = parse_memory(words[at + 1]), parse_memory(words[at + 2])
            except BadValue:
                raise BadSize(_LIMIT_TEXT) from None
            if max(hard, soft) > INT64_MAX:
                raise BadValue(_LIMIT_TEXT)
            if not _INTEGER.match(words[at + 3]) or not 0 <= int(words[at + 3]) <= INT32_MAX:
                raise BadValue(_LIMIT_TEXT)
            limits[name] = OutputLimit(hard, soft, int(words[at + 3]))
        return limits

    def show(self, value: Value) -> str:
        assert isinstance(value, Mapping)
        return " ".join(
            f"{name} {limit.hard_bytes} {limit.soft_bytes} {limit.soft_s}" for name, limit in value.items()
        )


_LIMIT_TEXT = "Error in hard, soft or soft_seconds setting in buffer limit configuration."


def parse_memory(text: str) -> int:
    """Bytes from `100`, `1k` (1000), `1kb` (1024), `1m`, `1mb`, `1g`, `1gb`; any case.

    A value without digits is 0, as in Redis. A larger value than 2**63 becomes 2**63, above every limit.

    Raises:
        BadValue: anything else.
    """
    found = _MEMORY.match(text.lower())
    if found is None or found[2] not in _UNITS:
        raise BadSize("argument must be a memory value")
    if len(found[1]) > INT64_DIGITS:
        return INT64_MAX + 1
    return min(int(found[1] or "0") * _UNITS[found[2]], INT64_MAX + 1)


# The usual reasons for `Parameter.not_shared`.
OWN_VALUE: Final = "each process has its own. Put it into that process's configuration"
LOCAL_FILE: Final = "it names a file of one machine. Put it into each process's configuration"


@dataclass(frozen=True, slots=True)
class Parameter:
    """One row.

    Attributes:
        unit: the number's unit, for the manual; empty for text.
        runtime: CONFIG SET may change it; otherwise only the file or the command line, before start.
        doc: meaning, formula and trade-off.
        alias: an older name that CONFIG GET and SET know too.
        secret: its value is a credential: the slow log, MONITOR and the console never show it.
        hidden: CONFIG GET does not show it either.
        confidential: INFO and the log, which have more readers than CONFIG GET, do not show its value.
        grapevine_only: Redis and Valkey lack it, so a command line with it does not get Redis's defaults.
        not_shared: why a cluster cannot set it for all members, and what to do instead. A secret, or one
            that is read only at the start, needs no reason.
        compared: whether members should agree in it, because clients would notice a failover otherwise.
            None: if a cluster can set it. False suits one that only tunes, or helps to diagnose.
        per_process: the processes of a local cluster must not share its value, as with a port.
    """

    name: str
    kind: Kind
    default: Value
    doc: str
    unit: str = ""
    runtime: bool = True
    alias: str = ""
    secret: bool = False
    hidden: bool = False
    confidential: bool = False
    grapevine_only: bool = False
    not_shared: str = ""
    compared: bool | None = None
    per_process: bool = False
