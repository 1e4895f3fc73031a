"""Checks that a new primary's data is a prefix of its predecessor's writes.

For each term, the checker records the primary's writes and the offset after each. A successor reports which
history it continues, and from which offset. Its keys must equal the result of the writes up to that offset.
So a replica is caught at its election if it applied a write twice, skipped one, kept a divergent tail or
started from an old copy.

Acknowledged writes beyond that offset are *lost*. With `write-durability async` they are only counted. With
`quorum`, a loss is a violation while any live copy has the write. With `fsync`, it always is.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from chaos.sim.checkers import Violation

State = dict[bytes, bytes]

COPIES_MIN: Final = 2
"""`write-quorum`."""


@dataclass(slots=True)
class Written:
    """One write as its primary executed it. `value` None: the key was deleted."""

    offset: int
    key: bytes
    value: bytes | None
    acknowledged: bool = False


@dataclass(slots=True)
class Term:
    """The term of one primary.

    Attributes:
        history: replication id of its stream.
        initial: the keys it began with.
        inherited: the writes that produced those keys.
        began: the offset at the end of those writes.
        copies: for each process run, the offset that its data is known to have reached.
    """

    shard: str
    epoch: int
    life: str
    history: str
    initial: Mapping[bytes, bytes]
    writes: list[Written] = field(default_factory=list)
    inherited: list[Written] = field(default_factory=list)
    copies: dict[str, int] = field(default_factory=dict)
    began: int = 0

    def state_at(self, offset: int) -> State:
        """The term's data at `offset` of its stream.

        The offset may precede the term. A replica adopts a new primary's history at a partial resync, and may
        be elected before it has caught up.
        """
        earlier = offset < self.began
        state: State = {} if earlier else dict(self.initial)
        for write in self.inherited if earlier else self.writes:
            if write.offset > offset:
                break
            if write.value is None:
                state.pop(write.key, None)
            else:
                state[write.key] = write.value
        return state


def _machine_of(life: str) -> str:
    """`n1` for `n1/3`, the third process on that machine."""
    return life.partition("/")[0]


class Terms:
    """Gets the start of every term, and every executed write.

    Args:
        durability: the weakest `write-durability` of the run.
        compares_keys: False if a shard's data does not follow from its clients' writes alone.

    Attributes:
        lost: acknowledged writes that a successor does not have.
        bereft: shards that lost writes together with all copies of them.
        excused: shards in which a disk has lost data that it had confirmed.
    """

    def __init__(self, durability: str, *, compares_keys: bool = True) -> None:
        self._compares_keys = compares_keys
        self.lost = 0
        self.bereft: set[str] = set()
        self.excused: set[str] = set()
        self._durability = durability
        self._present: dict[str, Term] = {}  # by shard: the term with the highest epoch
        self._of: dict[tuple[str, str], Term] = {}  # by shard and process run: its latest term
        self._by_history: dict[str, list[Term]] = {}
        self._intact: dict[str, set[str]] = {}  # by shard: the machines with its last acknowledged write

    def begins(
        self,
        term: Term,
        *,
        continued: str,
        offset: int,
        witness: str,
        alive: frozenset[str],
        counted_on: frozenset[str],
    ) -> None:
        """A primary begins its term.

        Args:
            term: the new term, with its initial keys.
            continued: the history that its data comes from; an unknown id if it has no data.
            offset: its position in that history.
            witness: another member that has a usable copy; '' if there is none.
            alive: the process runs that have not ended.
            counted_on: the process runs in the previous in-sync set. Other copies may be discarded.
        Raises:
            Violation: its data differs from that history.
        """
        before = self._present.get(term.shard)
        # A paused node may learn of its election after a later one has been held. It then leads briefly
        # without a lease. No successor continues that term, and no write is lost by it.
        belated = before is not None and term.epoch < before.epoch
        if not belated:
            self._present[term.shard] = term
        self._of[term.shard, term.life] = term
        self._by_history.setdefault(term.history, []).append(term)
        expected: State = {}
        source = self._source(continued, term)
        if source is not None:
            expected = source.state_at(offset)
            term.inherited = [each for each in source.inherited + source.writes if each.offset <= offset]
            term.began = offset
            term.copies = {life: min(offset, held) for life, held in source.copies.items()}
            term.copies[term.life] = offset
            if not belated:
                self._count_lost(before, term, alive)
        elif before is not None:
            if term.epoch <= before.epoch:
                raise Violation(
                    f"prefix: {term.life} serves shard {term.shard} with nothing, in epoch {term.epoch},"
                    f" as if it had not been {before.life}'s with {len(before.writes)} writes"
                )
            if witness:
                raise Violation(
                    f"prefix: {term.life} takes over shard {term.shard} epoch {term.epoch} with"
                    f" nothing, though {witness} has a copy"
                )
            self._count_lost(before, term, alive & counted_on)
        if self._compares_keys and dict(term.initial) != expected:
            raise Violation(
                f"prefix: {term.life} takes over shard {term.shard} epoch {term.epoch} at offset"
                f" {offset}: {_difference(term.initial, expected)}"
            )

    def executes(self, shard: str, life: str, write: Written) -> None:
        """The primary `life` has executed a write."""
        self._of[shard, life].writes.append(write)

    def trimmed(self, history: str, new_id: str) -> None:
        """A copy has evicted keys while it loaded, and has a new id. Checked keys are never evicted."""
        self._by_history[new_id] = list(self._by_history.get(history, ()))

    def knows(self, history: str) -> bool:
        """Whether a primary wrote under this id."""
        return history in self._by_history

    def acknowledges(self, shard: str, write: Written, life: str, holders: tuple[str, ...]) -> None:
        """A write is acknowledged to its client.

        Args:
            holders: the process runs that have the write now, or had it when they ended.
        Raises:
            Violation: the write has fewer copies than the durability mode requires.
        """
        write.acknowledged = True
        term, present = self._of[shard, life], self._present[shard]
        if present is not term and any(each is write for each in present.inherited):
            # The reply was ready when its primary was paused, and is sent several successors later. Their
            # history ids do not reach back that far, but they have the write.
            holders = (*holders, present.life)
        copies = term.copies
        for holder in holders:
            copies[holder] = write.offset
        self._intact[shard] = set(map(_machine_of, holders))
        self._check_copies(write, life, holders)

    def loses_files(self, life: str) -> None:
        """This process's files are damaged. A shard is excused once all holders of its last write are."""
        for shard, machines in self._intact.items():
            machines.discard(_machine_of(life))
            if not machines:
                self.excused.add(shard)

    def _check_copies(self, write: Written, life: str, holders: tuple[str, ...]) -> None:
        if self._durability != "async" and len(holders) < COPIES_MIN:
            raise Violation(
                f"acknowledged: {life} acknowledged a write to key {write.key.decode()} at offset"
                f" {write.offset} that only {', '.join(holders) or 'nobody'} had"
            )

    def present(self, shard: str) -> Term | None:
        return self._present.get(shard)

    def check_copy(
        self, life: str, shard: str, history: str, offset: int, keys: Mapping[bytes, bytes]
    ) -> None:
        """Checks the keys of a replica that reports `offset` of `history`.

        Raises:
            Violation: the keys differ from the history at that offset.
        """
        term = self._present.get(shard)
        if term is None or term.history != history or not self._compares_keys:
            return
        expected = term.state_at(offset)
        if dict(keys) != expected:
            raise Violation(
                f"prefix: replica {life} of shard {shard} at offset {offset} of {term.life}:"
                f" {_difference(keys, expected)}"
            )

    def _source(self, history: str, term: Term) -> Term | None:
        """The latest other term with this history. There are several if a primary was re-elected."""
        found = [each for each in self._by_history.get(history, ()) if each is not term]
        return found[-1] if found else None

    def _count_lost(self, before: Term | None, term: Term, alive: frozenset[str]) -> None:
        """Counts lost writes. With `quorum`, a loss is allowed only if no live copy has the write."""
        if before is None:
            return
        written = before.inherited + before.writes
        kept = set(map(id, term.inherited))  # not by offset: histories that have diverged share offsets
        lost = [each for each in written if each.acknowledged and id(each) not in kept]
        self.lost += len(lost)
        if self._durability == "async" or not lost:
            return
        if self._durability == "fsync" and before.shard not in self.excused:
            raise Violation(
                f"acknowledged: {len(lost)} writes to shard {before.shard} that were acknowledged up to"
                f" epoch {before.epoch} of {before.life} are forgotten, and no disk has failed; one is to key"
                f" {lost[0].key.decode()} at offset {lost[0].offset}"
            )
        self.bereft.add(before.shard)
        for write in lost:
            keepers = [life for life, held in before.copies.items() if held >= write.offset and life in alive]
            if keepers:
                raise Violation(
                    f"acknowledged: {len(lost)} writes to shard {before.shard} that were acknowledged up to"
                    f" epoch {before.epoch} of {before.life} are forgotten, one of them to key"
                    f" {write.key.decode()} at offset {write.offset}, which {', '.join(keepers)} had"
                )


class MovingKeys(Terms):
    """The checker for clusters whose slots migrate, where a shard's data does not follow from its own stream.
    The client histories and the digests at equal offsets are still checked."""

    def begins(self, term: Term, **_where_from: object) -> None:
        before = self._present.get(term.shard)
        if before is None or term.epoch > before.epoch:
            self._present[term.shard] = term
        self._by_history.setdefault(term.history, []).append(term)

    def executes(self, _shard: str, _life: str, _write: Written) -> None:
        """Records nothing."""

    def acknowledges(self, _shard: str, write: Written, life: str, holders: tuple[str, ...]) -> None:
        self._check_copies(write, life, holders)

    def check_copy(self, *_copy: object) -> None:
        """Checks nothing: see the class."""


def _difference(found: Mapping[bytes, bytes], expected: Mapping[bytes, bytes]) -> str:
    for key in sorted({*found, *expected}):
        has, wanted = found.get(key), expected.get(key)
        if has != wanted:
            return f"key {key.decode()} is {_shown(has)} and should be {_shown(wanted)}"
    return "the same"


def _shown(value: bytes | None) -> str:
    return "missing" if value is None else value.decode("latin-1")
