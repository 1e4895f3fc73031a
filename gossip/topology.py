"""One member's view of the cluster: members, shards with their primaries, and slot owners.

A `Topology` is an immutable snapshot. A reader keeps one while it handles a request, and takes the next when
the service announces it, so it never sees half of a change. A rebuild is cheap, because the table of slot
owners is shared with the previous snapshot while the slot ranges stay the same. A changed replication offset
costs only a copy of the member table.

Slot ranges, shards and voters are *decided* in registers. Members, their status and their offsets are only
*believed*, from gossip. Only the decided part determines which node may accept a write.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import groupby
from types import MappingProxyType
from typing import Final, Literal

from foundation.slots import SLOT_COUNT, slot_ranges
from gossip.follow_setting import FOLLOW_REGISTER, NOT_FOLLOWING, FollowSetting
from gossip.machine import machine_of
from gossip.recovery_register import RECOVERY_REGISTER, Recovery
from gossip.search_register import NO_INDEXES, SEARCH_REGISTER, SearchIndexes
from gossip.settings_register import NO_SETTINGS, SETTINGS_REGISTER, Settings
from gossip.shape import SHAPE_REGISTER, Wish
from gossip.votes import MessageError, Plain, VoterSet

SLOTS_REGISTER: Final = "slots"
SHARD_PREFIX: Final = "shard/"
USER_PREFIX: Final = "user/"
_NO_SHARDS: Final = (SHAPE_REGISTER, FOLLOW_REGISTER, SEARCH_REGISTER, SETTINGS_REGISTER, RECOVERY_REGISTER)

type Kind = Literal["node", "router"]
type Status = Literal["alive", "suspect", "dead", "left"]
type Range = tuple[int, int, str]
"""(first slot, last slot, shard id), both ends included."""


@dataclass(frozen=True, slots=True)
class MemberView:
    """One member, as gossip reports it.

    Attributes:
        offset: the replication offset that it last announced.
        epoch_seen: the highest shard epoch that it knew then.
        started_ms: when its process started, by its own wall clock.
        version: the version of its software.
        hostname: a name for redirecting clients to it.
        stored_epoch, stored_offset: the position of data from its disk that no primary has confirmed; 0 and
            -1 without any.
        tls_port: its port for TLS clients; 0 for none. It equals `port` if there is no plain port.
        promotable: if False, only an operator may promote it. For a router, see `may_vote`.
        last_choice: its disk fails or has failed lately, so it may not take writes as a primary.
        machine_name: its parameter `machine`.
        pinned: it has `cluster-allow-replica-migration no`.
    """

    id: str
    host: str
    port: int
    bus_port: int
    kind: Kind = "node"
    status: Status = "alive"
    incarnation: int = 0
    shard_id: str = ""
    zone: str = ""
    offset: int = 0
    epoch_seen: int = 0
    started_ms: int = 0
    version: str = ""
    hostname: str = ""
    stored_epoch: int = 0
    stored_offset: int = -1
    tls_port: int = 0
    promotable: bool = True
    last_choice: bool = False
    machine_name: str = ""
    pinned: bool = False

    @property
    def movable(self) -> bool:
        """Whether it may change its shard to keep copies apart. That helps only if it can take over there."""
        return self.promotable and not self.pinned

    @property
    def may_vote(self) -> bool:
        """False for a machine's further routers, which must not add to its weight."""
        return self.promotable or self.kind != "router"

    @property
    def machine(self) -> str:
        """What the members on one machine have in common."""
        return machine_of(self.machine_name, self.host)

    @property
    def usable(self) -> bool:
        """Whether it counts as alive. A suspect does, because a suspicion is not a verdict."""
        return self.status in ("alive", "suspect")


