"""Moves the writes from a source to its follower without losing an acknowledged one. No I/O.

    ticket -> pause -> fence -> wait for the last write -> compare -> save and try the fence -> promote

The process may die at any step, and other switches may run beside it. Three rules keep two sides from taking
writes at the same time:

- A source is fenced for one ticket. A switch takes over only the fence of its own follower's earlier tickets.
- A follower is promoted only by its latest ticket, and only behind that ticket's fence.
- A fence is lifted only when no ticket that it covers can promote any more.

The pause only spares writers an error when the switch is called off.

A source that stops right after the switch is *held* instead: its pause goes on. A fence's error would end
workers such as Celery's, which outlive a connection that waits and closes.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Final

from client.errors import Failed
from client.inspection.finding import Finding
from client.inspection.node_view import NodeView
from client.resp import ErrorReply
from deploy.following.acceptance import refusal, unaccepted
from deploy.following.actions import (
    Choose,
    Compare,
    Core,
    Expired,
    Inspect,
    Request,
    Sleep,
    Steps,
    Survey,
    call,
    read_progress,
    send,
    send_follow,
)
from deploy.following.fence import (
    REPLICAS,
    TICKET_MAX,
    ClusterFence,
    Holder,
    ServerFence,
    fence_of,
    scripts_pass,
)
from deploy.following.sample import SampledKey
from deploy.following.side import Layout, Side, Words
from deploy.following.switch_checks import FENCED_SOURCE, WEAK_FENCE, fenced_source, weak_fence

SAMPLE_KEYS: Final = 1_000
TIMEOUT_S: Final = 10.0
POLL_MS: Final = 5
PAUSE_MARGIN_MS: Final = 5_000  # extra pause time, so that the fence can be lifted before the pause expires
HOLD_MS: Final = 7 * 86_400_000  # for an interrupted run to be repeated
LAST_BYTES_MS: Final = 500  # time for the last bytes that a server sent before it was sealed
RESUME_MS: Final = 10_000  # time for links to reconnect to a server that an earlier switch left sealed
DIFFERENCES_SHOWN: Final = 5

Positions = Sequence[tuple[str, int]]  # replication ids and offsets


class Undecided(Failed):
    """The old side may refuse writes, and the new one may not take them yet. Repeat the switch."""


class _NotInSync(Failed):
    """The follower may catch up later."""


@dataclass(frozen=True, slots=True)
class SwitchOptions:
    """Attributes:
    sample_keys: how many keys to compare; 0: compare nothing.
    timeout_s: how long writers may be paused before the switch is called off.
    writers_stopped: go on even if the source cannot be fenced.
    accept: the names of problems that must not stop the switch.
    dry_run: make only the checks that precede the pause, and change nothing.
    source_stops: the caller stops the source next, so hold it if it can pause.
    """

    sample_keys: int = SAMPLE_KEYS
    timeout_s: float = TIMEOUT_S
    writers_stopped: bool = False
    accept: Collection[str] = ()
    dry_run: bool = False
    source_stops: bool = False


@dataclass(frozen=True, slots=True)
class Switched:
    """A completed switch. `pause_ms`: from the pause until the new side took writes."""

    old: Layout
    new: Layout
    pause_ms: float
    compared: int
    warnings: tuple[str, ...]


class SwitchCore(Core[Switched]):
    """One attempt to make `follower` take the writes, and to leave `source` fenced.

    Args:
        follower: a Grapevine cluster, or a single server that replicates the source.
    Raises (from `step`):
        Undecided: the outcome is unknown; see that class.
        Failed: the switch was refused or called off, and the follower was not promoted.
    """

    _old: Layout
    _new: Layout
    _fence: ClusterFence | ServerFence

    def __init__(self, source: Side, follower: Side, options: SwitchOptions, rng: Random) -> None:
        super().__init__(self._switch())
        self._source, self._follower, self._options, self._rng = source, follower, options, rng
        self._accepted = {*options.accept, *[WEAK_FENCE] * options.writers_stopped}
        self._tickets: list[int] = []  # our ticket, then earlier ones that can no longer promote
        self._warnings: list[str] = []
        self._can_fence = self._inherited = self._beside_others = self._holds = False
        # What may have happened to the source, and must be undone if the switch is called off.
        self._paused = self._fenced = self._sealed = self._saved = False

    def _switch(self) -> Steps[Switched]:
        self._old = yield Survey(self._source)
        self._new = yield Survey(self._follower, ascend=False)
        self._old.require_whole()
        self._fence = fence_of(self._old, self._rng)
        holders = yield from self._fence.holders()
        self._can_fence = holders is not None
        if self._options.dry_run:
            yield from self._rehearse(holders or set())
            return Switched(self._old, self._new, 0, 0, tuple(self._warnings))
        if holders:
            yield from self._inherit(holders)
        try:
            keys = yield from self._prepare()
            began_ms = self.now_ms
            self.deadline_ms = began_ms + int(self._options.timeout_s * 1000)
            yield from self._stop_writes()
            yield from self._verify(keys)
        except Failed as error:
            late = f"{self._follower} has not caught up within {self._options.timeout_s:g} s"
            raise (yield from self._call_off(late if isinstance(error, Expired) else str(error))) from None
        self.deadline_ms = None
        yield from self._promote()
        pause_ms = self.now_ms - began_ms
        if not self._holds:
            yield from self._end_pause()
        return Switched(self._old, self._new, pause_ms, len(keys), tuple(dict.fromkeys(self._warnings)))

    # -- before the pause

    def _rehearse(self, holders: set[Holder]) -> Steps[None]:
        if holders:
            yield from self._inherit(holders)
        if not self._sealed:  # a sealed server feeds no link
            yield from self._check_ready()

    def _take_ticket(self) -> Steps[None]:
        ticket = self._rng.randint(1, TICKET_MAX)
        if self._new.is_grapevine and self._options.dry_run:
            self._tickets = [int((yield from read_progress(self._new)).newest.ticket or ticket)]
        elif self._new.is_grapevine:
            earlier = yield from send_follow(self._new, "TICKET", str(ticket))
            if not isinstance(earlier, list):
                raise Failed(f"{self._follower} answers FOLLOW TICKET with {earlier!r}")
            self._tickets = [int(each) for each in earlier if isinstance(each, bytes) and each.isdigit()]
        elif self._old.is_grapevine:
            self._tickets = [ticket]
        else:  # neither side can record the fence's holder, so derive the ticket from the follower
            identity = self._new.primaries[0].info.get("grapevine_follow_lineage") or str(self._follower)
            self._tickets = [zlib.crc32(identity.split()[0].encode()) % TICKET_MAX + 1]

    def _inherit(self, holders: set[Holder]) -> Steps[None]:
        """Handles an existing fence: from a dead switch to our follower, or from a switch to another one."""
        try:
            yield from self._take_ticket()
        except Failed as error:
            raise Undecided(f"{self._source} refuses writes already, and {error}") from None
        ours = self._addresses(self._new)
        if not self._new.is_grapevine:
            self._tickets += [each.ticket for each in holders if each.ticket and each.writes_to in ours]
        others = [each for each in holders if each.ticket not in self._tickets]
        strangers = [each for each in others if each.ticket or each.writes_to not in ours]
        if strangers and FENCED_SOURCE not in self._accepted:
            raise Failed(
                f"nothing was changed: {refusal([fenced_source(self._old, strangers[0].writes_to)])}"
            )
        self._beside_others = bool(others)
        self._fenced = self._inherited = self._saved = len(others) < len(holders)
        self._sealed = self._inherited and self._old.is_sealed

    @staticmethod
    def _addresses(side: Layout) -> set[str]:
        places = (place for node in side.nodes for place in (node.address, *node.routers))
        return {str(each) for each in (*side.side.seeds, *places)}

    def _prepare(self) -> Steps[Sequence[SampledKey]]:
        if self._sealed:
            self.deadline_ms = self.now_ms + RESUME_MS
            yield from self._unseal()
            self.deadline_ms = None
        yield from self._check_ready()
        keys: Sequence[SampledKey] = yield Choose(self._old, self._options.sample_keys)
        if not self._tickets:
            yield from self._take_ticket()
        return keys

    def _check_ready(self) -> Steps[None]:
        yield from self._positions()
        if not self._can_fence and not self._options.writers_stopped:
            raise Failed(f"{self._source} refuses CONFIG, so it cannot be fenced: stop its writers first")
        yield from self._inspect()

    def _inspect(self) -> Steps[None]:
        found: list[Finding] = [*(yield Inspect(self._old, self._new))]
        if self._can_fence:
            found += weak_fence(self._old)
        if problems := unaccepted(found, self._accepted):
            raise Failed(refusal(problems))
        self._warnings += [each.text for each in found]

    # -- while the writers wait

    def _stop_writes(self) -> Steps[None]:
        """Returns when the source takes no more writes, and the follower's primaries have the last one."""
        self._paused = True
        pause_ms = int(self._options.timeout_s * 1000) + PAUSE_MARGIN_MS
        has_paused = yield from self._send_to_primaries(("CLIENT", "PAUSE", pause_ms, "WRITE"))
        self._holds = self._options.source_stops and has_paused and not self._inherited
        if self._can_fence and not self._holds:
            self._fenced = True
            yield from self._fence.close(
                self._tickets, str(self._follower), beside_others=self._beside_others
            )
        while True:
            ends = yield from self._ends()
            while not self._has_reached(reached := (yield from self._positions()), ends):
                yield Sleep(POLL_MS)
            if not self._needs_seal or (yield from self._seal(reached)):
                return
            yield from self._unseal()

    def _send_to_primaries(self, words: Words) -> Steps[bool]:
        """Returns whether all have accepted it. Redis before 6.2 and hosted services cannot pause writes."""
        requests = (Request(node.address, [words]) for node in self._old.primaries)
        return not any(
            isinstance(reply, ErrorReply) for (reply,) in (yield from send(self._source, requests))
        )

    def _ends(self) -> Steps[dict[str, int]]:
        """The end of each stream of the source."""
        found: Layout = yield Survey(self._source)
        found.require_whole()
        if _roles(found) != _roles(self._old):
            raise Failed("its primaries or slots have changed meanwhile")
        self._old = found
        return {node.info["master_replid"]: node.number("master_repl_offset") for node in found.primaries}

    def _positions(self) -> Steps[Positions]:
        """The position of each link. Raises Failed unless all slots stream from the source's primaries."""
        if self._new.is_single:
            (node,) = (yield Survey(self._follower, ascend=False)).primaries
            if node.role != "replica" or not node.link_up:
                raise _NotInSync(f"{self._follower} is not a replica in sync with {self._source}")
            positions = [(node.info.get("master_replid", ""), node.offset)]
        else:
            progress = yield from read_progress(self._new)
            if progress.newest.mode != "following":
                raise Failed(f"{self._follower} follows no source")
            if not progress.in_sync:
                raise _NotInSync(
                    f"{self._follower} is not in sync ({progress.summary()}): repeat the command when"
                    " grapevine status shows that it is"
                )
            self._accepted |= {WEAK_FENCE}.intersection(progress.newest.accepted)
            positions = [(link.replid, link.offset) for link in progress.links]
        if {replid for replid, _ in positions} != {
            each.info.get("master_replid") for each in self._old.primaries
        }:
            raise _NotInSync(f"{self._follower} does not follow the current primaries of {self._source}")
        return positions

    def _has_reached(self, positions: Positions, ends: Mapping[str, int]) -> bool:
        return all(replid in ends and offset >= ends[replid] for replid, offset in positions)

    @property
    def _needs_seal(self) -> bool:
        sealable = self._can_fence and self._old.is_single and WEAK_FENCE not in self._accepted
        return sealable and scripts_pass(self._old) and not self._holds

    def _seal(self, reached: Positions) -> Steps[bool]:
        """Seals the source. False if a script wrote at the last moment, and the seal cut off that write."""
        assert isinstance(self._fence, ServerFence)
        self._sealed = True
        try:
            yield from self._fence.seal()
        except Expired:
            raise
        except Failed as error:
            raise Failed(
                refusal([Finding(f"its scripts cannot be fenced: {error}", name=WEAK_FENCE, blocks=True)])
            ) from None
        ends, until_ms = (yield from self._ends()), self.now_ms + LAST_BYTES_MS
        while not self._has_reached(reached, ends):
            if self.now_ms > until_ms or self._new.is_single:
                return False
            yield Sleep(POLL_MS)
            shards = (yield from read_progress(self._new)).shards.values()
            if all(each.positions and not each.slots_unsynced for each in shards):
                reached = [position for each in shards for position in each.positions.items()]
        return True

    def _unseal(self) -> Steps[None]:
        """Unseals the source, and returns when the follower has reconnected."""
        assert isinstance(self._fence, ServerFence)
        yield from self._fence.unseal()
        self._sealed = False
        self._old = yield Survey(self._source)
        while True:
            with suppress(_NotInSync):
                yield from self._positions()
                return
            yield Sleep(10 * POLL_MS)

    def _verify(self, keys: Sequence[SampledKey]) -> Steps[None]:
        caught_up, self._new = self._new, (yield Survey(self._follower, ascend=False))
        if _roles(self._new) != _roles(caught_up):
            raise Failed(f"the primaries or slots of {self._follower} have changed meanwhile")
        yield from self._await_replicas()
        yield from self._inspect()
        if self._options.sample_keys and (found := (yield Compare(self._old, self._new, keys))):
            raise Failed("; ".join(found[:DIFFERENCES_SHOWN]))
        if self._holds:
            if not (yield from self._send_to_primaries(("CLIENT", "PAUSE", HOLD_MS, "WRITE"))):
                raise Failed("it refuses a longer pause")
            return
        if not self._can_fence:
            self._warnings.append(f"{self._source} still accepts writes, and they are not copied")
            return
        self._saved = True  # save before the promotion, because this process may die right after it
        if unsaved := ", ".join((yield from self._fence.save())):
            self._warnings.append(
                f"{unsaved} cannot save {REPLICAS}, and would take writes again after a restart"
            )
        if isinstance(self._fence, ServerFence):
            self._warnings += [f"a node could not be fenced: {why}" for why in self._old.silent]
            yield from self._end_pause()
            scripts = not (scripts_pass(self._old) and WEAK_FENCE in self._accepted)
            self._warnings += yield from self._fence.prove(scripts=scripts)
        holders = yield from self._fence.holders()
        ours = Holder(self._tickets[0], str(self._follower) if self._old.is_grapevine else "")
        if not holders or not (self._beside_others or holders <= {ours, Holder(0, str(self._follower))}):
            raise Failed("another command has changed its fence meanwhile")

    def _await_replicas(self) -> Steps[None]:
        """Waits for the follower's replicas, so that a failover right after the switch loses no write."""
        if self._new.is_single:
            return
        ends = {node.id: node.offset for node in self._new.primaries}
        seen = self._new
        while any(node.link_up and node.offset < ends.get(node.primary_id, 0) for node in seen.replicas):
            yield Sleep(POLL_MS)
            seen = yield Survey(self._follower, ascend=False)
            if _roles(seen) != _roles(self._new):
                raise Failed(f"the primaries or slots of {self._follower} have changed meanwhile")
        behind = [
            *seen.silent,
            *(f"{node.address} has no link" for node in seen.replicas if not node.link_up),
        ]
        self._warnings += [f"a replica may lack the last writes: {why}" for why in behind]

    # -- promoting, or calling off

    def _promote(self) -> Steps[None]:
        """Promotes the follower. An unanswered request may have run, so calling off needs a new ticket."""
        words = ["STOP", *["FORCE"] * self._sealed]  # a sealed server feeds no link
        try:
            if self._new.is_single:
                yield from self._promote_server()
            else:
                shown = ["TICKET", str(self._tickets[0])] if self._new.is_grapevine else []
                yield from send_follow(self._new, *words, *shown)
        except Failed as error:
            if self._new.is_grapevine and (yield from self._revokes_ticket()):
                raise (yield from self._call_off(str(error))) from None
            if not self._holds:
                yield from self._end_pause()
            raise Undecided(
                f"{self._source} refuses writes, and {self._follower} has not confirmed that it takes them"
                f" ({error}): repeat the cutover"
            ) from None

    def _promote_server(self) -> Steps[None]:
        own_fence = ServerFence(self._new, self._rng)  # left by the switch that this one undoes
        yield from own_fence.lift(())
        yield from call(self._follower, [self._new.primaries[0].address], "REPLICAOF", "NO", "ONE")
        try:
            yield from own_fence.save()
        except Failed as error:
            self._warnings.append(f"{REPLICAS} was not saved: {error}")

    def _revokes_ticket(self) -> Steps[bool]:
        try:
            yield from self._take_ticket()
        except Failed:
            return False
        return True

    def _call_off(self, cause: str) -> Steps[Failed]:
        """Undoes what was done to the source. Returns the error to raise."""
        if not self._fenced and not self._paused:
            return Failed(cause)
        try:
            if self._fenced:
                yield from self._reopen()
        except Failed as error:
            outcome: Failed = Undecided(
                f"the cutover was called off ({cause}), but {self._source} may still refuse writes ({error}):"
                " repeat the cutover"
            )
        else:
            state = "keeps its earlier fence" if self._beside_others else "takes writes"
            outcome = Failed(f"the cutover was called off, and {self._source} {state}: {cause}")
        self.deadline_ms = None
        yield from self._end_pause()
        return outcome

    def _reopen(self) -> Steps[None]:
        if self._inherited and not self._new.is_grapevine:
            raise Failed(f"an earlier cutover may still promote {self._follower}")
        self.deadline_ms = self.now_ms + PAUSE_MARGIN_MS // 2
        promoted = False
        with suppress(Failed):  # our tickets cannot promote a follower that does not answer
            if self._new.is_single:
                promoted = (yield Survey(self._follower, ascend=False)).primaries[0].role == "primary"
            else:
                promoted = (yield from read_progress(self._new)).newest.mode != "following"
        self.deadline_ms = None
        if promoted:
            raise Failed(f"another command has promoted {self._follower}")
        if self._sealed and isinstance(self._fence, ServerFence):
            # Raises unless the fence is still ours.
            yield from self._fence.close(self._tickets, "", beside_others=self._beside_others)
            with suppress(Failed):  # a server that refuses this has refused the seal too
                yield from self._fence.unseal()
            if (yield Survey(self._source)).is_sealed:
                raise Failed("it refuses REPLICAOF NO ONE")
        yield from self._fence.lift(self._tickets, beside_others=self._beside_others)
        if self._saved:
            yield from self._fence.save()

    def _end_pause(self) -> Steps[None]:
        if not self._paused and not self._inherited:
            return
        try:
            yield from self._send_to_primaries(("CLIENT", "UNPAUSE"))
        except Expired:
            raise
        except Failed as error:
            self._warnings.append(f"a pause was left to expire: {error}")
        self._paused = False


def _roles(side: Layout) -> list[object]:
    return [(node.address, _life(node), node.owned) for node in side.primaries]


def _life(node: NodeView) -> tuple[str | None, ...]:
    return node.info.get("run_id"), node.info.get("master_replid")
