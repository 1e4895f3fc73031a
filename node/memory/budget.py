"""Decides which memory to free when a process nears its limit. A core without I/O.

    0                                                                   mark       brink    limit
    | process | keys, indexes | clients | replication | snapshots | free |  reserve    |        |

Any account may use free memory. When none is left, the process takes these steps in order until some is:

    1. return free pages to the system
    2. compact
    3. close the largest clients, down to their share
    4. abandon snapshots and drop lagging replicas, down to their shares; both can start again
    5. lower the ceiling of the keys: evict, or refuse writes

Queries need no step: their limit shrinks with the free memory, and a query above it fails.

No check runs during a request. So a snapshot's buffer and a replica's open transaction ask as they grow, and
are given up at the brink. A large transaction asks before it begins.

The shares let a full node serve clients and feed replicas: an account below its share may grow at the cost of
keys. The reserve absorbs the growth between two checks. At the brink, writes are refused, CLIENT NO-EVICT is
ignored, and a full sync that is being loaded is abandoned. A crowd's new clients are refused just before it.

The nodes of a local cluster see the same free memory of their container, so each takes only its part of it,
and makes up for its part of a shortage. Each also leaves free memory in proportion to its data. So a large
node evicts while a small one still grows, and what one shard does not need serves the others. Switches divide
their buffers like that ("dynamic thresholds").

Rejected: fixed shares as limits. An almost empty node could then not take a value of a tenth of its memory.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from enum import Enum
from typing import Final, NamedTuple

PARTS: Final = 16  # the reserve and each share are 1 / PARTS of the limit
SHARE_BYTES_MIN: Final = 4 << 20
SHARE_BYTES_MAX: Final = 256 << 20
NEAR_BYTES: Final = 1 << 20  # with less free memory than this, returning pages and compacting pay off
TOLERATED_WASTE_PARTS: Final = 128  # of the data; less new waste is not worth a compaction
LEFT_FREE_PARTS_MAX: Final = 6  # a node leaves 1 / PARTS of its data free for each node of its container
SLACK_BYTES_MAX: Final = 16 << 20  # a first save or a restart makes the members up to 15 MB larger
SLACK_PARTS: Final = 4  # of its data at most, or a small shard could not make a large one give way
REGAINED_PARTS: Final = 4  # of what a cache evicts anyway, while its keys lie in the slack
CONNECTION_BYTES: Final = 16 << 10  # a client that blocks: three sockets, at the router and at its node
STEP_BYTES_MIN: Final = 256 << 10
STEP_BYTES_MAX: Final = 64 << 20


class Usage(NamedTuple):
    """The accounts of a process, in bytes. They add up to what counts against its limit.

    Attributes:
        keys: keys, values and their tables.
        indexes: search indexes.
        old_copy: a replica's previous data, kept until its full sync is complete.
        fragmentation: held by the allocator and unused, or about to be freed.
        clients: buffers, transactions and subscriptions; values on their way in or out.
        replication: the backlog, and the buffers of replicas.
        snapshots: the old values that running snapshots keep.
        scripts: Lua, with the texts of scripts and functions.
        queries: the matches and results of running searches, VSIM and JSON commands.
        namespaces: their prefixes, and the key sets and ghosts of those that evict.
        forecast: the sample of keys for INFO hitratio.
        process: the rest of the resident memory: interpreter, code, tiering's buffers, malloc's free pages.
        outside: what other processes and the kernel hold in the same cgroup, or else on the machine.
    """

    keys: int = 0
    indexes: int = 0
    old_copy: int = 0
    fragmentation: int = 0
    clients: int = 0
    replication: int = 0
    snapshots: int = 0
    scripts: int = 0
    queries: int = 0
    namespaces: int = 0
    forecast: int = 0
    process: int = 0
    outside: int = 0

    @property
    def total(self) -> int:
        return (
            self.data
            + self.waste
            + self.clients
            + self.replication
            + self.snapshots
            + self.scripts
            + self.queries
            + self.namespaces
            + self.forecast
            + self.outside
        )

    @property
    def data(self) -> int:
        """What maxmemory limits."""
        return self.keys + self.indexes + self.old_copy

    @property
    def waste(self) -> int:
        """The accounts that the first two steps can shrink."""
        return self.fragmentation + self.process


class Step(Enum):
    """A way to free memory, in the order in which they are tried. The value names its counter in INFO."""

    RETURN_PAGES = "page_returns"
    COMPACT = "compactions"
    CLOSE_CLIENTS = "client_evictions"
    ABANDON_SNAPSHOTS = "snapshots_abandoned"
    DROP_REPLICAS = "backlog_cuts"
    CLOSE_PROTECTED_CLIENTS = "protected_client_evictions"
    ABANDON_LOAD = "syncs_abandoned"


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits of the accounts until the next check, in bytes.

    Attributes:
        data: the ceiling for keys and indexes.
        heap_room: how much the heap may grow before writes are refused, even if keys could be evicted.
        request: the messages of one turn, and a reply that need not ask (`Budget.may_reply`).
        window: the backlog, and one snapshot's old values. A power of two, so that it seldom changes.
        scripts: all of Lua.
        queries: all running queries.
        second_copy: whether a full sync has room beside the old data. In a shared container it must leave
            as much free, or the primary would reach its ceiling before the replica does.
        growth_step: check again when the process has grown by this much.
    """

    data: int
    heap_room: int
    request: int
    window: int
    scripts: int
    queries: int
    second_copy: bool
    growth_step: int