@dataclass(frozen=True, slots=True)
class ShardView:
    """The content of a shard's register.

    Attributes:
        primary: '' if the shard has no primary.
        successor: a replica that is nominated for a planned failover. The primary hands over once that
            replica has caught up. Any change of primary clears it.
        quorum: a write is acknowledged only when every member of `in_sync` has it, and only they may be
            elected.
        synced: with `quorum`, each member must also have the write on disk.
        giving: slots that may be about to move to another shard, as '<migration name> <target shard>
            <first>-<last> ...'. The next primary must confirm their owner before it serves them.
        emptied: slots that have left this shard with their keys (`write_emptied`). Keys of them in an older
            copy are outdated. Slots that left under version 0.7 are missing.
        intact_since: the primary has every write that was acknowledged from this earlier epoch on, because
            all later epochs began by plan; 0 if there is none.
        fallback: the last epoch that began without asking every copy, and the epoch and offset of the data
            that it began with; empty if there is none.
    """

    id: str
    primary: str = ""
    in_sync: tuple[str, ...] = ()
    epoch: int = 0
    successor: str = ""
    quorum: bool = False
    synced: bool = False
    giving: str = ""
    emptied: str = ""
    intact_since: int = 0
    fallback: tuple[int, ...] = ()

    def has_given_up(self, position: tuple[int, int]) -> bool:
        """Whether the shard went on from older data than that of a copy with this epoch and offset."""
        if not self.fallback:
            return False

        began_in, began_with = self.fallback[0], self.fallback[1:]
        return position[0] < began_in and position > began_with

    def fallen_back_to(self, position: tuple[int, int] | None) -> ShardView:
        """The shard, if this epoch begins with that data although other copies may have more. None: no."""
        if position is None:
            return self

        # A copy that was given up earlier may still be away.
        return replace(self, fallback=(self.epoch, *min(position, self.fallback[1:] or position)))

    def has_writes_of(self, epoch: int) -> bool:
        """Whether the primary is sure to have all writes that were acknowledged in that epoch and since."""
        return (self.intact_since or self.epoch) <= epoch

    def in_epoch(self, epoch: int, *, intact: bool = False) -> ShardView:
        """The shard in a later epoch. `intact`: its primary then has all writes of this one."""
        intact_since = (self.intact_since or self.epoch) if intact else 0
        return replace(self, epoch=epoch, successor="", intact_since=intact_since)

    def given_slots(self) -> list[int]:
        """The slots that may be about to leave this shard."""
        return _slots_named(self.giving.split()[2:])

    def emptied_slots(self) -> frozenset[int]:
        return _emptied_slots(self.emptied)

    def to_data(self) -> Plain:
        """As content of the register `shard/<id>`."""
        data: dict[str, Plain] = {"primary": self.primary, "in_sync": self.in_sync, "epoch": self.epoch}

        # The other fields are left out while they have their defaults.
        if self.successor:
            data["heir"] = self.successor
        if self.quorum:
            data["quorum"] = True
        if self.synced:
            data["synced"] = True
        if self.giving:
            data["giving"] = self.giving
        if self.emptied:
            data["emptied"] = self.emptied
        if self.intact_since:
            data["intact"] = self.intact_since
        if self.fallback:
            data["fallback"] = self.fallback

        return data

    @classmethod
    def from_data(cls, shard_id: str, data: Plain) -> ShardView:
        """The view of a register's content; None (never written) is a shard at epoch 0.

        Raises:
            MessageError: the content is not a shard's.
        """
        if data is None:
            return cls(shard_id)
        if not isinstance(data, Mapping):
            raise MessageError(f"register 'shard/{shard_id}' does not hold a map")

        primary, in_sync, epoch = data.get("primary"), data.get("in_sync"), data.get("epoch")
        if not isinstance(primary, str) or not isinstance(epoch, int) or isinstance(epoch, bool):
            raise MessageError(f"register 'shard/{shard_id}' holds no primary or no epoch")
        if not isinstance(in_sync, (tuple, list)):
            raise MessageError(f"register 'shard/{shard_id}' holds no in-sync set")
        members = tuple(member for member in in_sync if isinstance(member, str))
        if len(members) != len(in_sync):
            raise MessageError(
                f"register 'shard/{shard_id}' has something else than member ids in its in-sync set"
            )

        # The remaining fields are optional: see `to_data`.
        successor = data.get("heir", "")
        if not isinstance(successor, str):
            raise MessageError(f"register 'shard/{shard_id}' holds a successor that is no member id")

        quorum = data.get("quorum", False)
        if not isinstance(quorum, bool):
            raise MessageError(f"register 'shard/{shard_id}' says neither yes nor no to quorum")
        synced = data.get("synced", False)
        if not isinstance(synced, bool):
            raise MessageError(f"register 'shard/{shard_id}' says neither yes nor no to synced")

        giving = data.get("giving", "")
        if not isinstance(giving, str):
            raise MessageError(f"register 'shard/{shard_id}' holds slots to give that are no text")
        emptied = data.get("emptied", "")
        if not isinstance(emptied, str):
            raise MessageError(f"register 'shard/{shard_id}' holds emptied slots that are no text")

        intact = data.get("intact", 0)
        if not isinstance(intact, int) or isinstance(intact, bool):
            raise MessageError(f"register 'shard/{shard_id}' is intact since something that is no epoch")

        shard = cls(shard_id, primary, members, epoch, successor, quorum, synced, giving, emptied, intact)
        match data.get("fallback"):
            case None:
                return shard
            case [int(began), int(from_epoch), int(from_offset)]:
                return replace(shard, fallback=(began, from_epoch, from_offset))
        raise MessageError(f"register 'shard/{shard_id}' has fallen back to something that is no position")


