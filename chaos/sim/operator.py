"""The workload with deletions, and what an operator does beside it: flushes, backups and bare slot changes.

All of it reports to the ledger (checkers/ledger.py). Each client has keys of its own, which share their slots
with those of the other clients.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.checkers.linearizable import PENDING, Operation
from chaos.sim.backups import SimulatedBackup
from chaos.sim.checkers import Violation
from chaos.sim.clients import Address, Client, own_key
from chaos.sim.histories import Key
from chaos.sim.streams import End
from client.resp import encode_command
from gossip.topology import SLOTS_REGISTER
from node.engine.data.hidden_databases import ARRIVED
from node.slot_databases import used_databases
from node.slots.slot_register import transfer

if TYPE_CHECKING:
    from chaos.sim.cluster import Cluster
    from chaos.sim.process import Process
    from chaos.sim.scenario import Options

SLOTS: Final = 6
READS: Final = 0.35
DELETIONS: Final = 0.2
COLD_SHARE: Final = 0.5  # of the keys are rarely written, so that nothing hides what a fault did to them
COLD_WRITES: Final = 0.05
FLUSH_MS: Final = 1_500
QUIET_MS: Final = 1_600  # by then every client has its reply, or has given up
VOTE_MS: Final = 6_000  # by then a proposal is decided, or has failed
POLL_MS: Final = 100
AIMED_SHARE: Final = 0.5  # of the operations wait for a slot's handover, which takes only milliseconds
AIM_MS: Final = 1_000  # for at most this long
AIM_STEP_MS: Final = (1, 12)
CLOSED_MS: Final = 1_000  # a slot counts as open until it has had no marks for this long


class LedgerClient(Client):
    """A client that writes, deletes and reads its own keys.

    Attributes:
        unread: once set, the keys that it has yet to read. It writes nothing any more.
    """

    def __init__(self, cluster: Cluster, number: int, operator: Operator, options: Options) -> None:
        likes = cluster.keys[:: max(1, len(cluster.keys) // SLOTS)]
        keys = tuple(Key(own_key(like, number).name, like.slot, like.shard, "register") for like in likes)
        super().__init__(cluster, number, keys, options)
        self.keys, self._operator = keys, operator
        self.unread: list[Key] | None = None
        self._cold = {key for key in keys if self._rng.random() < COLD_SHARE}
        self._written: set[Key] = set()

    def _begin(self) -> None:
        if self._over:
            return
        rng = self._rng
        key = self._key = rng.choice(self.unread or self.keys)
        is_avoided = key.slot in self._operator.avoided
        if is_avoided and not (key.slot in self._operator.split_since and rng.random() < DELETIONS):
            self._rest(self._rest_ms)
            return
        chance, value = rng.random(), None
        spared = key in self._cold and key in self._written and rng.random() > COLD_WRITES
        if not is_avoided and (chance < READS or spared or self.unread is not None):
            kind, self._request = "read", encode_command(b"GET", key.name)
        elif is_avoided or chance < READS + DELETIONS:
            kind, self._request = "delete", encode_command(b"DEL", key.name)
        else:
            self._writes += 1
            value_bytes = max(self._value_bytes, self._cluster.value_bytes_min)
            value = (b"%d.%d" % (self._number, self._writes)).ljust(value_bytes, b".")
            kind, self._request = "write", encode_command(b"SET", key.name, value)
        self._operation = Operation(kind, value, 0, PENDING)
        self._first_asked_ms = self._events.now_ms
        self._try(self._owners.get(key.slot) or self._anybody())

    def _again(self) -> None:
        """Starts another operation, so that one slot that is not served does not stop this client."""
        if self._sent_on is None and (self._key.slot in self._operator.avoided or self._rng.random() < 0.2):
            self._operation = None
            self._rest(self._rest_ms)
        else:
            super()._again()

    def _note_unknown(self, operation: Operation) -> None:
        self._cluster.ledger.wrote(self._key.name, operation.value, operation.began)

    def _note_answer(self, operation: Operation, address: Address, _end: End) -> None:
        key, ledger = self._key, self._cluster.ledger
        self._owners[key.slot] = address
        if operation.kind != "read":
            self._written.add(key)
            since = self._operator.split_since.get(key.slot, PENDING)
            holds = key.slot not in self._operator.avoided or operation.began > since
            ledger.wrote(key.name, operation.value, operation.began, operation.ended if holds else PENDING)
        elif key.slot not in self._operator.avoided:
            ledger.read(key.name, operation.value, operation.began, operation.ended, self._asked_life)
            if self.unread and key in self.unread:
                self.unread.remove(key)


class Operator:
    """The clients and the operator of one run.

    Attributes:
        avoided: slots whose keys are not where clients are sent, until `--cluster fix` brings them there.
        split_since: the moment from which clients delete keys in such a slot. As in Redis, the fix may bring
            those keys back, but nothing else may.
    """

    def __init__(self, cluster: Cluster, options: Options) -> None:
        self._cluster, self._events, self._rng = cluster, cluster.events, cluster.rng("operator")
        self.avoided: dict[int, int] = {}  # with the earliest time at which each may be used again
        self.split_since: dict[int, int] = {}
        self.clients = [LedgerClient(cluster, number, self, options) for number in range(options.clients)]
        self.keys = [key for client in self.clients for key in client.keys]
        self._open_until_ms: dict[int, int] = {}  # slots that move key by key
        self._imported: set[tuple[int, str]] = set()  # slot and shard of each such move
        self._taken_from: dict[int, str] = {}
        self._aim = cluster.rng("aim") if "migrate" in options.kinds else None
        self._poll()

    # -- operations

    def schedule(
        self, operation: Callable[[Operator], None], after: Callable[[int, Callable[[], None]], None]
    ) -> None:
        """Runs an operation now, or at a random moment of the next handover of slots.

        Args:
            after: calls a function after so many ms, unless the faults have ended by then.
        """
        aim = self._aim
        if aim is None or aim.random() >= AIMED_SHARE:
            operation(self)
            return
        ends_ms = self._events.now_ms + AIM_MS

        def look() -> None:
            leaders = [each for each in self._cluster.processes() if each.leadership is not None]
            step_ms = aim.randint(*AIM_STEP_MS)
            if any(used_databases(each.node.engine.keyspace, ARRIVED) for each in leaders):
                after(step_ms, partial(operation, self))
            elif self._events.now_ms < ends_ms:
                after(step_ms, look)

        look()

    def flush(self) -> None:
        """Sends FLUSHALL or FLUSHDB to all primaries at one instant."""
        cluster = self._cluster
        leaders = [each for each in cluster.processes() if each.leadership is not None]
        if not cluster.all_lead():
            return
        command, began = self._rng.choice((b"FLUSHALL", b"FLUSHDB")), cluster.moment()
        self._events.trace(f"{command.decode()} at moment {began}")
        replies: list[bytes] = []
        ended = PENDING

        def on_reply(reply: bytes) -> None:
            nonlocal ended
            replies.append(reply)
            if replies == [b"+OK\r\n"] * len(leaders):
                ended = cluster.moment()

        def record() -> None:
            for key in self.keys:
                cluster.ledger.wrote(key.name, None, began, ended)

        for process in leaders:
            here, there = cluster.connect_at_once(process)
            here.on_message = on_reply
            there.on_message(encode_command(command))
            self._events.at(self._events.now_ms + FLUSH_MS, here.close)
        self._events.at(self._events.now_ms + FLUSH_MS, record)

    def back_up(self) -> None:
        SimulatedBackup(self._cluster, self.keys, self.avoided, self._rng).begin()

    def take_slot(self) -> None:
        """CLUSTER SETSLOT NODE on another primary, without moving the keys first."""
        slot = self._rng.choice(self.keys).slot
        if not self.is_divided(slot):
            self.avoid(slot, QUIET_MS)
            self._events.at(self._events.now_ms + QUIET_MS, partial(self._take_slot, slot))

    def _take_slot(self, slot: int) -> None:
        cluster = self._cluster
        source = cluster.newest_topology().slot_owner(slot)
        leaders = [each for each in cluster.processes() if each.leadership is not None]
        others = [each for each in leaders if each.topology.ranges_of(each.node.cluster.election.shard.id)]
        others = [each for each in others if each.node.cluster.election.shard.id != source]
        moves = any(each.node.cluster.migrations.gives(slot) for each in leaders)
        if others and not moves and slot not in self._open_until_ms and cluster.all_lead():
            taker = self._rng.choice(others)
            self._events.trace(f"{taker.life} takes slot {slot} from {source} without its keys")
            self._taken_from[slot] = source
            self.split(slot, VOTE_MS)
            taker.ask(SLOTS_REGISTER, transfer(slot, source, taker.node.cluster.election.shard.id))

    # -- slots that two shards have keys of

    def is_divided(self, slot: int) -> bool:
        return slot in self.avoided or slot in self._open_until_ms

    def avoid(self, slot: int, more_ms: int = 0) -> None:
        """Keeps the clients away from a slot until it has no marks."""
        self._end_deletions(slot)
        self.avoided[slot] = max(self.avoided.get(slot, 0), self._events.now_ms + more_ms + CLOSED_MS)

    def split(self, slot: int, more_ms: int = 0) -> None:
        """The owner of an avoided slot lacks some of its keys from now on, and sends no client to them."""
        self.avoid(slot, more_ms)
        self.split_since[slot] = self._cluster.moment()

    def _end_deletions(self, slot: int) -> None:
        if (since := self.split_since.pop(slot, None)) is not None:
            moment = self._cluster.moment()
            for key in self.keys:
                if key.slot == slot:
                    self._cluster.ledger.doubt(key.name, since, moment)

    def opens(self, slot: int, target: str) -> None:
        """A slot begins to move key by key."""
        self._end_deletions(slot)
        self._open_until_ms[slot] = self._events.now_ms + CLOSED_MS
        self._imported.add((slot, target))

    def _poll(self) -> None:
        now_ms, marked, all_lead = self._events.now_ms, self._marked(), self._cluster.all_lead()
        for slots in (self.avoided, self._open_until_ms):
            for slot, until_ms in list(slots.items()):
                if slot in marked or not all_lead:
                    slots[slot] = max(until_ms, now_ms + CLOSED_MS)
                elif now_ms >= until_ms:
                    del slots[slot]
                    self._end_deletions(slot)
                    self._imported.add((slot, self._taken_from.pop(slot, "")))  # it was marked as IMPORTING
        self._events.at(now_ms + POLL_MS, self._poll)

    def _marked(self) -> set[int]:
        """The slots with a mark, or with keys at a primary that has not heard yet that they were taken."""
        topology, marked = self._cluster.newest_topology(), set[int]()
        for role in (each.node.cluster for each in self._cluster.processes() if each.leadership):
            marked |= {*role.routes.importing, *role.routes.migrating}
            lost = (slot for slot in self._taken_from if topology.slot_owner(slot) != role.election.shard.id)
            marked |= {slot for slot in lost if role.engine.keyspace.slot_size(0, slot)}
        return marked

    def admits_loss(self, process: Process, shard: str) -> None:
        """A primary begins its term, and its failover log says that writes may be lost."""
        cluster, keyspace = self._cluster, process.node.engine.keyspace
        topology, moment = cluster.newest_topology(), cluster.moment()
        views = [view for each in cluster.processes() for view in each.topology.shards.values()]
        handed_over = {slot for view in views for slot in view.given_slots()}
        for key in self.keys:
            held = {keyspace.get(number, key.name) for number in range(keyspace.database_count)} - {None}
            owns = topology.slot_owner(key.slot) == shard
            shared = key.slot in self._open_until_ms or key.slot in handed_over
            if shared or (held and not owns and (key.slot, shard) in self._imported):
                cluster.ledger.excuse(key.name, moment)
            elif owns or self._taken_from.get(key.slot) == shard:
                for value in (keyspace.get(0, key.name), *held):
                    cluster.ledger.wrote(key.name, value, moment)

    # -- after healing

    def check_served(self, limit_ms: int) -> None:
        """Raises Violation unless all slots are closed and every key can be read within the limit."""
        cluster, ends_ms = self._cluster, self._events.now_ms + limit_ms
        while self._marked() and self._events.now_ms < ends_ms:
            self._events.run_until(self._events.now_ms + POLL_MS)
        for client in self.clients:
            client.unread = list(client.keys)
        while unread := [key for client in self.clients for key in client.unread or ()]:
            if self._events.now_ms >= ends_ms:
                if any(map(cluster.waits_for_operator, cluster.newest_topology().shards)):
                    return
                if marked := self._marked():
                    raise Violation(f"served: slot {min(marked)} is still open {limit_ms} ms after healing")
                raise Violation(f"served: slot {unread[0].slot} is not served {limit_ms} ms after healing")
            self._events.run_until(self._events.now_ms + POLL_MS)
