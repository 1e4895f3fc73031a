"""Decides whether a jump of the machine's clock corrects an error, or is one.

The expiry clock works every jump off slowly (node/engine/memory/smoothed_clock.pyx), so that a wrong jump
deletes no keys. If the jump is a correction, that would keep a wrong time for days. So the node looks for
evidence, and then takes the machine's time at once. docs/operate/clocks.md has the rules.
"""

from __future__ import annotations

import logging
import ssl
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.login import Login, acting_as
from client.tls import using_tls
from client.topology import Address, BadView, parse_info
from node.engine.data.survey import expiring_hashes
from node.engine.reports.info_sections import clock_offset_ms, ms_since
from node.engine.reports.kept import checked, keep_until_changed, live
from node.engine.sockets.pump import Pump, boottime_ms

JUMP_MS: Final = 1_000  # the expiry clock follows smaller steps by itself
BOOT_MS: Final = 15 * 60_000  # after the start of the process; time synchronization takes less
HOPELESS_MS: Final = 24 * 3_600_000  # working this off would take 16 days
STEADY_MS: Final = 3_600_000  # a member is a witness again this long after its own jump
WITNESSES_MAX: Final = 7
ASK_MS: Final = 1_000
RETRY_S: Final = 0.25
RETRY_S_MAX: Final = 2.0

log = logging.getLogger("grapevine.node")


@dataclass(frozen=True, slots=True)
class Jump:
    """What a node knows about a jump. Each clock is given by how far it is ahead of the machine's, in ms.

    Attributes:
        offset_ms: the node's own expiry clock. It is positive after a jump backward.
        at_boot: the process is younger than BOOT_MS.
        has_ttls: a key or a hash field has a time to live.
        others_ms: the expiry clock of the node's primary; failing that, those of the steady members.
    """

    offset_ms: int
    at_boot: bool
    has_ttls: bool
    others_ms: Sequence[int] = ()


def reason_to_follow(jump: Jump) -> str:
    """Why the node takes the machine's time at once; '' if it goes on working the jump off."""
    if jump.others_ms:
        agreeing = sum(abs(each) < abs(each - jump.offset_ms) for each in jump.others_ms)
        return "other nodes have that time" if 2 * agreeing > len(jump.others_ms) else ""
    if not jump.has_ttls:
        return "no key has a TTL"
    if jump.at_boot and not -HOPELESS_MS < jump.offset_ms < 0:  # a step backward deletes no key
        return "the process has started with a wrong time"
    return ""


class ClockJumps:
    """Watches the expiry clock of a node. Start `run` as a task, and call `tick` on each beat.

    Args:
        primary: returns the address of the node's primary, if it has one, and the TLS for that address.
        members: returns the addresses of the cluster's other live nodes.
        login: returns this node's login at those.
    """

    def __init__(
        self,
        pump: Pump,
        primary: Callable[[], tuple[Address, ssl.SSLContext | None] | None],
        members: Callable[[], Sequence[Address]],
        login: Callable[[], Login],
    ) -> None:
        self._pump, self._primary, self._members, self._login = pump, primary, members, login
        self._started_ms = self._steady_from_ms = boottime_ms()
        self._jumped = trio.Event()

    def tick(self) -> None:
        if not self._jumped.is_set() and self._offset_ms():
            self._jumped.set()

    def info_fields(self) -> list[tuple[str, object]]:
        """For the server section of INFO."""
        keep_until_changed(self)
        offset_ms = checked(clock_offset_ms, self._pump.engine, JUMP_MS)
        steady_ms = 0 if offset_ms else live(ms_since, self._steady_from_ms)
        return [("grapevine_clock_offset_ms", offset_ms), ("grapevine_clock_steady_ms", steady_ms)]

    async def run(self) -> None:
        """Handles each jump, until cancelled."""
        while True:
            await self._jumped.wait()
            await self._settle()
            self._jumped = trio.Event()

    async def _settle(self) -> None:
        """Returns when the expiry clock is the machine's again."""
        jumped_ms, pause_s = boottime_ms(), RETRY_S
        while offset_ms := self._offset_ms():
            # A node that has started since the jump knows only the new time. Its word must not delete keys.
            others_ms = await self._ask_others(boottime_ms() - jumped_ms if offset_ms < 0 else 0)
            self._steady_from_ms = boottime_ms() + STEADY_MS
            at_boot = boottime_ms() - self._started_ms < BOOT_MS
            if not (offset_ms := self._offset_ms()):
                return
            jumped = f"the clock has jumped by {-offset_ms / 1000:+.0f} s"
            if reason := reason_to_follow(Jump(offset_ms, at_boot, self._has_ttls(), others_ms)):
                self._pump.follow_wall_clock()
                log.warning("%s: keys expire by the new time, because %s", jumped, reason)
                return
            if pause_s == RETRY_S:
                log.warning("%s: expiry follows slowly, to keep the TTLs (docs/operate/clocks.md)", jumped)
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, RETRY_S_MAX)

    def _offset_ms(self) -> int:
        """How far the expiry clock is ahead of the machine's; 0 if it follows that."""
        return clock_offset_ms(self._pump.engine, JUMP_MS)

    def _has_ttls(self) -> bool:
        keyspace = self._pump.engine.keyspace
        return self._pump.engine.loading or any(
            keyspace.expiring(number) or expiring_hashes(keyspace, number)
            for number in range(keyspace.shown_count)
        )

    async def _ask_others(self, steady_ms_min: int) -> list[int]:
        """For `Jump.others_ms`. A member counts if its clock has been steady for longer than this."""
        found: list[int] = []

        async def ask(address: Address, *, if_steady: bool) -> None:
            try:
                info = parse_info(await call(address, "INFO", "server", timeout_ms=ASK_MS), address)
            except (NoAnswer, BadView) as error:
                log.debug("cannot compare the clock with %s: %s", address, error)
                return
            steady = info.get("grapevine_clock_steady_ms", "")  # a Redis primary does not report its jumps
            is_steady = steady.isdecimal() and int(steady) > steady_ms_min
            wall_us, offset = info.get("server_time_usec", ""), info.get("grapevine_clock_offset_ms", "0")
            if (is_steady or not if_steady) and wall_us.isdecimal() and offset.removeprefix("-").isdecimal():
                found.append(int(wall_us) // 1000 + int(offset) - time.time_ns() // 1_000_000)

        with acting_as(self._login()):
            if (primary := self._primary()) is not None:  # its clock has made this node's deadlines
                address, tls = primary
                with using_tls(tls):
                    await ask(address, if_steady=False)
            if not found:
                async with trio.open_nursery() as nursery:
                    for address in self._members()[:WITNESSES_MAX]:
                        nursery.start_soon(partial(ask, address, if_steady=True))
        return found
