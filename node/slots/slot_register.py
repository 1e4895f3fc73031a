"""Changes of the slot map, as functions from the old value of the register `slots` to the new one.

The changes are pure. Each recognises its own effect, because a retry may apply it to a map that already has
it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Final

from foundation.slots import SLOT_COUNT
from gossip.membership import Membership
from gossip.register import Change, ChangeRefused, NoMajority
from gossip.topology import (
    SLOTS_REGISTER,
    ShardView,
    owners_from_ranges,
    ranges_from_data,
    ranges_from_owners,
    write_emptied,
)
from gossip.votes import Plain
from node.slots.slot_host import SlotHost

log = logging.getLogger("grapevine.cluster")

RETRY_INTERVAL_MS: Final = 100


async def confirmed_owners(service: Membership) -> list[str]:
    """Each slot's shard. No earlier proposal can be decided after this. Raises as `Membership.propose`."""
    return owners_from_ranges(ranges_from_data(await service.propose(SLOTS_REGISTER, lambda data: data)))


async def await_owners(node: SlotHost, wanted: Callable[[], bool]) -> list[str] | None:
    """Repeats `confirmed_owners` until the voters answer. Returns None once the answer is not `wanted`."""
    while wanted():
        try:
            owners = await confirmed_owners(node.service)
        except (NoMajority, ChangeRefused) as error:
            log.info("the owners of moving slots are not known yet: %s", error)
            await node.background_jobs.pause(RETRY_INTERVAL_MS)
        else:
            return owners if wanted() else None
    return None


def _edited(edit: Callable[[list[str]], None]) -> Change:
    def change(data: Plain) -> Plain:
        owners = owners_from_ranges(ranges_from_data(data))
        edit(owners)
        return ranges_from_owners(owners)

    return change


def assignment(slots: Iterable[int], shard_id: str) -> Change:
    """Assigns free slots to the shard."""
    return assignments({shard_id: slots})


def assignments(slots_by_shard: Mapping[str, Iterable[int]]) -> Change:
    """Assigns free slots to these shards: all of the slots or none."""
    wanted = {shard_id: tuple(slots) for shard_id, slots in slots_by_shard.items()}

    def edit(owners: list[str]) -> None:
        for shard_id, slots in wanted.items():
            for slot in slots:
                if owners[slot] not in ("", shard_id):
                    raise ChangeRefused(f"Slot {slot} is already busy")
                owners[slot] = shard_id

    return _edited(edit)


def release(slots: Iterable[int], shard_id: str) -> Change:
    """Frees slots of the shard."""
    wanted = tuple(slots)

    def edit(owners: list[str]) -> None:
        for slot in wanted:
            if owners[slot] not in ("", shard_id):
                raise ChangeRefused(f"Slot {slot} is owned by shard {owners[slot]}: release it there")
            owners[slot] = ""

    return _edited(edit)


def transfer(slot: int, source: str, target: str) -> Change:
    """Moves one slot from the shard `source` ('' if it is unassigned) to the shard `target`."""
    return handover((slot,), source, target, lambda: True)


def transfers(wanted: Mapping[int, tuple[str, str]]) -> Change:
    """Moves each slot from its source to its target. A slot that has left its source is skipped."""
    moves = dict(wanted)

    def edit(owners: list[str]) -> None:
        for slot, (source, target) in moves.items():
            if owners[slot] == source:
                owners[slot] = target

    return _edited(edit)


def handover(
    slots: Iterable[int],
    source: str,
    target: str,
    may: Callable[[], bool],
    target_slots_max: int = SLOT_COUNT,
) -> Change:
    """Many slots move from one shard to another, all or none.

    Args:
        may: returns whether the source may still give the slots away. Every attempt calls it, because a retry
            may come long after the first attempt.
        target_slots_max: the most slots that the target may own afterwards. Others may be giving it some too.
    """
    wanted = tuple(slots)

    def edit(owners: list[str]) -> None:
        for slot in wanted:
            if owners[slot] not in (source, target):
                owner, expected = owners[slot] or "none", source or "none"
                raise ChangeRefused(f"Slot {slot} is owned by shard {owner} by now, not by {expected}")

        moving = sum(owners[slot] == source for slot in wanted)
        if moving and not may():
            raise ChangeRefused("this node does not lead the slots' shard any more")
        if moving and owners.count(target) + moving > target_slots_max and source != target:
            raise ChangeRefused(f"shard {target} has got other slots meanwhile, and would exceed its share")

        for slot in wanted:
            owners[slot] = target

    return _edited(edit)


