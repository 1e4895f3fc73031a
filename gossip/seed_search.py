"""Finds a member's cluster through its `join` list, for as long as it runs. Part of the trio shell.

    the member                             each address of each seed
    was removed                            is left alone
    is forming, or has heard of nobody     gets a meeting, at which one side may switch clusters
    misses a member                        gets a state exchange, which only our own cluster answers

Names are resolved in every round, because their addresses change.
"""

from __future__ import annotations

import logging
from random import Random
from typing import TYPE_CHECKING, Final

import trio

from gossip.errors import PeerError
from gossip.former_members import LOST
from gossip.members import MemberStatus
from gossip.messages import Address
from gossip.pacing import SMALL_CLUSTER, pause_ms
from gossip.tcp_exchanges import MeetRefused, TcpExchanges
from gossip.transport import family_of, resolve

if TYPE_CHECKING:
    from gossip.service import Service

START_PAUSES: Final = 3  # see pacing.py
PAUSE_MS_MIN: Final = 125
PAUSE_MS_MAX: Final = 2_000
NEEDS_KEY: Final = (  # a member tells a sender without its key nothing
    ". Give this member the masteruser and masterauth of that cluster. If it has a gossip-key-file, also name"
    " a copy with --set gossip-key-file=FILE: grapevine up and setup keep it as DIR/tls/gossip.keys"
)

_log = logging.getLogger("grapevine.gossip")


class SeedSearch:
    """The search of one run of `service`."""

    def __init__(self, service: Service, conversations: TcpExchanges, rng: Random) -> None:
        self._service = service
        self._core = service.core
        self._conversations = conversations
        self._rng = rng
        self._pause_ms = PAUSE_MS_MIN
        self._reported: set[Address] = set()

    async def run(self) -> None:
        """Runs until cancelled. Returns at once without seeds."""
        service, members = self._service, self._core.detector.members
        # Members that we know will answer first. That spares the seed an exchange with all that start.
        await trio.sleep(START_PAUSES * pause_ms(len(members)) / 1000)

        while service.seeds:
            if self._core.company:
                service.join_error = None

            if self._is_joining():
                await self._meet_all()
                await self._pause(self._pause_ms)
                self._pause_ms = min(PAUSE_MS_MAX, 2 * self._pause_ms)
            elif any(each.status is MemberStatus.DEAD for each in members.all_gone()):
                await self._exchange_with_all()
                await self._pause(PAUSE_MS_MAX * max(1, len(members) // SMALL_CLUSTER))
            elif members.former.with_status(LOST):  # perhaps for good, so this must cost little
                await self._exchange_with_all()
                await self._pause(self._core.detector.exchange_pause_ms())
            else:
                await service.wait_changed(service.topology.version)

    def _is_joining(self) -> bool:
        """A refusal ends the meetings, because it needs an operator."""
        service = self._service
        is_unheard = not self._core.company and service.join_error is None
        return bool(service.seeds) and (is_unheard or service.forming())

    async def _pause(self, longest_ms: int) -> None:
        await trio.sleep(longest_ms / 1000 * self._rng.uniform(0.5, 1))

    async def _meet_all(self) -> None:
        """Members that start together find different seeds first, so a forming cluster meets all of them."""
        refusal = None
        for seed in self._service.seeds:
            for address in await self._strangers_at(seed):
                if not self._is_joining():
                    return
                try:
                    await self._conversations.meet(address, automatic=True)
                except MeetRefused as error:
                    refusal = seed, str(error)
                    self._report(seed, error)
                except (OSError, trio.TooSlowError, PeerError) as error:
                    self._report(seed, error)

        # A refusal is final only if no other seed has led us to a cluster.
        if refusal is not None and not self._core.company and not self._service.forming():
            seed, self._service.join_error = refusal
            _log.error("cannot join through %s, bus port %d: %s", *seed, self._service.join_error)

    async def _exchange_with_all(self) -> None:
        for seed in self._service.seeds:
            for address in await self._strangers_at(seed):
                self._conversations.exchange_soon(address)

    async def _strangers_at(self, seed: Address) -> list[Address]:
        """The seed's addresses, without ours and those at which we know a running member."""
        name, bus_port = seed
        try:
            hosts = await resolve(name, like=self._core.meta.host)
        except OSError as error:
            self._report(seed, error)
            return []

        self._service.seed_hosts[name] = list(hosts)
        is_several_machines = len(hosts) > len(set(map(family_of, hosts)))  # one has an address per family
        if is_several_machines:
            self._service.has_several_seeds = True

        known = {self._core.meta.bus_address}
        if self._core.company:  # until then, only our state file says who runs
            members = self._core.detector.members
            known.update(each.meta.bus_address for each in members if each.status is MemberStatus.ALIVE)

        if all((host, bus_port) in known for host in hosts if family_of(host) is family_of(hosts[0])):
            return []  # the other family leads to the same machines
        return [(host, bus_port) for host in hosts if (host, bus_port) not in known]

    def _report(self, seed: Address, error: Exception) -> None:
        """Warns once for each seed, and only when it has had time to start."""
        level = logging.DEBUG
        if self._pause_ms == PAUSE_MS_MAX and seed not in self._reported:
            self._reported.add(seed)
            level = logging.WARNING
        advice = NEEDS_KEY if isinstance(error, PeerError) and error.reason != "cluster" else ""
        _log.log(level, "cannot join through %s, bus port %d yet: %r%s", *seed, error, advice)
