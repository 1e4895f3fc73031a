"""The state that a member keeps across restarts.

    member_id, cluster_id   its identity and its cluster
    incarnation             its next run starts above this
    members                 its member list, as in a state exchange
    registers               its voter's promises and accepted values, and the decided values it knows
    shard_id                the shard whose data it holds
    lease_ms                how long the leases that its voter granted may run
    address                 its bus address; absent in files of versions before 0.6.0
    former                  the removed and the lost members; absent before 0.10.0

The shell writes it to disk before it sends any message that depends on it (state_writer.py, state.py). The
simulator keeps it in memory.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from gossip.errors import PeerError
from gossip.messages import Address, MemberRecord, record_from_plain, record_to_plain
from gossip.votes import MessageError, Plain


@dataclass(frozen=True, slots=True)
class SavedState:
    """The state of a previous run. On a first start `fresh` is true, the ids are new, and the rest is empty.

    Attributes:
        members: the other members that it listed.
        registers: the argument for Registers.restore; None on a first start.
        shard_id: its shard, which a replica rejoins; '' for none.
        lease_ms: how long after a restart the leases that its voter granted may still run; 0 for none.
        address: the bus address that it announced; None if unknown.
        former: see former_members.py.
    """

    fresh: bool
    member_id: str
    cluster_id: str
    incarnation: int = 0
    members: tuple[MemberRecord, ...] = ()
    registers: Mapping[str, Plain] | None = None
    shard_id: str = ""
    lease_ms: int = 0
    address: Address | None = None
    former: tuple[MemberRecord, ...] = ()

    def to_plain(self) -> dict[str, Plain]:
        """The state file's content."""
        return {
            "member_id": self.member_id,
            "cluster_id": self.cluster_id,
            "incarnation": self.incarnation,
            "members": tuple(record_to_plain(record) for record in self.members),
            "registers": self.registers,
            "shard_id": self.shard_id,
            "lease_ms": self.lease_ms,
            "address": self.address,
            "former": tuple(record_to_plain(record) for record in self.former),
        }

    @classmethod
    def from_plain(cls, state: Mapping[str, Plain]) -> SavedState:
        """The inverse of `to_plain`.

        Raises:
            MessageError: the state is invalid. The text gives the reason.
        """
        member_id = state.get("member_id")
        cluster_id = state.get("cluster_id")
        incarnation = state.get("incarnation")
        members = state.get("members", ())
        registers = state.get("registers")
        shard_id = state.get("shard_id", "")
        lease_ms = state.get("lease_ms", 0)

        if not isinstance(member_id, str) or not isinstance(cluster_id, str):
            raise MessageError("it names no member or no cluster")
        if not isinstance(incarnation, int) or not isinstance(members, tuple):
            raise MessageError("it has no incarnation or no members")
        if not isinstance(registers, Mapping) or not isinstance(shard_id, str):
            raise MessageError("it has no registers or no shard")
        if not isinstance(lease_ms, int):
            raise MessageError("it does not say how long our leases were")

        match state.get("address"):
            case None:
                address = None
            case (str() as host, int() as port):
                address = host, port
            case _:
                raise MessageError("its address is no host and port")

        records, former = _records(members), _records(state.get("former", ()))
        return cls(
            False, member_id, cluster_id, incarnation, records, registers, shard_id, lease_ms, address, former
        )


def _records(items: Plain) -> tuple[MemberRecord, ...]:
    if not isinstance(items, tuple):
        raise MessageError("its members are no list")
    try:
        return tuple(record_from_plain(item) for item in items)
    except PeerError as error:
        raise MessageError(str(error)) from error
