"""Decides what happens when two processes have the same member id, because a directory was copied.

The process that runs already keeps the identity, and the other one stops. A directory that was moved is no
duplicate: its member may come back at any address.

A process that starts looks for a duplicate before it announces itself (duplicate_check.py). That check cannot
see a process that is frozen or cut off on another machine. So running members also watch the claims about
themselves:

    an alive claim about us names another address      we answer LEAP incarnations above it
    the same process answers above our leap            it is alive: the younger process stops

A previous life of ours leaves claims with other addresses too, but it cannot answer. Every version answers a
foreign claim by raising its incarnation, so the other process may run any version.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from gossip.messages import Address, Alive, MemberRecord, Meta

LEAP: Final = 1 << 16
"""More than a process raises its incarnation without saving it, and far less than the leap of a removal."""
PROCESSES_MAX: Final = 16


def addresses_to_ask(
    me: str, address: Address, saved_address: Address | None, listings: Iterable[MemberRecord]
) -> list[Address]:
    """Where a process with our id may run.

    Args:
        address: the one that we shall announce. saved_address: that of the state file's last process.
        listings: what other members list.
    """
    found = [] if saved_address in (None, address) else [saved_address]
    for record in listings:
        # A copy on another machine may announce the same address as the original.
        if record.member == me and (record.meta.bus_address != address or record.status == "alive"):
            found.append(record.meta.bus_address)
    return [each for each in dict.fromkeys(found) if each is not None]


def is_younger(ours: Meta, theirs: Meta) -> bool:
    """Whether our process has to stop. Both processes reach the same result."""
    return (ours.started_ms, ours.bus_address) > (theirs.started_ms, theirs.bus_address)


class DuplicateWatch:
    """Tells a second living process from a previous life, by the foreign alive claims about this member."""

    def __init__(self) -> None:
        self._leaps: dict[tuple[int, Address], int] = {}

    def is_alive(self, claim: Alive) -> bool:
        """Whether the claim answers a leap of ours."""
        leap = self._leaps.get((claim.meta.started_ms, claim.meta.bus_address))
        return leap is not None and claim.incarnation >= leap

    def leap(self, claim: Alive, ours: Meta) -> int:
        """The incarnation above which we answer a foreign claim."""
        process = claim.meta.started_ms, claim.meta.bus_address
        if process[0] == ours.started_ms or process[1] == ours.bus_address or process in self._leaps:
            return claim.incarnation
        if len(self._leaps) >= PROCESSES_MAX:
            del self._leaps[next(iter(self._leaps))]
        self._leaps[process] = claim.incarnation + LEAP
        return self._leaps[process]
