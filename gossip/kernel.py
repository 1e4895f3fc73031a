"""Asks the local kernel whether a member's process has ended. Part of the trio shell.

The network cannot prove that a process has ended. A firewall can refuse connections to a live process, and so
can a dead proxy. But members on one machine share a kernel, which knows without sending a packet.

While a member's bus is bound, the member also holds an abstract Unix socket named after the bus address.
Nothing is ever written to it, and the kernel frees the name when the process ends. Members in the same
network namespace look the name up, with no firewall, proxy or route in between. Other members never see the
name, so its absence proves something only if we have seen it before. Between machines, and between containers
with separate networks, only leases decide.

    when we exchange datagrams with an address   look up its name periodically; if held, mark it as seen
    has the process at that address ended?       held: no    seen, and now free: yes    never seen: unknown

After a process has ended, its address may be reused by a process behind a proxy or a translated port. So if
datagrams still come from the address after LAST_WORDS_MS, its state becomes unknown again.

Rejected: open connections, which would need one for each pair of members. Also rejected: process ids, which
mean something else in another container and do not identify their owner.
"""

import atexit
import errno
import socket
import time
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import Final

from gossip.messages import Address

LOOKUP_PAUSE_MS: Final = 250
"""The least time between two routine lookups of one address. Each costs a system call."""
LAST_WORDS_MS: Final = 250
"""The last datagrams of an ended process are read within this time, unless we are paused."""
ADDRESSES_MAX: Final = 8_192


def _name(address: Address) -> bytes:
    return f"\0grapevine-bus/{address[0]}:{address[1]}".encode()


def reserve(address: Address) -> socket.socket | None:
    """Binds the name for a bus that we have just bound. Close it together with the bus.

    Returns None if abstract Unix sockets are unavailable, as in some sandboxes. Other members must then wait
    for our lease to expire before they replace us.

    Raises:
        OSError: EADDRINUSE if another process holds the name.
    """
    try:
        held = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    except OSError:
        return None

    try:
        held.bind(_name(address))
    except OSError as error:
        held.close()
        if error.errno == errno.EADDRINUSE:
            raise
        return None
    return held


@cache
def _asker() -> socket.socket:
    """One socket for all lookups: to open and close one costs several times as much as to connect it."""
    asker = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    atexit.register(asker.close)
    return asker


def is_held(address: Address) -> bool | None:
    """Whether a local process holds that bus address; None if the kernel cannot tell."""
    try:
        _asker().connect(_name(address))
    except ConnectionRefusedError:
        return False
    except OSError:
        return None
    return True


@dataclass(slots=True)
class _Sight:
    lookup_ms: int
    seen: bool = False
    left_ms: int | None = None
    """When it was first found missing after it had been seen."""


class Neighbours:
    """The members seen on this machine. The list is bounded and drops the least recently used.

    Args:
        now_ms: a monotonic clock.
        lookup: `is_held`, or a replacement for tests.
    """

    def __init__(self, now_ms: Callable[[], int], lookup: Callable[[Address], bool | None] = is_held) -> None:
        self._now_ms = now_ms
        self._lookup = lookup
        self._sights: OrderedDict[Address, _Sight] = OrderedDict()

    def __len__(self) -> int:
        return len(self._sights)

    def spoke(self, address: Address) -> None:
        """Notes that a datagram came from `address`."""
        sight = self._met(address)
        if sight.left_ms is not None and self._now_ms() - sight.left_ms > LAST_WORDS_MS:
            sight.seen, sight.left_ms = False, None  # another process uses the address now

    def spoken_to(self, address: Address) -> None:
        """Notes that we send a datagram to `address`."""
        sight = self._sights.get(address)
        if sight is None or not sight.seen or sight.left_ms is not None:
            self._met(address)

    def is_gone(self, address: Address) -> bool | None:
        """Whether the process that held this bus address has ended; None if that cannot be proven."""
        sight = self._met(address, now=True)
        if sight.left_ms is not None:
            return True
        return False if sight.seen else None

    def _met(self, address: Address, *, now: bool = False) -> _Sight:
        """Looks the address up, if that is due or `now` is set. Returns what we know of it."""
        now_ms = self._now_ms()
        sight = self._sights.get(address)
        if sight is None:
            if len(self._sights) >= ADDRESSES_MAX:
                self._sights.popitem(last=False)
            sight = self._sights[address] = _Sight(now_ms)
        elif not now and now_ms - sight.lookup_ms < LOOKUP_PAUSE_MS:
            return sight
        else:
            self._sights.move_to_end(address)

        sight.lookup_ms = now_ms
        held = self._lookup(address)
        if held:
            sight.seen, sight.left_ms = True, None
        elif held is False and sight.seen and sight.left_ms is None:
            sight.left_ms = now_ms
        return sight


NEIGHBOURS: Final = Neighbours(lambda: time.monotonic_ns() // 1_000_000)
"""Shared by all members in this process, because the kernel gives them the same answers."""
