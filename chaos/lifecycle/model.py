"""What a cluster must hold, derived only from the writes that clients sent and the replies they got. No I/O.

An item has a set of possible states. An acknowledged write changes each of them. A write with an unknown
outcome, an eviction, or a deadline close to a write adds states. A reply or a read removes those that do not
explain it. If none is left, the cluster is wrong.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Final

from chaos.workloads.history import Outcomes
from client.connection import WriteOutcome
from client.resp import Reply

STALE_CLOCK_MS: Final = 3_000  # a node reads its clock once per turn, so its time can precede a request


class Failure(Exception):
    """The cluster broke a promise."""


@dataclass(frozen=True, slots=True)
class Item:
    """A key, library, user or index."""

    kind: str
    name: str
    database: int = 0

    def __str__(self) -> str:
        return f"{self.kind} {self.name} (database {self.database})"


@dataclass(frozen=True, slots=True)
class Value:
    """Attributes:
    data: hashable content. For a hash with `field_deadlines`, a set of (field, value, expiry).
    expires_ms: Unix time; -1: never.
    """

    data: Any
    expires_ms: int = -1
    field_deadlines: frozenset[int] = frozenset()


type State = Value | None
type States = dict[Item, frozenset[State]]
type Words = tuple[bytes | str | int, ...]


@dataclass(frozen=True, slots=True)
class Write:
    """One command and its effect on each of its items.

    Attributes:
        reply: the reply that each state would cause, if the model checks it.
        idempotent: it is repeated until it is acknowledged.
        recent: the released program may refuse it, and then it is not repeated.
        transaction: these commands run before `words` in one MULTI, whose reply is that of the write.
        through_proxy: it is sent to the router, where clients share connections to the nodes.
    """

    items: tuple[Item, ...]
    words: Words
    apply: Callable[[State], State]
    reply: Callable[[State], Reply] | None = None
    idempotent: bool = False
    recent: bool = False
    transaction: tuple[Words, ...] = ()
    through_proxy: bool = False


def aged(state: State, now_ms: int) -> State:
    """The state without what has expired."""
    if state is None or 0 <= state.expires_ms < now_ms:
        return None
    if min(state.field_deadlines, default=now_ms) >= now_ms:
        return state
    return with_fields(state, (each for each in state.data if not 0 <= each[2] < now_ms))


def with_fields(state: State, fields: Iterable[tuple[bytes, bytes, int]]) -> State:
    """The hash with these fields instead of its own."""
    data = frozenset(fields)
    deadlines = frozenset(each[2] for each in data if each[2] >= 0)
    return replace(state or Value(data), data=data, field_deadlines=deadlines) if data else None


def appearances(state: State, sent_ms: int, answered_ms: int) -> set[State]:
    """All states that a request in this interval may have seen, given expiry."""
    first_ms = sent_ms - STALE_CLOCK_MS
    deadlines = () if state is None else (state.expires_ms, *state.field_deadlines)
    moments = [first_ms, *(each + 1 for each in deadlines if first_ms <= each <= answered_ms)]
    return {aged(state, each) for each in moments}


class Model:
    """Attributes:
    evicting: returns whether an item may be evicted at any moment.
    is_full: the shards stand at maxmemory under a volatile-* policy, so any key with a TTL may be gone.
    uncertain: items after a write with an unknown outcome. They are not written until they have been read.
    outcomes: counts the acknowledged and the unknown writes. A refused one never reaches the model.
    """

    def __init__(self, items: Iterable[Item], *, is_full: bool = False) -> None:
        self.is_full = is_full
        self.states: States = dict.fromkeys(items, frozenset({None}))
        self.evicting: Callable[[Item], bool] = lambda _item: False
        self.uncertain: set[Item] = set()
        self.outcomes = Outcomes()
        self._recordings: list[States] = []

    def acknowledged(self, write: Write, reply: Reply, sent_ms: int, answered_ms: int) -> None:
        """Applies an acknowledged write. Raises Failure if no possible state explains the reply."""
        self.outcomes.add(WriteOutcome.ACKNOWLEDGED)
        for item in write.items:
            before = self._found(item, sent_ms, answered_ms)
            matching = [each for each in before if write.reply is None or write.reply(each) == reply]
            if not matching:
                raise Failure(f"{item}: {_short(write.words)} answered {reply!r}, but it held {_any(before)}")
            self._set(item, map(write.apply, matching))

    def unknown(self, write: Write, sent_ms: int, answered_ms: int) -> None:
        """The write may or may not have been applied."""
        self.outcomes.add(WriteOutcome.UNKNOWN)
        self.uncertain.update(write.items)
        for item in write.items:
            before = self._found(item, sent_ms, answered_ms)
            self._set(item, (*before, *map(write.apply, before)))

    def observe(self, item: Item, seen: State, sent_ms: int, answered_ms: int, where: str) -> None:
        """Keeps the states that explain a read, so that every later copy must agree with this one.

        Raises:
            Failure: none does.
        """
        possible = self.states[item]
        kept = frozenset(each for each in possible if seen in self._appearances(each, sent_ms, answered_ms))
        if not kept:
            expected = {aged(each, answered_ms) for each in possible}
            raise Failure(f"{where}: {item}: {_difference(seen, expected)}")
        self.states[item] = kept
        self.uncertain.discard(item)

    def remove(self, items: Iterable[Item]) -> None:
        """Records that these items are certainly deleted."""
        for item in items:
            self._set(item, [None])

    @contextmanager
    def evictions(self, chosen: Callable[[Item], bool]) -> Iterator[None]:
        """The chosen items may be evicted during the block."""
        self.evicting = chosen
        yield
        for item in filter(chosen, self.states):
            self._set(item, self.states[item])
        self.evicting = lambda _item: False

    @contextmanager
    def recording(self) -> Iterator[States]:
        """Collects every state that each item has during the block: a backup holds one of them."""
        self._recordings.append(dict(self.states))
        yield self._recordings[-1]
        self._recordings.pop()

    def _appearances(self, state: State, sent_ms: int, answered_ms: int) -> set[State]:
        found = appearances(state, sent_ms, answered_ms)
        return found | {None} if self.is_full and state is not None and state.expires_ms >= 0 else found

    def _found(self, item: Item, sent_ms: int, answered_ms: int) -> set[State]:
        states = self.states[item]
        found = {each for state in states for each in self._appearances(state, sent_ms, answered_ms)}
        return found | {None} if self.evicting(item) else found

    def _set(self, item: Item, states: Iterable[State]) -> None:
        self.states[item] = frozenset((*states, None) if self.evicting(item) else states)
        for recording in self._recordings:
            recording[item] |= self.states[item]


def _short(what: object) -> str:
    text = repr(what)
    return text if len(text) <= 200 else f"{text[:200]}..."


def _any(states: Iterable[State]) -> str:
    return " or ".join(sorted("nothing" if each is None else _short(each) for each in states)[:3])


def _difference(seen: State, expected: set[State]) -> str:
    one = next(iter(expected))
    if seen is not None and one is not None and isinstance(seen.data, frozenset) and seen.data != one.data:
        surplus, missing = sorted(seen.data - one.data), sorted(one.data - seen.data)
        return f"has {_short(surplus)} too much and lacks {_short(missing)}"
    return f"holds {_any([seen])} instead of {_any(expected)}"
