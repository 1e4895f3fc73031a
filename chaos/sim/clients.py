"""Simulated clients. Each sends one request at a time, follows MOVED, retries and records the results.

A client reaches every node whatever is cut between nodes: that is the worst case, since it can then see both
sides of a partition. What it got back decides what is known of an operation:

    a value or OK                              it happened, between call and reply
    an error that refuses (MOVED, CLUSTERDOWN) it did not; the client tries again, after ASK with ASKING
    UNKNOWN, no reply in time, a broken link   unknown: it may happen at any time from the call on, or never

Where a scenario says so, each client also has keys of its own, which it writes with a time to live.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING, Final

from chaos.checkers.linearizable import PENDING, Operation
from chaos.sim.checkers import Violation
from chaos.sim.histories import Key, Leadership
from chaos.sim.streams import End
from client.resp import encode_command
from client.topology import split_address

if TYPE_CHECKING:
    from chaos.sim.cluster import Cluster
    from chaos.sim.scenario import Options

Address = tuple[str, int]

REST_MS: Final = (10, 80)
STEADY_REST_MS: Final = (40, 60)
OWN_KEYS: Final = 3
OWN_SHARE: Final = 0.5
"""The share of a client's operations that use its own keys, if it has any."""
REFUSALS: Final = (
    b"-ASK",
    b"-MOVED",
    b"-CLUSTERDOWN",
    b"-LOADING",
    b"-MASTERDOWN",
    b"-TRYAGAIN",
    b"-NOREPLICAS",
    b"-MISCONF",
    b"-OOM",
    b"-READONLY",
)