# -- changes of a shard's register other than elections (those are in node/cluster/shard_register.py)


def founding(member_id: str, shard_id: str, epoch: int) -> Change:
    """Creates a shard with this member as its primary."""

    def change(data: Plain) -> Plain:
        shard = ShardView.from_data(shard_id, data)
        if data is not None and shard.primary != member_id:
            raise ChangeRefused(
                f"shard {shard_id} exists already, with primary {shard.primary[:8] or 'none'}"
            )
        return data if data is not None else ShardView(shard_id, member_id, (member_id,), epoch).to_data()

    return change


def vacating(member_id: str, shard_id: str) -> Change:
    """Leaves a shard that has no slots without a primary, because that member is leaving it."""

    def change(data: Plain) -> Plain:
        shard = ShardView.from_data(shard_id, data)
        if shard.primary != member_id:
            return data
        return ShardView(shard_id, "", (), shard.epoch + 1).to_data()

    return change


def _still_led(member_id: str, seen: ShardView, data: Plain) -> ShardView:
    shard = ShardView.from_data(seen.id, data)
    if shard.primary != member_id or shard.epoch != seen.epoch:
        raise ChangeRefused(
            f"member {member_id[:8]} is not the primary of shard {seen.id} at epoch {seen.epoch} any more"
        )
    return shard


def in_sync_set(
    member_id: str, seen: ShardView, in_sync: tuple[str, ...], *, quorum: bool = False, synced: bool = False
) -> Change:
    """A change that sets the in-sync set and whether writes wait for it. Only the primary of that epoch may
    make it.
    """
    return lambda data: replace(
        _still_led(member_id, seen, data), in_sync=in_sync, quorum=quorum, synced=synced
    ).to_data()


def nomination(successor: str, seen: ShardView) -> Change:
    """Records a replica's request that the primary hand over to it."""

    def change(data: Plain) -> Plain:
        shard = ShardView.from_data(seen.id, data)
        if shard.epoch != seen.epoch or shard.primary != seen.primary:
            raise ChangeRefused(f"shard {seen.id} is at epoch {shard.epoch} by now, not at {seen.epoch}")
        return replace(shard, successor=successor).to_data()

    return change


def withdrawal(seen: ShardView) -> Change:
    """Withdraws the nomination of `seen.successor`. A later one of another replica stays."""

    def change(data: Plain) -> Plain:
        successor = ShardView.from_data(seen.id, data).successor
        return nomination("" if successor == seen.successor else successor, seen)(data)

    return change


def gift(member_id: str, seen: ShardView, giving: str, gone: Iterable[int] = ()) -> Change:
    """Records the slots that may be about to leave ('' for none), and those that are `gone`."""
    news = dict.fromkeys(gone, True)
    return lambda data: replace(_emptied(_still_led(member_id, seen, data), news), giving=giving).to_data()


def emptying(member_id: str, seen: ShardView, news: Mapping[int, bool]) -> Change:
    """Adds slots to `ShardView.emptied` (True), or removes them."""
    return lambda data: _emptied(_still_led(member_id, seen, data), news).to_data()


def _emptied(shard: ShardView, news: Mapping[int, bool]) -> ShardView:
    slots = (slot for slot in shard.emptied_slots() | news.keys() if news.get(slot, True))
    return replace(shard, emptied=write_emptied(slots)) if news else shard


def new_epoch(member_id: str, seen: ShardView, *, floor: int = 0) -> Change:
    """The primary raises its own epoch by one."""

    def change(data: Plain) -> Plain:
        shard = ShardView.from_data(seen.id, data)
        if shard.primary != member_id:
            raise ChangeRefused(f"member {member_id[:8]} is not the primary of shard {seen.id}")
        if shard.epoch > seen.epoch:
            return data
        return shard.in_epoch(max(shard.epoch, floor) + 1, intact=True).to_data()

    return change