def _slots_named(words: list[str]) -> list[int]:
    bounds = (word.partition("-") for word in words)
    return [slot for first, _, last in bounds for slot in range(int(first), int(last or first) + 1)]


@lru_cache(maxsize=16)  # a tool's move asks for each of its slots
def _emptied_slots(text: str) -> frozenset[int]:
    """The inverse of `write_emptied`."""
    if not text.startswith("x"):
        return frozenset(_slots_named(text.split()))

    lowest_bit_first = reversed(f"{int(text[1:], 16):b}")
    return frozenset(slot for slot, bit in enumerate(lowest_bit_first) if bit == "1")


def write_emptied(slots: Iterable[int]) -> str:
    """The shorter of '<first>-<last> ...' and 'x<bitmap in hex>', so never more than about 4 KB."""
    ranges = slot_ranges(sorted(slots))
    as_ranges = " ".join(f"{first}-{last}" for first, last in ranges)
    bitmap = sum((2 << last) - (1 << first) for first, last in ranges)
    return min(as_ranges, f"x{bitmap:x}", key=len)


def rules_from_data(data: Plain) -> str:
    """The rules in a register `user/<name>`; empty when the user was removed.

    Raises:
        MessageError: the content is no text.
    """
    if not isinstance(data, str):
        raise MessageError("the register of a user does not hold rules")
    return data


def best_successor(candidates: Iterable[MemberView]) -> MemberView:
    """The replica to hand a shard to, of at least one: with a working disk, then with the most data."""
    return max(candidates, key=lambda member: (not member.last_choice, member.offset, member.id))


def shard_register(shard_id: str) -> str:
    """Name of the register that holds this shard's configuration."""
    return SHARD_PREFIX + shard_id


def is_shard_register(name: str) -> bool:
    """Whether it is a real shard's register, not one that is named like a shard for older members."""
    return name.startswith(SHARD_PREFIX) and name not in _NO_SHARDS


def ranges_from_data(data: Plain) -> tuple[Range, ...]:
    """The slot ranges in the register `slots`: sorted, disjoint, within 0..16383; None is no slot assigned.

    Raises:
        MessageError: the content is not a slot map.
    """
    if data is None:
        return ()
    if not isinstance(data, (tuple, list)):
        raise MessageError("register 'slots' does not hold a list of ranges")

    ranges: list[Range] = []
    after = -1

    for item in data:
        if not isinstance(item, (tuple, list)) or len(item) != 3:
            raise MessageError("register 'slots' holds something else than [first, last, shard id]")
        first, last, shard_id = item
        if not isinstance(first, int) or not isinstance(last, int) or not isinstance(shard_id, str):
            raise MessageError("register 'slots' holds a range of wrong types")
        if not after < first <= last < SLOT_COUNT or not shard_id:
            raise MessageError(f"register 'slots' holds a range out of place: {first}-{last}")

        ranges.append((first, last, shard_id))
        after = last
    return tuple(ranges)


def owners_from_ranges(ranges: Iterable[Range]) -> list[str]:
    """One shard id per slot, '' for an unassigned slot. This form is easy to edit."""
    owners = [""] * SLOT_COUNT
    for first, last, shard_id in ranges:
        owners[first : last + 1] = [shard_id] * (last + 1 - first)
    return owners


def ranges_from_owners(owners: Sequence[str]) -> tuple[Range, ...]:
    """The inverse of `owners_from_ranges`: the fewest sorted ranges with these owners."""
    ranges: list[Range] = []
    first = 0
    for owner, slots in groupby(owners):
        after = first + len(list(slots))
        if owner:
            ranges.append((first, after - 1, owner))
        first = after
    return tuple(ranges)


@dataclass(frozen=True, slots=True)
class _SlotMap:
    """The slot tables, which successive snapshots share."""

    ranges: tuple[Range, ...]
    owners: tuple[str, ...]
    ranges_by_shard: Mapping[str, tuple[tuple[int, int], ...]]
    assigned: int

    @classmethod
    def of(cls, ranges: tuple[Range, ...]) -> _SlotMap:
        by_shard: dict[str, list[tuple[int, int]]] = {}
        for first, last, shard_id in ranges:
            by_shard.setdefault(shard_id, []).append((first, last))
        return cls(
            ranges,
            tuple(owners_from_ranges(ranges)),
            {shard_id: tuple(pairs) for shard_id, pairs in by_shard.items()},
            sum(last + 1 - first for first, last, _ in ranges),
        )