class Client:
    """One simulated client. It runs from `start` to `stop`.

    Args:
        number: identifies the client.
        options: its workload, and the delays and errors that it tolerates.
    """

    read_share = 0.5

    def __init__(self, cluster: Cluster, number: int, keys: tuple[Key, ...], options: Options) -> None:
        self._cluster, self._keys, self._rest_ms = cluster, keys, options.rest_ms
        self._lasts_ms, self._patience_ms = options.lasts_ms, options.patience_ms
        # Replicas of a group without cluster mode answer GET, and refuse what could write.
        self._read = b"GETEX" if "replication-group=yes" in options.settings else b"GET"
        self._own = tuple(own_key(key, number) for key in keys[:OWN_KEYS]) if options.lasts_ms[1] else ()
        self._moved_only, self._wait_ms_max = options.moved_only, options.wait_ms_max
        self._began_ms = self._duration_ms = self._first_asked_ms = 0
        self._events = cluster.events
        self._rng: Random = cluster.events.rng(f"client {number}")
        self._number = number
        self._value_bytes = options.value_bytes
        self._ends: dict[Address, End] = {}
        self._owners: dict[int, Address] = {}
        self._attempt = 0
        self._writes = 0
        self._over = False
        self._operation: Operation | None = None
        self._key = keys[0]
        self._asked: End | None = None
        self._sent_on: Address | None = None  # the target of an ASK redirect
        self._asked_life = ""
        self._request = b""

    def start(self) -> None:
        self._rest(self._rest_ms)

    def stop(self) -> None:
        """Starts no further operations."""
        self._over = True

    def _rest(self, span_ms: tuple[int, int]) -> None:
        self._events.at(self._events.now_ms + self._rng.randint(*span_ms), self._begin)

    def _begin(self) -> None:
        if self._over:
            return
        rng = self._rng
        own = bool(self._own) and rng.random() < OWN_SHARE
        self._key = key = rng.choice(self._own if own else self._keys)
        if rng.random() < self.read_share:
            self._request, kind, value = encode_command(self._read, key.name), "read", None
        elif key.kind == "register":
            self._writes += 1
            value_bytes = max(self._value_bytes, self._cluster.value_bytes_min)
            value = (b"%d.%d" % (self._number, self._writes)).ljust(value_bytes, b".")
            self._request, kind = encode_command(b"SET", key.name, value), "write"
        elif key.kind == "lapsing":
            self._writes += 1
            value, kind = b"%d.%d" % (self._number, self._writes), "write"
            self._duration_ms = rng.randint(*self._lasts_ms)
            self._request = encode_command(b"SET", key.name, value, b"PX", b"%d" % self._duration_ms)
        else:
            self._request, kind, value = encode_command(b"INCR", key.name), "increment", None
        self._operation = Operation(kind, value, 0, PENDING)
        self._first_asked_ms = self._events.now_ms
        self._try(self._owners.get(key.slot) or self._anybody())

    def _anybody(self) -> Address:
        return self._rng.choice(self._cluster.client_addresses())

    def _try(self, address: Address) -> None:
        self._attempt += 1
        attempt = self._attempt
        self._events.at(
            self._events.now_ms + self._rng.randint(*self._patience_ms),
            lambda: self._out_of_time(attempt, address),
        )
        end = self._ends.get(address)
        if end is not None and end.open:
            self._ask(end, address)
            return

        def connected(end: End | None) -> None:
            if attempt != self._attempt:
                if end is not None:
                    end.close()
                return
            if end is None:
                self._refused(address)
                return
            self._ends[address] = end
            end.gone = lambda _reset: self._broken(address, end)
            end.on_message = lambda reply: self._answered(address, end, reply)
            self._ask(end, address)

        self._cluster.dial(None, address, connected)

    def _ask(self, end: End, address: Address) -> None:
        """Sends the request, after ASKING if an ASK redirect led here."""
        sent_on, self._sent_on = self._sent_on, None
        if sent_on != address:
            self._ask_now(end, address)
            return

        def go_on(_ok: bytes) -> None:
            end.on_message = lambda reply: self._answered(address, end, reply)
            self._ask_now(end, address)

        end.note, end.on_message = None, go_on
        end.send(encode_command(b"ASKING"))

    def _ask_now(self, end: End, address: Address) -> None:
        assert self._operation is not None
        self._asked, self._asked_life = end, self._cluster.life_at(address)
        self._operation.began = self._cluster.moment()
        self._operation.asked = True
        self._began_ms = self._events.now_ms
        end.note = self._key
        end.send(self._request)

    def _refused(self, address: Address) -> None:
        self._attempt += 1
        self._sent_on = None
        self._owners = {slot: owner for slot, owner in self._owners.items() if owner != address}
        self._again()

    def _again(self) -> None:
        """Retries an operation that was certainly not applied, possibly at another node."""
        assert self._operation is not None
        self._operation.asked = False
        if self._over:
            return
        attempt = self._attempt

        def retry() -> None:
            if attempt == self._attempt:
                self._try(self._sent_on or self._owners.get(self._key.slot) or self._anybody())

        # No pause: MOVED has just named the node.
        pause_ms = 0 if self._moved_only else self._rng.randint(*REST_MS)
        self._events.at(self._events.now_ms + pause_ms, retry)

    def _out_of_time(self, attempt: int, address: Address) -> None:
        if attempt != self._attempt:
            return
        self._drop(address)
        self._unknown()

    def _broken(self, address: Address, end: End) -> None:
        if self._ends.get(address) is end:
            del self._ends[address]
            if self._operation is not None and self._operation.asked and self._asked is end:
                self._unknown()

    def _drop(self, address: Address) -> None:
        end = self._ends.pop(address, None)
        if end is not None:
            end.close()

    def _unknown(self) -> None:
        """Records an operation whose outcome is unknown."""
        if self._moved_only:
            raise Violation(f"calm: nobody told client {self._number} what became of {self._request!r}")
        self._attempt += 1
        self._owners.pop(self._key.slot, None)
        operation, self._operation = self._operation, None
        assert operation is not None
        if operation.asked and operation.kind != "read":
            self._note_unknown(operation)
        self._rest(self._rest_ms)

    def _note_unknown(self, operation: Operation) -> None:
        if self._key.kind == "lapsing":
            self._cluster.lapses.unknown(self._key.name)
        else:
            self._cluster.histories.add(self._key, operation, None, self._asked_life)

    def _answered(self, address: Address, end: End, reply: bytes) -> None:
        operation = self._operation
        if operation is None or not operation.asked or self._asked is not end:
            raise Violation(f"replies: client {self._number} got {reply[:80]!r} without asking")
        self._attempt += 1
        if reply.startswith(b"-"):
            self._refusal(reply)
            return
        self._operation = None
        waited_ms = self._events.now_ms - self._first_asked_ms
        if waited_ms > self._wait_ms_max:
            raise Violation(f"calm: client {self._number} waited {waited_ms} ms for {self._request!r}")
        operation.ended = self._cluster.moment()
        if operation.kind in ("read", "increment"):
            operation.value = _value(reply)
        elif reply not in ((b":0\r\n", b":1\r\n") if operation.kind == "delete" else (b"+OK\r\n",)):
            raise Violation(f"replies: {self._request!r} was answered with {reply[:80]!r}")
        self._note_answer(operation, address, end)
        self._rest(self._rest_ms)

    def _note_answer(self, operation: Operation, address: Address, end: End) -> None:
        leadership = end.note
        assert isinstance(leadership, Leadership)
        self._owners[self._key.slot] = address
        if self._key.kind == "lapsing":
            self._note_lapse(operation, leadership)
        else:
            self._cluster.histories.add(self._key, operation, leadership, self._asked_life)

    def _note_lapse(self, operation: Operation, leadership: Leadership) -> None:
        lapses, name, now_ms = self._cluster.lapses, self._key.name, self._events.now_ms
        if operation.kind == "read":
            lapses.read(name, operation.value, self._began_ms, now_ms, leadership)
        else:
            assert operation.value is not None
            lapses.wrote(name, operation.value, self._began_ms, now_ms, self._duration_ms, leadership)

    def _refusal(self, reply: bytes) -> None:
        if reply.startswith(b"-UNKNOWN"):
            self._cluster.unknown_replies.append(reply)
            self._unknown()
            return
        if not reply.startswith(REFUSALS):
            raise Violation(f"replies: {self._request!r} was answered with {reply[:120]!r}")
        # The client of a group finds the primary by trying.
        if self._moved_only and not reply.startswith((b"-MOVED", b"-READONLY")):
            raise Violation(f"calm: {self._request!r} was answered with {reply[:120]!r}")
        self._owners.pop(self._key.slot, None)
        words = reply.split()
        if words[0] in (b"-MOVED", b"-ASK"):
            host, port = split_address(words[2].decode())
            if words[0] == b"-MOVED":
                self._owners[self._key.slot] = (host, int(port))
            else:
                self._sent_on = (host, int(port))
        self._again()


class SteadyWriter(Client):
    """Only writes, to one key, and tries the nodes in turn. So a gap in its shard's writes is not chance."""

    read_share = 0.0

    def __init__(self, cluster: Cluster, number: int, key: Key, options: Options) -> None:
        super().__init__(cluster, number, (key,), replace(options, rest_ms=STEADY_REST_MS, lasts_ms=(0, 0)))
        self._turn = 0

    def _anybody(self) -> Address:
        """A wait at a paused replica would look like a gap, while the primary serves."""
        addresses = self._cluster.client_addresses(with_paused=False) or self._cluster.client_addresses()
        self._turn += 1
        return addresses[self._turn % len(addresses)]


def own_key(like: Key, number: int) -> Key:
    """A key in the same slot that only client `number` uses."""
    return Key(b"{%b}.%d" % (like.name, number), like.slot, like.shard, "lapsing")


def _value(reply: bytes) -> bytes | None:
    """The value of a bulk string, null or integer reply."""
    if reply == b"$-1\r\n":
        return None
    if reply.startswith(b"$"):
        return reply.split(b"\r\n", 2)[1]
    if reply.startswith(b":"):
        return reply[1:-2]
    raise Violation(f"replies: not a value: {reply[:80]!r}")
