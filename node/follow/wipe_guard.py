"""Decides whether a snapshot may replace our copy. A source that lost its data must not wipe the last one.

The positions in our stream do not survive a snapshot file or a slot migration. So the register records the
origin of each slot's last full sync too, as `<replication id> <address> <slots>`. A slot whose origin is
unknown is guarded like any other copy.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from client.topology import Address, parse_address
from gossip.follow_setting import FollowSetting
from node.follow.connection import info_fields
from node.follow.slot_set import SlotSet, from_words, members, to_text, union

if TYPE_CHECKING:
    from node.engine.data.rdb import Decoder
    from node.follow.shard_follower import ShardFollower

EMPTIED_FACTOR: Final = 10
SAMPLE_KEYS_MIN: Final = 100  # fewer keys in some slots say nothing about a whole server


class Origin(NamedTuple):
    history: str
    address: str
    slots: SlotSet


def origins_of(setting: FollowSetting) -> list[Origin]:
    rows = (each.split() for each in setting.origins)
    return [Origin(history, address, from_words(slots)) for history, address, *slots in rows]


def with_origin(new: Origin, setting: FollowSetting) -> FollowSetting:
    """The setting after a full sync."""
    groups = {(each.history, each.address): each.slots & ~new.slots for each in origins_of(setting)}
    groups[new.history, new.address] = groups.get((new.history, new.address), 0) | new.slots
    rows = (f"{history} {address} {to_text(slots)}" for (history, address), slots in groups.items() if slots)
    return replace(setting, origins=tuple(rows))


def guarded_slots(
    slots: SlotSet, histories: Collection[str], origins: Sequence[Origin], *, replaces: bool
) -> SlotSet:
    """Those of `slots` whose keys a server with these histories may not drop unasked."""
    if replaces:  # the operator's word covers the first copy of each slot, and no later one
        slots &= union(each.slots for each in origins)
    return slots & ~union(each.slots for each in origins if each.history in histories)


def looks_emptied(ours: int, theirs: int, theirs_in_all_slots: int) -> bool:
    """Compares the key counts of the guarded slots."""
    return (theirs if ours >= SAMPLE_KEYS_MIN else theirs_in_all_slots) * EMPTIED_FACTOR < ours


async def objection(
    follower: ShardFollower,
    setting: FollowSetting,
    new: Origin,
    histories: Collection[str],
    snapshot: Decoder,
) -> str:
    """Why the snapshot must not be installed; '' if it may. Raises OSError if its server does not reply."""
    origins = origins_of(setting)
    origins += [Origin(each.history, each.address, each.slots) for each in follower.positions.groups]
    guarded = guarded_slots(new.slots, histories, origins, replaces=setting.replaces)
    ours, theirs = _key_count(follower, guarded), snapshot.key_count
    if not looks_emptied(ours, theirs, theirs + snapshot.other_count):
        return ""
    # Slots may have moved to a server that was flushed right afterwards. One sign alone also fits a loss.
    signs = (
        any(each.history in histories for each in origins),
        await _handed_over(follower, guarded, origins),
        await _was_flushed(follower, parse_address(new.address)),
    )
    if sum(signs) >= 2:
        return ""
    return (
        f"it seems to have lost its data: it has a new history and {theirs} keys, and our copy has {ours}."
        " FOLLOW STOP FORCE promotes the copy; FOLLOW START with REPLACE discards it"
    )


def _key_count(follower: ShardFollower, slots: SlotSet) -> int:
    engine = follower.manager.role.engine
    keyspace = engine.keyspace
    databases = [number for number in range(keyspace.shown_count) if keyspace.size(number)]
    if engine.cluster:
        return sum(keyspace.slot_size(number, slot) for number in databases for slot in members(slots))
    return sum(map(keyspace.size, databases)) * slots.bit_count() // max(1, follower.ours.bit_count())


async def _handed_over(follower: ShardFollower, slots: SlotSet, origins: Sequence[Origin]) -> bool:
    """Whether the servers that we copied these slots from still have their histories, but not the slots."""
    released = 0
    for each in dict.fromkeys(each for each in origins if each.slots & slots):
        address = parse_address(each.address)
        with contextlib.suppress(OSError), contextlib.closing(await follower.client.connect(address)) as pipe:
            report = await follower.client.report(pipe, address)
            if report.cluster and report.primary and each.history in report.histories:
                released |= each.slots & ~report.slots
    return not slots & ~released


async def _was_flushed(follower: ShardFollower, address: Address) -> bool:
    """Whether a client has emptied the server since it started."""
    with contextlib.closing(await follower.client.connect(address)) as pipe:
        (reply,) = await follower.client.ask(pipe, ("INFO", "commandstats"))
    calls = info_fields(reply)
    return any(
        not calls.get(f"cmdstat_{name}", "calls=0,").startswith("calls=0,")
        for name in ("flushall", "flushdb")
    )
