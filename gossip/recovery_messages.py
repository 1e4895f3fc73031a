"""The messages between `grapevine recover` and the survivors, and their encoding.

    CLUSTER RECOVERY REPORT         --> SurvivorReport
    CLUSTER RECOVERY APPLY order    <-- RecoveryOrder

Both are msgpack arrays that begin with FORMAT. They travel on the client port, because the command has a
password and no gossip key.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import astuple, dataclass
from typing import Any, Final

import msgpack  # type: ignore[import-untyped]

from gossip.errors import PeerError
from gossip.messages import MemberRecord, record_from_plain, record_to_plain
from gossip.recovery_register import RECOVERY_REGISTER, Recovery, checked_ids
from gossip.views import check_content
from gossip.votes import VOTERS, MessageError, Plain, Value, VoterSet

FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class DataCopy:
    """The data of one node.

    Attributes:
        shard_id: the shard that the node belongs to, '' for none.
        epoch, offset: the position of the data; 0 and -1 without a complete copy.
        from_disk: the node restarted, and no primary has confirmed the data since.
        loading: it is still reading its disk.
        copies_min: how many copies a write needs; 1 with `write-durability async`.
    """

    shard_id: str = ""
    epoch: int = 0
    offset: int = -1
    keys: int = 0
    from_disk: bool = False
    loading: bool = False
    copies_min: int = 1


@dataclass(frozen=True, slots=True)
class SurvivorReport:
    """One member's view of the cluster, and its data.

    Attributes:
        records: its member list, with its own record first.
        decided: the registers as it knows them, the voter set included.
        accepted: newer values that its voter accepted. The lost voters may have decided them.
        heard: ids of the members that sent it a packet in the last few leases.
        reaches_majority: it had contact with a majority of the voters in that time.
        copy: None for a router.
    """

    cluster_id: str
    records: tuple[MemberRecord, ...]
    decided: Mapping[str, Value]
    accepted: Mapping[str, Value]
    heard: tuple[str, ...]
    reaches_majority: bool
    copy: DataCopy | None

    @property
    def record(self) -> MemberRecord:
        return self.records[0]

    @property
    def id(self) -> str:
        return self.records[0].member

    @property
    def recovery(self) -> Recovery | None:
        """The recovery that created its cluster, or the notice that its cluster has been replaced."""
        value = self.decided.get(RECOVERY_REGISTER)
        return Recovery.from_data(None if value is None else value.data)

    def encode(self) -> bytes:
        copy = None if self.copy is None else astuple(self.copy)
        registers = _registers_to_wire(self.decided), _registers_to_wire(self.accepted)
        records = tuple(map(record_to_plain, self.records))
        return _pack(self.cluster_id, records, *registers, self.heard, self.reaches_majority, copy)

    @classmethod
    def decode(cls, data: bytes) -> SurvivorReport:
        """The inverse of `encode`. Raises MessageError if `data` is not a valid report."""
        cluster_id, records, decided, accepted, heard, reaches_majority, copy = _unpack(data, 7)
        report = cls(
            checked_ids((cluster_id,))[0],
            _records(records),
            _registers(decided),
            _registers(accepted),
            checked_ids(heard),
            reaches_majority is True,
            None if copy is None else _copy(copy),
        )

        if VOTERS not in report.decided:
            raise MessageError("the report names no voters")
        return report


@dataclass(frozen=True, slots=True)
class RecoveryOrder:
    """The state of the recovered cluster, which a survivor needs to enter it.

    Attributes:
        records: its members.
        decided: its registers, including the voter set and the recovery.
        begun: another survivor has entered it, so the recovery cannot be called off.
    """

    records: tuple[MemberRecord, ...]
    decided: Mapping[str, Value]
    begun: bool = False

    @property
    def recovery(self) -> Recovery:
        recovery = Recovery.from_data(self.decided[RECOVERY_REGISTER].data)
        if recovery is None:
            raise MessageError("the order names no recovery")
        return recovery

    @property
    def voter_set(self) -> VoterSet:
        return VoterSet.from_value(self.decided[VOTERS])

    def encode(self) -> bytes:
        return _pack(tuple(map(record_to_plain, self.records)), _registers_to_wire(self.decided), self.begun)

    @classmethod
    def decode(cls, data: bytes) -> RecoveryOrder:
        """The inverse of `encode`. Raises MessageError if `data` is not a valid order."""
        records, decided, begun = _unpack(data, 3)
        order = cls(_records(records), _registers(decided), begun is True)

        if not {VOTERS, RECOVERY_REGISTER} <= order.decided.keys():
            raise MessageError("the order lacks the voters or the recovery")
        if not order.voter_set.voters or not order.recovery.survivors:
            raise MessageError("the order names no voter or no survivor")
        return order


def _pack(*items: Plain) -> bytes:
    data: bytes = msgpack.packb((FORMAT, *items), use_bin_type=True)
    return data


def _unpack(data: bytes, count: int) -> tuple[Any, ...]:
    try:
        items = msgpack.unpackb(data, raw=False, use_list=False, strict_map_key=True)
    except (ValueError, msgpack.UnpackException) as error:
        raise MessageError("it cannot be unpacked") from error
    if not isinstance(items, tuple) or len(items) <= count or items[0] != FORMAT:
        raise MessageError(f"it is not of format {FORMAT}")
    return items[1 : 1 + count]


def _records(items: object) -> tuple[MemberRecord, ...]:
    if not isinstance(items, tuple) or not items:
        raise MessageError("it lists no members")
    try:
        return tuple(map(record_from_plain, items))
    except PeerError as error:
        raise MessageError(str(error)) from error


def _registers_to_wire(values: Mapping[str, Value]) -> Plain:
    return {name: value.to_wire() for name, value in values.items()}


def _registers(items: object) -> dict[str, Value]:
    if not isinstance(items, dict) or not all(isinstance(name, str) for name in items):
        raise MessageError("its registers are no map of names")
    values = {name: Value.from_wire(item) for name, item in items.items()}
    for name, value in values.items():
        check_content(name, value)
    return values


def _copy(items: object) -> DataCopy:
    if not isinstance(items, tuple) or list(map(type, items)) != list(map(type, astuple(DataCopy()))):
        raise MessageError("it does not describe the node's data")
    return DataCopy(*items)
