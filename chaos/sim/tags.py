"""Simulated tag invalidation: requests between members, and clients that invalidate their own writes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from chaos.checkers.linearizable import PENDING, Operation
from chaos.sim.clients import Address, Client, own_key
from chaos.sim.streams import End
from client.resp import ErrorReply, Reply, encode_command
from node.cluster.tags import ANSWER_MS

if TYPE_CHECKING:
    from chaos.sim.cluster import Cluster
    from chaos.sim.histories import Key
    from chaos.sim.scenario import Options
    from chaos.sim.tasks import SimulatedJobs
    from gossip.topology import MemberView

KEYS: Final = 3
READS: Final = 0.7
WRITES: Final = 0.2


class SimulatedPeers:
    """Implements node.cluster.tags.Peers, with a new connection for each request."""

    def __init__(self, jobs: SimulatedJobs) -> None:
        self._jobs = jobs

    async def ask(self, member: MemberView, words: Sequence[bytes | int]) -> Reply:
        answer: Reply = None

        async def ask() -> None:
            nonlocal answer
            line = await self._jobs.dial(member.host, member.port)
            request = encode_command(*(b"%d" % each if isinstance(each, int) else each for each in words))
            answer = _reply(await line.ask(request, b"\r\n"))
            await line.close()

        try:
            await self._jobs.within(ANSWER_MS, ask())
        except OSError:
            return None
        return answer

    def keep(self, members: Iterable[MemberView]) -> None:
        """Does nothing: no connections are kept."""

    def close(self) -> None:
        """Does nothing: no connections are kept."""


def _reply(said: bytes) -> Reply:
    """Parses an integer, bulk string or error reply."""
    head, _, rest = said.partition(b"\r\n")
    if head.startswith(b":"):
        return int(head[1:])
    return rest[:-2] if head.startswith(b"$") else ErrorReply(head[1:].decode())


class TagClient(Client):
    """A client that writes, reads and invalidates keys with a tag of its own."""

    def __init__(self, cluster: Cluster, number: int, keys: tuple[Key, ...], options: Options) -> None:
        super().__init__(cluster, number, keys, options)
        chosen = self._rng.sample(keys, KEYS)  # usually on several shards
        self._tagged = tuple(own_key(each, number) for each in chosen)
        self._tag = b"of client %d" % number
        self._keys_stay = options.tagged_stay
        # Invalidations that overlap during a slot move may remove valid keys (docs/use/tags.md).
        self._takes_turns = options.tagged_stay

    def _begin(self) -> None:
        if self._over:
            return
        self._key = self._rng.choice(self._tagged)
        chance = self._rng.random()
        kind, value = "read", None
        self._request = encode_command(b"GET", self._key.name)
        running = self._cluster.invalidations.running
        if chance > READS + WRITES and not (self._takes_turns and running):
            running.add(self._tag)
            kind = "invalidate"
            self._request = encode_command(b"INVALIDATE", b"GONE", self._tag)
        elif chance > READS:
            self._writes += 1
            kind, value = "write", b"%d.%d" % (self._number, self._writes)
            self._request = encode_command(b"SET", self._key.name, value, b"TAGS", b"1", self._tag)
        self._operation = Operation(kind, value, 0, PENDING)
        self._first_asked_ms = self._events.now_ms
        self._try(self._owners.get(self._key.slot) or self._anybody())

    def _ask_now(self, end: End, address: Address) -> None:
        super()._ask_now(end, address)
        if self._operation is not None and self._operation.kind == "invalidate":
            end.note = None  # any member may answer this, not only the key's primary

    def _note_unknown(self, operation: Operation) -> None:
        """An invalidation with an unknown outcome may remove our keys at any later time."""
        self._keys_stay &= operation.kind != "invalidate"
        self._cluster.invalidations.running.discard(self._tag)

    def _note_answer(self, operation: Operation, address: Address, _end: End) -> None:
        reported, leaderships = self._cluster.invalidations, self._cluster.leaderships()
        if operation.kind == "invalidate":
            reported.invalidated(self._tag, leaderships)
            return
        self._owners[self._key.slot] = address
        if operation.kind == "read":
            reported.read(self._key.name, operation.value, leaderships)
            if operation.value is None and self._keys_stay:
                reported.missing(self._tag, self._key.name)
        else:
            assert operation.value is not None
            reported.wrote(self._tag, self._key.name, operation.value)
