"""Parameters of keyspace notifications and client-side caching."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from node.config.parameter_kinds import INT64_MAX, BadValue, Integer, Kind, Parameter, Value

_ALL: Final = "g$lshzxetd"  # what `A` stands for
_LETTERS: Final = f"{_ALL}nocKEmSTIV"


@dataclass(frozen=True, slots=True)
class EventClasses(Kind):
    """Event class letters in any order. They are shown in Redis's order."""

    def parse(self, text: str, _before: Value, /) -> Value:
        if set(text) - set(_LETTERS) - {"A"}:
            raise BadValue("Invalid event class character. Use 'Ag$lshzxeKEtmdnocSTIV'.")
        letters = set(text.replace("A", _ALL))
        return "".join(letter for letter in _LETTERS if letter in letters)

    def show(self, value: Value) -> str:
        return str(value).replace(_ALL, "A")


MESSAGE_PARAMETERS: Final = (
    Parameter(
        "notify-keyspace-events", EventClasses(), "",
        doc="Keyspace events to publish, one letter per class (docs/use/pubsub.md), and at least one for a"
        " kind of channel. Empty: off.",
    ),
    Parameter(
        "tracking-table-max-keys", Integer(0, INT64_MAX), 1_000_000, unit="keys",
        doc="Maximum number of keys tracked for CLIENT TRACKING. Above it the node invalidates the oldest"
        " keys at the clients. 0: no limit.",
    ),
)  # fmt: skip
