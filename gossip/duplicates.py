"""Decides what happens when two processes have the same member id, because a directory was copied.

The process that is already running keeps the identity, and the other one stops. A moved directory is not a
duplicate: its member may return at any address.

A process that starts looks for a duplicate before it announces itself (start_checks.py). That check cannot
see a process that is frozen or cut off on another machine. So running members also watch the claims about
themselves:

    an alive claim about us names another address      we answer LEAP incarnations above it
    the same process answers above our leap            it is alive: the younger process stops

Our previous run may also have left claims with other addresses, but it cannot answer. Every version answers a
foreign claim by raising its incarnation, so the other process may run any version.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from gossip.messages import Address, Alive, MemberRecord, Meta

LEAP: Final = 1 << 16
"""Larger than any unsaved rise of an incarnation, and far smaller than the leap of a removal."""
PROCESSES_MAX: Final = 16


def addresses_to_ask(
    me: str, address: Address, saved_address: Address | None, listings: Iterable[MemberRecord]
) -> list[Address]:
    """The addresses at which a process with our id may be running.

    Args:
        address: the address that we will announce.
        saved_address: the address of the last process that wrote the state file.
        listings: the records from other members' lists.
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
    """Distinguishes a second live process from our previous run, by the alive claims made with our id."""

    def __init__(self) -> None:
        self._leaps: dict[tuple[int, Address], int] = {}

    def is_alive(self, claim: Alive) -> bool:
        """Whether the claim answers one of our leaps, which proves that its process is running."""
        leap = self._leaps.get((claim.meta.started_ms, claim.meta.bus_address))
        return leap is not None and claim.incarnation >= leap

    def leap(self, claim: Alive, ours: Meta) -> int:
        """The incarnation above which we answer a foreign claim."""
        process = claim.meta.started_ms, claim.meta.bus_address
        is_another_process = process[0] != ours.started_ms and process[1] != ours.bus_address
        if not is_another_process or process in self._leaps:
            return claim.incarnation

        if len(self._leaps) >= PROCESSES_MAX:
            del self._leaps[next(iter(self._leaps))]
        self._leaps[process] = claim.incarnation + LEAP
        return self._leaps[process]
