"""Looks for a reason not to start, before we bind the bus. Part of the trio shell.

One is a running member whose release is too far from ours (releases.py). The other is a running process with
our member id:

1. Fetch the member list from other members, to find the address at which they list our id.
2. Fetch the member list from that address. Its first record identifies the process there.
3. If the address is silent, ask the kernel whether a frozen process on this machine holds it. Otherwise a
   member that lists us as alive probes the address for us, because we alone may be cut off from it.

None of these requests changes the cluster's state, and members of every version answer them. The bus is
not bound yet, so members that start together refuse each other's connections at once instead of waiting.
duplicates.py has the rules.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import trio

from gossip import kernel
from gossip.duplicates import addresses_to_ask
from gossip.errors import PeerError
from gossip.member_core import MemberCore
from gossip.messages import ID_BYTES, Ack, Address, Codec, Fetch, MemberRecord, ProbeFor
from gossip.pacing import SMALL_CLUSTER
from gossip.releases import are_too_far_apart, conflict_with
from gossip.tcp_exchanges import read_half
from gossip.transport import FrameReader, connect, family_of, resolve, send_frame

MEMBERS_ASKED: Final = 5
NEIGHBOURS_ASKED: Final = 3
SEEDS_ASKED: Final = 3
PROBES: Final = 3

_log = logging.getLogger("grapevine.gossip")


class StartChecks:
    """The checks of one process start. Call `ask_members` first.

    Args:
        core: our core, which must not be started yet.
        codec: the codec of our cluster.
    """

    def __init__(self, core: MemberCore, codec: Codec) -> None:
        self._core = core
        self._codec = codec
        self._config = core.config
        self._helper: Address | None = None  # the first member that has answered
        self._listings: Sequence[MemberRecord] = ()  # its member list

    async def find_release_conflict(self) -> str:
        """Why we cannot run beside one of the running members; empty if we can."""
        ours = self._core.meta.software
        conflicts: list[str] = []

        async def ask(address: Address) -> None:
            """Its listing may be from before a full stop, so the member itself must confirm it."""
            records = await self._fetch(address, self._config.connect_timeout_ms)
            if records and (conflict := conflict_with(ours, records[0].meta)):
                conflicts.append(conflict)

        async with trio.open_nursery() as nursery:
            for record in self._listings:
                if record.member != self._core.id and are_too_far_apart(ours, record.meta.software):
                    nursery.start_soon(ask, record.meta.bus_address)

        return min(conflicts, default="")

    async def find_duplicate(self, address: Address, saved_address: Address | None) -> Address | None:
        """The bus address of a running process with our id, or None if none answers.

        Args:
            address: the address that we will announce.
            saved_address: the address of the last process that wrote the state file.
        """
        me = self._core.id
        helper = self._helper
        ours = [record for record in self._listings if record.member == me]
        alive_at = {record.meta.bus_address for record in ours if record.status == "alive"}

        for other in addresses_to_ask(me, address, saved_address, ours):
            records = await self._fetch(other, self._config.connect_timeout_ms)

            # Our kernel says that a process holds the address, so it gets longer to answer.
            if not records and other != address and kernel.is_held(other):
                records = await self._fetch(other, self._config.frame_timeout_ms)
                if records is None:  # frozen, and it may wake up
                    return other

            # If it is silent but listed as alive, we alone may be unable to reach it. So the helper probes.
            is_listed_alive = other != address and other in alive_at
            if records:
                if records[0].member == me:
                    return other
            elif helper and is_listed_alive and await self._probe(other, helper):
                return other

        return None

    async def ask_members(self, seeds: Sequence[Address]) -> None:
        """Keeps the member list of the first that answers. `seeds`: the members to join."""
        detector = self._core.detector
        members = sorted(detector.members.all_present(), key=lambda each: each.id not in detector.voters)
        if len(members) > SMALL_CLUSTER:  # if all members start, the voters must be free for the elections
            members = detector.neighbours()[:NEIGHBOURS_ASKED]
        asked = [*(each.meta.bus_address for each in members[:MEMBERS_ASKED]), *seeds[:SEEDS_ASKED]]

        async def ask(address: Address) -> None:
            if records := await self._fetch(address, self._config.connect_timeout_ms):
                self._helper = records[0].meta.bus_address
                self._listings = records
                nursery.cancel_scope.cancel()

        async def ask_each_address(name: str, bus_port: int) -> None:
            try:
                with trio.move_on_after(self._config.connect_timeout_ms / 1000):
                    for host in await resolve(name):
                        nursery.start_soon(ask, (host, bus_port))
            except OSError as error:
                _log.debug("the seed %s has no address: %r", name, error)

        async with trio.open_nursery() as nursery:
            for address in dict.fromkeys(asked):
                nursery.start_soon(ask_each_address, *address)

    async def _fetch(self, address: Address, timeout_ms: int) -> tuple[MemberRecord, ...] | None:
        """The member list of the process at `address`, itself first.

        It is empty if no member of our cluster is there, and None if the address is silent.
        """
        request = self._codec.encode(self._core.detector.envelope(Fetch(())), frame=True)
        frame_bytes_max = self._config.frame_bytes_max

        try:
            with trio.move_on_after(timeout_ms / 1000):
                async with await connect(address) as stream:
                    await send_frame(stream, request)
                    reader = FrameReader(stream, frame_bytes_max)
                    _sender, (records, _registers) = await read_half(reader, self._codec, frame_bytes_max)
                    return records
        except (OSError, PeerError, trio.BrokenResourceError) as error:
            _log.debug("no member of our cluster answers at %s:%d: %r", *address, error)
            return ()
        return None

    async def _probe(self, address: Address, helper: Address) -> bool:
        """Whether a process with our id answers a ping that `helper` sends to `address`."""
        envelope = self._core.detector.envelope(ProbeFor(1, self._core.id, *address))
        # Use a random sender id, or the helper would take this as a sign of life of the other process.
        request = self._codec.encode(replace(envelope, sender=secrets.token_hex(ID_BYTES)))
        size_max = self._config.datagram_bytes_max

        try:
            with trio.socket.socket(family_of(helper[0]), trio.socket.SOCK_DGRAM) as datagrams:
                await datagrams.connect(helper)
                for _ in range(PROBES):
                    await datagrams.send(request)
                    with trio.move_on_after(self._config.probe_timeout_ms / 1000):
                        while True:
                            answer = self._codec.decode(await datagrams.recv(size_max), size_max)
                            if isinstance(answer.message, Ack):
                                return True
        except (OSError, ValueError, PeerError) as error:
            _log.debug("%s:%d does not probe for us: %r", *helper, error)
        return False