@dataclass(frozen=True, slots=True)
class Topology:
    """An immutable snapshot. Build with `Topology.build`, giving the predecessor if there is one.

    `version` counts the snapshots of this process; it means nothing elsewhere.
    """

    version: int
    cluster_id: str
    members: MappingProxyType[str, MemberView]
    shards: Mapping[str, ShardView]
    voter_set: VoterSet
    epoch: int
    slots_version: int
    _slots: _SlotMap = field(repr=False)
    _led: Mapping[str, str] = field(repr=False, compare=False)  # primary's member id -> shard id
    _replicas: dict[str, tuple[MemberView, ...]] = field(repr=False, compare=False)  # filled when first asked
    users: Mapping[str, str] = field(default_factory=dict)  # ACL rules by user; '' for a deleted user
    wish: Wish | None = None  # the wanted shape
    follow: FollowSetting = NOT_FOLLOWING
    search: SearchIndexes = NO_INDEXES
    settings: Settings = NO_SETTINGS
    recovery: Recovery | None = None

    @classmethod
    def build(
        cls,
        *,
        version: int,
        cluster_id: str,
        members: Mapping[str, MemberView],
        shards: Mapping[str, ShardView],
        ranges: tuple[Range, ...],
        voter_set: VoterSet,
        slots_version: int = 0,
        predecessor: Topology | None = None,
        users: Mapping[str, str] | None = None,
        wish: Wish | None = None,
        follow: FollowSetting = NOT_FOLLOWING,
        search: SearchIndexes = NO_INDEXES,
        settings: Settings = NO_SETTINGS,
        recovery: Recovery | None = None,
    ) -> Topology:
        """A snapshot of these tables, which are copied.

        Args:
            ranges: sorted and disjoint, as `ranges_from_data` gives them.
            slots_version: the version of the register `slots`, which shows which of two slot maps is newer.
            predecessor: the previous snapshot. Its slot table is reused if the ranges are the same.
        """
        if predecessor is not None and predecessor._slots.ranges == ranges:
            slots = predecessor._slots
        else:
            slots = _SlotMap.of(ranges)

        return cls(
            version=version,
            cluster_id=cluster_id,
            members=MappingProxyType(dict(members)),
            shards=MappingProxyType(dict(shards)),
            voter_set=voter_set,
            epoch=max((shard.epoch for shard in shards.values()), default=0),
            slots_version=slots_version,
            _slots=slots,
            _led={shards[shard_id].primary: shard_id for shard_id in sorted(shards, reverse=True)},
            _replicas={},
            users={} if users is None else users,
            wish=wish,
            follow=follow,
            search=search,
            settings=settings,
            recovery=recovery,
        )

    @property
    def replaced(self) -> bool:
        """Whether a recovery has replaced this cluster, which then serves and decides nothing."""
        return self.recovery is not None and self.recovery.cluster_id != self.cluster_id

    @property
    def voters(self) -> tuple[str, ...]:
        """All current voters, including those of a joining set."""
        return self.voter_set.everyone()

    def with_members(self, changed: Iterable[MemberView]) -> Topology:
        """A copy of this snapshot in which these members' views are replaced."""
        members = self.members.copy()
        members.update({member.id: member for member in changed})
        return replace(self, members=MappingProxyType(members), _replicas={})

    def slot_owner(self, slot: int) -> str:
        """The shard that owns this slot, '' if none does. Constant time."""
        return self._slots.owners[slot]

    def ranges(self) -> tuple[Range, ...]:
        """All assigned slots as sorted, maximal ranges."""
        return self._slots.ranges

    def ranges_of(self, shard_id: str) -> tuple[tuple[int, int], ...]:
        return self._slots.ranges_by_shard.get(shard_id, ())

    def slots_assigned(self) -> int:
        return self._slots.assigned

    def primary_of(self, shard_id: str) -> MemberView | None:
        """The member that the shard's register names, if gossip knows it."""
        shard = self.shards.get(shard_id)
        return None if shard is None else self.members.get(shard.primary)

    def replicas_of(self, shard_id: str) -> tuple[MemberView, ...]:
        """The shard's members other than its decided primary, sorted by id. Dead members are included."""
        if not self._replicas and self.members:
            # The empty entry marks the table as filled, even if no shard has a replica.
            found: dict[str, list[MemberView]] = {"": []}
            for member_id in sorted(self.members):
                member = self.members[member_id]
                shard = self.shards.get(member.shard_id)
                if member.shard_id and (shard is None or shard.primary != member_id):
                    found.setdefault(member.shard_id, []).append(member)
            self._replicas.update({each: tuple(views) for each, views in found.items()})

        return self._replicas.get(shard_id, ())

    def shard_led_by(self, member_id: str) -> ShardView | None:
        """The shard whose decided primary this member is; there is at most one."""
        member = self.members.get(member_id)
        if member is not None:
            shard = self.shards.get(member.shard_id)
            if shard is not None and shard.primary == member_id:
                return shard

        # The registers may name it although it announces another shard, or none.
        return self.shards.get(self._led.get(member_id, ""))