class Budget:
    """One process's budget.

    Args:
        limit_bytes: more than 0.
        has_maxmemory: without maxmemory, keys are never evicted. So they must leave the shares of clients and
            replication free.
        backlog_bytes: repl-backlog-size; the share of replication is at least that.
        node_count: the nodes that have this limit in common; at least 1.
        guest_room_bytes: kept free for the commands that run in the container (guests.py).

    Attributes:
        local_replica_count: this node's replicas among those nodes. Each stores every write again.
        guest_bytes: the part of `Usage.outside` that such commands hold now.
        data_bytes_min: the lowest ceiling, so that a neighbour in the cgroup cannot take everything.
        slack_bytes: the part of the free memory that new keys do not take.
    """

    def __init__(
        self,
        limit_bytes: int,
        *,
        has_maxmemory: bool,
        backlog_bytes: int = 0,
        node_count: int = 1,
        guest_room_bytes: int = 0,
    ) -> None:
        self.node_count = node_count
        self.local_replica_count = 0
        self.limit_bytes = limit_bytes
        self.share_bytes = min(max(limit_bytes // PARTS, SHARE_BYTES_MIN), SHARE_BYTES_MAX)
        self.replication_share_bytes = max(self.share_bytes, backlog_bytes + NEAR_BYTES)
        self.data_bytes_min = self.share_bytes // node_count
        self._mark_bytes = limit_bytes - self.share_bytes
        self._brink_bytes = limit_bytes - self.share_bytes // 4
        self._has_maxmemory = has_maxmemory
        self._tidy_waste_bytes = 0  # the lowest waste since the last finished compaction
        self._data_bytes = limit_bytes  # the last ceiling
        self._evicted_bytes = 0
        self._blameless_count = 0  # the connections when the reserve was last untouched

        # Guests may use half of the reserve, and the shares that keys leave free.
        lent_bytes = self.share_bytes // 2 + (0 if has_maxmemory else 2 * self.share_bytes)
        self.guest_bytes = 0
        self.guest_room_bytes = guest_room_bytes
        self._kept_for_guests_bytes = max(0, guest_room_bytes - lent_bytes)

        # A command also makes the members grow. New keys leave room for that, and no key is evicted for it.
        self.slack_bytes = 0
        if has_maxmemory and guest_room_bytes:
            self.slack_bytes = min(self.share_bytes * 3 // 4, SLACK_BYTES_MAX)

    @property
    def hosted_bytes(self) -> int:
        """What guests use of their room. They can seem larger, because a node that starts looks like one."""
        return min(self.guest_bytes, self.guest_room_bytes)

    def free_bytes(self, usage: Usage) -> int:
        """Free memory below the mark; negative when memory must be freed."""
        if self._has_maxmemory:
            promised = self._left_for_siblings_bytes(usage)
        else:
            promised = max(0, self.share_bytes - usage.clients)
            promised += max(0, self.share_bytes - usage.replication - usage.snapshots)
        promised += self._kept_for_guests_bytes - self.hosted_bytes
        return self._mark_bytes - usage.total - promised

    def _left_for_siblings_bytes(self, usage: Usage) -> int:
        """What a cache leaves free, so that a smaller node of its container can still grow."""
        if self.node_count == 1:
            return 0
        return usage.data * min(self.node_count, LEFT_FREE_PARTS_MAX) // PARTS

    def is_near_mark(self, total_bytes: int) -> bool:
        return total_bytes > self._mark_bytes - self.share_bytes // 4

    def at_brink(self, usage: Usage) -> bool:
        return usage.total >= self._brink_bytes

    def next_step(
        self, usage: Usage, taken: Collection[Step], *, loading: bool = False
    ) -> tuple[Step, int] | None:
        """The next step and the bytes that it should free, or None.

        Args:
            usage: measured after the last step.
            taken: the steps that this check has taken already.
            loading: a full sync is being loaded.
        """
        lack = -self.free_bytes(usage)
        untidy = self._is_untidy(usage) and lack > -NEAR_BYTES
        over_share = self._excess_bytes(usage.clients, lack)
        harmful = {
            Step.CLOSE_CLIENTS: over_share,
            Step.ABANDON_SNAPSHOTS: self._excess_bytes(usage.snapshots, lack),
            Step.DROP_REPLICAS: min(lack, usage.replication - self.replication_share_bytes),
            Step.CLOSE_PROTECTED_CLIENTS: self.at_brink(usage) and over_share,
            Step.ABANDON_LOAD: self.at_brink(usage) and loading and usage.data > self.share_bytes and lack,
        }
        # A compaction walks all keys, and a full cache always makes a little waste. The reserve holds that.
        tolerated = min(usage.data // TOLERATED_WASTE_PARTS, self.share_bytes // 4)
        pays = max(usage.waste - self._tidy_waste_bytes, lack) > tolerated or max(harmful.values()) > 0
        wanted = {
            Step.RETURN_PAGES: untidy and lack + NEAR_BYTES,
            Step.COMPACT: untidy and pays and lack + NEAR_BYTES,
            **harmful,
        }
        return next(((step, size) for step, size in wanted.items() if size > 0 and step not in taken), None)

    def _excess_bytes(self, buffer_bytes: int, lack_bytes: int) -> int:
        """The bytes that an account of buffers has to free.

        A buffer is copied when it grows, and one PUBLISH makes all subscribers' buffers grow at once. So such
        an account must leave as much memory free as it uses beyond its share.
        """
        borrowed = buffer_bytes - self.share_bytes
        return min(max(lack_bytes, (lack_bytes + borrowed) // 2), borrowed)

    def tidied(self, usage: Usage) -> None:
        """Call it when page returns and compaction have finished. The remaining waste cannot be freed."""
        self._tidy_waste_bytes = usage.waste

    def evicted(self, size_bytes: int) -> None:
        """Call it after evictions. A cache that replaces its keys then regains its slack step by step.

        Keys get into the slack while a replica lags, because the memory for their copies still looks free.
        """
        self._evicted_bytes += size_bytes
        if self._evicted_bytes >= NEAR_BYTES:
            self._data_bytes -= min(self._evicted_bytes // REGAINED_PARTS, NEAR_BYTES)
            self._evicted_bytes = 0

    def limits(self, usage: Usage, *, is_copying: bool = False) -> Limits:
        """The limits after the steps of one check.

        Args:
            is_copying: the keys come from a file or a primary. They are not new, so they may take the slack.
        """
        free, share = self.free_bytes(usage), self.share_bytes
        room = max(0, self._mark_bytes - usage.total)
        # Keys may grow into memory that other accounts use beyond their shares, because those shrink first.
        borrowed = max(0, usage.clients - share) + max(0, usage.snapshots - share)
        borrowed += max(0, usage.replication - self.replication_share_bytes)
        borrowed += max(0, usage.queries - share // 4)
        data = usage.data + (free + borrowed) // self.node_count
        slack = 0 if is_copying else min(self.slack_bytes, usage.data // SLACK_PARTS)
        # What a command leaves of its room is for the work that it causes, such as the saves of a restart.
        # So is what the nodes leave each other, because the child for --rdb can take the rest of that room.
        unused = self.guest_room_bytes + self._left_for_siblings_bytes(usage) - self.guest_bytes
        spare = max(0, min(unused, self.guest_bytes, self.slack_bytes))
        kept = data + spare // self.node_count
        data = max(data - slack // self.node_count, min(kept, self._data_bytes, usage.data))
        if self._is_untidy(
            usage
        ):  # evicted keys count as waste until compaction; a lower ceiling would evict twice for one shortage
            data = max(data, min(self._data_bytes, usage.data))
        self._data_bytes = data = max(data, self.data_bytes_min)

        # A script that has begun may pass the ceiling, and each retry would pass it further.
        heap_room = self.heap_room_bytes(usage)
        if usage.data > data + share // 2:
            heap_room = min(heap_room, self._copy_room_bytes(usage))

        window = max(share, usage.replication + room)
        copy_room = room + usage.fragmentation + borrowed if self.node_count == 1 else free // self.node_count
        return Limits(
            data=data,
            heap_room=heap_room,
            request=max(share // 2, min(room, free // 2 + share)),
            window=1 << window.bit_length() - 1,
            scripts=self.script_bytes(usage),
            queries=self.query_bytes(usage),
            second_copy=usage.data <= copy_room,
            growth_step=min(max(room // 8 // self.node_count, share // 32, STEP_BYTES_MIN), STEP_BYTES_MAX),
        )

    def heap_room_bytes(self, usage: Usage) -> int:
        """How much the heap may grow before writes are refused."""
        room = (self._brink_bytes - usage.total) // (1 + self.local_replica_count)
        return max(room, self.data_bytes_min - usage.data - usage.fragmentation)

    def connections_max(self, usage: Usage, count: int, *, is_refusing: bool = False) -> int:
        """How many connections a process may have that has `count`.

        They may take half of the reserve, so a cache has the time to evict keys for them. If something else
        has taken that, a few more than before still get in.

        Args:
            is_refusing: it then waits for more room. After each connection that a node accepts, a router
                tries again for a while, so a crowd would wait minutes for its errors.
        """
        if usage.total <= self._mark_bytes:
            self._blameless_count = count

        few = self._blameless_count + self.share_bytes // 4 // CONNECTION_BYTES
        room = self.limit_bytes - self.share_bytes // 2 - usage.total
        has_room = room >= (self.share_bytes // 8 if is_refusing else CONNECTION_BYTES)
        return max(count + room // CONNECTION_BYTES, few) if has_room else few

    def script_bytes(self, usage: Usage) -> int:
        """The limit of all of Lua."""
        return max(self.share_bytes // 2, usage.scripts + max(0, self._mark_bytes - usage.total))

    def script_heap_room_bytes(self, usage: Usage, stored_bytes: int, held_bytes: int) -> int:
        """Like `heap_room_bytes`, for a script that has added so much.

        Args:
            held_bytes: the total without the replicas' future copies. They need their room only when the
                script has ended and its buffers are free.
        """
        if stored_bytes <= NEAR_BYTES or not self.local_replica_count:
            return self.heap_room_bytes(usage)
        return min(self._brink_bytes - held_bytes, self._copy_room_bytes(usage))

    def _copy_room_bytes(self, usage: Usage) -> int:
        """How much data may be added, so that a local replica can still load it all."""
        if not self.local_replica_count:
            return self.limit_bytes
        passing_bytes = usage.clients + usage.replication + usage.snapshots + usage.scripts
        lasting_bytes = usage.total - passing_bytes - usage.fragmentation
        return (self._mark_bytes - self.share_bytes // 2 - lasting_bytes) // (1 + self.local_replica_count)

    def after_script(self, usage: Usage, stored_bytes: int, given_bytes: int) -> Usage:
        """The usage once the local replicas have applied a script's writes.

        Args:
            stored_bytes: what it has added to the heap.
            given_bytes: the arguments of its next command, which the backlog will hold.
        """
        return usage._replace(outside=usage.outside + self.local_replica_count * stored_bytes + given_bytes)

    def crowds_script(self, usage: Usage) -> bool:
        """Whether a running script will soon need the memory of the old values that snapshots hold."""
        return self.is_near_mark(usage.total) and usage.snapshots > self.share_bytes // 4

    def keeps_stream(self, usage: Usage, stream_bytes: int) -> bool:
        """Whether a script's effects may still go to its readers. If not, they start anew and it can finish.

        Args:
            usage: from `after_script`.
            stream_bytes: what it has added to the stream. A local replica holds that until the script ends,
                and must give it up before the script needs the room.
        """
        copied_bytes = 2 * self.local_replica_count * stream_bytes
        return self.may_hold(usage.total, stream_bytes, copied_bytes + self.share_bytes // 4)

    def may_hold(self, total_bytes: int, held_bytes: int, coming_bytes: int) -> bool:
        """Whether a buffer that can be given up may stay. A small one is not what fills the memory.

        Args:
            total_bytes: all that counts against the limit now.
            held_bytes, coming_bytes: the buffer's size, and how much more it will need.
        """
        return held_bytes <= self.share_bytes // 4 or total_bytes + coming_bytes <= self._brink_bytes

    def may_reply(self, usage: Usage, total_bytes: int, *, is_owed: bool) -> bool:
        """Whether a reply above `Limits.request` may bring the total to this size.

        A read gets only what is free, so it costs other clients no key and no write.

        Args:
            usage: at the last check.
            is_owed: its command has written, or cannot be stopped.
        """
        return total_bytes <= (self._mark_bytes if is_owed else usage.total + self.free_bytes(usage))

    def may_take(self, total_bytes: int, size_bytes: int, *, is_owed: bool, has_nodes: bool) -> bool:
        """Whether one request, or a reply on its way through a router, may bring the total to this size.

        Beyond a share it must leave the shares that nodes keep free, or they would refuse others' writes.

        Args:
            size_bytes: all that it takes.
            is_owed: it is the reply to a write, or one for which a node has found room.
            has_nodes: this is a router, and the limit is also that of the nodes.
        """
        if size_bytes <= self.share_bytes // 2:
            return True
        if size_bytes <= self.share_bytes or is_owed:
            return total_bytes <= self.limit_bytes - self.share_bytes // 2

        kept_bytes = 2 * self.share_bytes if has_nodes or not self._has_maxmemory else 0
        return total_bytes <= self._mark_bytes - kept_bytes

    def may_store(self, total_bytes: int, size_bytes: int) -> bool:
        """Whether a transaction may write this much. A local replica holds it as it arrives, and as keys."""
        return self.may_hold(total_bytes, size_bytes, size_bytes * (1 + 2 * self.local_replica_count))

    def may_forward(self, total_bytes: int, held_bytes: int, encoded_bytes: int, *, has_nodes: bool) -> bool:
        """Whether a router may keep a transaction. Its text is there twice while it is sent.

        A queue above the share must leave as much memory free, or its client is closed (`_excess_bytes`).

        Args:
            has_nodes: the limit is also that of the nodes, one of which will have such a queue too.
        """
        left_free_bytes = held_bytes if held_bytes > self.share_bytes else 0
        coming_bytes = (
            2 * encoded_bytes + left_free_bytes + (held_bytes + left_free_bytes if has_nodes else 0)
        )
        return self.may_hold(total_bytes, held_bytes, coming_bytes)

    def resident_bytes_max(self, usage: Usage) -> int:
        """The resident size at which a long command that still grows is stopped: halfway into the reserve."""
        return max(self.limit_bytes - self.share_bytes // 2 - usage.outside, 1)

    def query_bytes(self, usage: Usage) -> int:
        """The limit of all queries. They leave as much free as they use, since a reply copies its result."""
        return max(self.share_bytes // 4, (usage.queries + self._mark_bytes - usage.total) // 2)

    def _is_untidy(self, usage: Usage) -> bool:
        self._tidy_waste_bytes = min(self._tidy_waste_bytes, usage.waste)
        return usage.waste > self._tidy_waste_bytes + NEAR_BYTES
