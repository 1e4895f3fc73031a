"""State that all sessions of a process share.

The engine reads no clock. Its driver (the pump, a test or the simulator) sets the time.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from cpython.bytearray cimport PyByteArray_AS_STRING
from libc.limits cimport INT_MAX
from libc.stdint cimport INT64_MAX, INT64_MIN, UINT64_MAX, int16_t, int64_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from node.engine.memory.checkpoints cimport progress, require_open
from node.engine.requests.acl cimport User
from node.engine.structures.database cimport Database
from node.engine.structures.effects cimport Effects
from node.engine.memory.entry cimport Entry, entry_type
from node.engine.data.evictor cimport Evictor
from node.engine.requests.gate cimport Gate
from node.engine.data.entries cimport GONE_EVICTED
from node.engine.structures.whole_databases cimport CLOSED_AS_WHOLE
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.requests.registry cimport Command, Registry, timing_class
from node.engine.memory.span cimport span_of
from node.engine.memory.table cimport table_find
from node.engine.requests.waiters cimport QueueNode, Queue, Wait, Waiters

import logging
from collections import Counter

from node.engine.data.compaction import Compactor
from node.engine.data.database_layout import DatabaseLayout
from node.engine.requests.reply import Failure

log = logging.getLogger("grapevine.engine")

cdef enum:
    HTTP_LOGGED_EVERY_MS = 60_000

# Each reason to pause clients has its own owner, so that the end of one never ends another.
PAUSE_OWNERS_BY_NAME = (
    "leadership",  # a member in a failover, or without a majority. PAUSED_BY_FAILOVER is its index
    "client",  # CLIENT PAUSE
    "failover",  # FAILOVER of a stand-alone node
    "slot move",  # the vote on slots that a member gives away
    "shutdown",  # the wait for a replica that has all writes
    "last save",  # the snapshot before the process ends
    "reload",  # DEBUG RELOAD
    "backup",  # the wait for the common instant of all shards
    "throttle",  # a replica catches up
)
assert len(PAUSE_OWNERS_BY_NAME) == PAUSE_OWNERS

cdef int THROTTLE_OWNER = PAUSE_OWNERS_BY_NAME.index("throttle")


# Whether there is a pause other than that of throttled writers.
cdef bint _stands_still(Engine engine) noexcept:
    cdef int owner
    for owner in range(PAUSE_OWNERS):
        if engine.pauses[owner].mode != PAUSE_NONE and owner != THROTTLE_OWNER:
            return True
    return False


# In import mode and during a pause, the data set must not change by itself: expired keys are hidden, and none is evicted.
cdef void _update_keeping(Engine engine) noexcept:
    engine.keyspace.keeps_expired = engine.import_mode or _stands_still(engine)
    engine.wraps_calls = engine.keyspace.keeps_expired or engine.profiling or engine.moves_blocks or engine.compresses_all


cdef class Engine:
    def __cinit__(self, *, bint cluster=False, int databases=16, int cluster_databases=1, bytes hash_key, int64_t clock_ms):
        cdef int slot
        if len(hash_key) != 16:
            raise ValueError("hash_key must be 16 bytes")
        if cluster:
            databases = cluster_databases
        if not 1 <= databases <= 16384:
            raise ValueError("databases must be 1..16384")
        self.cluster = cluster
        self.saving_slots = set()
        self.usable_databases = databases
        self.set_database_layout(DatabaseLayout(databases, frozenset(range(databases))))
        self.default_user = User(b"default", open=True)
        self.registry = Registry()
        self.effects = Effects()
        self.gate = Gate()
        self.keyspace = Keyspace(
            cluster=cluster, databases=databases, hidden=2 * databases if cluster else 0, hash_key=hash_key, clock_ms=clock_ms,
            effects=self.effects,
        )
        self.evictor = Evictor(self.keyspace)
        self.compactor = Compactor(self.keyspace)
        for slot in range(SLOT_COUNT):
            self.slot_owner[slot] = -1
            self.migrating_to[slot] = -1
        self.owners = []
        self.self_owner = -1
        self.is_primary = True
        self.serving = True
        self.not_serving_reason = b"The cluster is down"
        self.errors_by_code = {}
        self.event_counts = Counter()
        self.waiters = Waiters()
        self.watched = {}
        self.behind_halt = []
        self.limit_queues = []
        self.evictor.watched = self.watched
        self.evictor.on_evicted = self.touch_key
        from node.engine.requests.listeners import Listeners  # imported late to avoid a cycle

        self.observer = Listeners(self)
        self.push_limit_bytes = 32 * 1024 * 1024
        self.next_session_id = 1
        self.limits.bulk_len_max = 512 * 1024 * 1024
        self.limits.argc_max = INT_MAX
        self.limits.inline_max_bytes = 64 * 1024
        self.slow_us = -1
        self.together_max = TIMED_TOGETHER_MAX
        self.slow_ticks = UINT64_MAX
        self.large_bytes = self.measured_bytes = UINT64_MAX
        self.cycle_us = -1
        self.latency_tracking = True

    def __dealloc__(self):
        free(self.slot_usage)

    def bind_context(self, context):
        """Sets the running node, which Python handlers reach as session.engine.context."""
        self.context = context

    def add_command(self, spec):
        self.registry.add(spec)

    def set_clock_ms(self, int64_t now_ms, int64_t monotonic_ms=0):
        """Sets the current time.

        Args:
            now_ms: wall clock, Unix time in ms; used for expiry.
            monotonic_ms: a clock that never steps (CLOCK_BOOTTIME); used for leases and pauses.
        """
        self.keyspace.set_clock_ms(now_ms)
        self.monotonic_ms = monotonic_ms

    @property
    def now_ms(self):
        return self.keyspace.now_ms

    # ------------------------------------------------------------------------------------------- routing

    def set_database_layout(self, layout not None, frozenset changing not None=frozenset()):
        """Sets which databases are spread. Those in `changing` refuse writes, because they are about to change their kind."""
        cdef int number
        self.database_layout, self.changing_databases = layout, changing
        self.layout_count = layout.count
        self.closed_whole = changing | layout.spread if layout.isolated else changing
        for number in range(<int> sizeof(self.closed_spread)):
            self.closed_spread[number] = CLOSED_AS_WHOLE if layout.is_prefixed(number) else number in changing
        self.routes_changed = True  # for the clients that wait for keys

    def set_owners(self, list endpoints, list secure_endpoints=None):
        """Replaces the addresses that MOVED and ASK name, by owner index. At most 32,767.

        Args:
            secure_endpoints: the addresses for TLS clients; None: the same as `endpoints`.
        """
        require_open()
        if len(endpoints) > 32767:
            raise ValueError("too many owners")
        if secure_endpoints is None:
            secure_endpoints = endpoints
        self.owners = [
            (bytes(plain), bytes(secure)) for plain, secure in zip(endpoints, secure_endpoints, strict=True)
        ]
        self.routes_changed = True

    def set_slot_range(self, int first, int last, int owner):
        """Gives slots first..last to an owner index; -1 leaves them unassigned."""
        cdef int slot
        require_open()
        if not 0 <= first <= last < SLOT_COUNT:
            raise ValueError(f"slot range {first}-{last} is outside 0-{SLOT_COUNT - 1}")
        if not -1 <= owner < len(self.owners):
            raise ValueError(f"owner {owner} has no endpoint")
        for slot in range(first, last + 1):
            self.slot_owner[slot] = <int16_t> owner
        self.routes_changed = True

    def set_self_owner(self, int owner, bint primary):
        """Sets the owner index of this node's shard (-1: none), and whether this node is its primary."""
        require_open()
        self.self_owner = owner
        self.is_primary = primary
        self.routes_changed = True

    def set_serving(self, bint serving, bytes reason=b"The cluster is down"):
        require_open()
        self.serving = serving
        self.not_serving_reason = reason
        self.routes_changed = True

    def set_migrating(self, int slot, int owner):
        """Marks a slot as migrating to an owner index (CLUSTER SETSLOT MIGRATING); -1 ends the migration."""
        require_open()
        if not 0 <= slot < SLOT_COUNT or not -1 <= owner < len(self.owners):
            raise ValueError(f"slot {slot} or owner {owner} is out of range")
        if self.migrating_to[slot] <= LEAVING:
            self._end_hand_over()
        self.migrating_to[slot] = <int16_t> owner

    def set_leaving(self, int slot):
        """Refuses all commands for this slot until the next `set_migrating`.

        The slot may pass to another shard at any moment, and its keys here are then dropped.
        """
        require_open()
        if not 0 <= slot < SLOT_COUNT:
            raise ValueError(f"slot {slot} is out of range")
        self.migrating_to[slot] = LEAVING

    def set_importing(self, int slot, bint importing):
        require_open()
        if not 0 <= slot < SLOT_COUNT:
            raise ValueError(f"slot {slot} is out of range")
        self.importing[slot] = importing
        self.routes_changed = True

    def slot_state(self, int slot):
        """Returns (owner index, migrating-to index, importing) for a slot.

        The second item is -2 if the slot is leaving, and -3 or -4 if commands for it are held."""
        if not 0 <= slot < SLOT_COUNT:
            raise ValueError(f"slot {slot} is out of range")
        return self.slot_owner[slot], self.migrating_to[slot], bool(self.importing[slot])

    def own_slots(self):
        """The slots of this node's shard, in order."""
        cdef int slot
        return [slot for slot in range(SLOT_COUNT) if self.slot_owner[slot] == self.self_owner >= 0]

    def primary_endpoint(self, bint secure):
        """On a replica of a shard, its primary's "host:port" for plain or TLS clients; otherwise None."""
        if self.is_primary or not 0 <= self.self_owner < len(self.owners):
            return None
        return self.owners[self.self_owner][1 if secure else 0]

    def hold_slots(self, list ranges, bint everything, int64_t until_ms):
        """Holds commands for these slots until `release_slots`. The caller must then resume the waiting clients.

        Args:
            ranges: (first, last).
            everything: hold all commands, not only writes.
            until_ms: on the monotonic clock. After this time, commands get TRYAGAIN instead of waiting.
        """
        cdef int slot, first, last
        require_open()
        self.held_until_ms = until_ms
        for first, last in ranges:
            if not 0 <= first <= last < SLOT_COUNT:
                raise ValueError(f"slots {first}-{last} are out of range")
            for slot in range(first, last + 1):
                self.migrating_to[slot] = HOLDS_ALL if everything else HOLDS_WRITES

    def release_slots(self, list ranges):
        cdef int slot, first, last
        require_open()
        for first, last in ranges:
            for slot in range(max(first, 0), min(last + 1, SLOT_COUNT)):
                if self.migrating_to[slot] <= HOLDS_WRITES:
                    self.migrating_to[slot] = -1
        self._end_hand_over()

    def _end_hand_over(self):
        """Makes the clients that stayed blocked during the hand-over get a redirect or retry their keys."""
        self.routes_changed = True
        self.waiters.touch_all(-1)

    def measure_slots(self, bint wanted):
        """Starts per-slot statistics from zero, or stops them."""
        free(self.slot_usage)
        self.slot_usage = NULL
        if wanted:
            self.slot_usage = <SlotUsage *> calloc(SLOT_COUNT, sizeof(SlotUsage))
            if self.slot_usage == NULL:
                raise MemoryError("no memory to count what slots cost")
        self.measured_bytes = 0 if wanted else self.large_bytes
        self.set_slow_us(self.slow_us)

    def slot_costs(self, int slot):
        """Returns (processor time in us, bytes received, bytes sent) for a slot, or None if slot statistics are off."""
        cdef SlotUsage *usage
        if not 0 <= slot < SLOT_COUNT:
            raise ValueError(f"slot {slot} is out of range")
        if self.slot_usage == NULL:
            return None
        usage = &self.slot_usage[slot]
        return int(usage.ticks / self.ticks_per_us) if self.ticks_per_us > 0 else 0, usage.in_bytes, usage.out_bytes

    def count_slot_calls(self):
        """Starts counting commands per slot, and returns a live view of the counts."""
        if self.slot_counts is None:
            self.slot_counts = bytearray(SLOT_COUNT * sizeof(uint64_t))
            self.slot_calls = <uint64_t *> PyByteArray_AS_STRING(self.slot_counts)
        return memoryview(self.slot_counts).cast("Q")

    # -------------------------------------------------------------------------------------------- pausing

    def pause(self, int64_t until_ms, bint all_commands, str owner="leadership"):
        """Pauses clients until `until_ms` on the monotonic clock. If the owner already has a pause, the later end applies.

        Args:
            all_commands: pause all commands, not only writes.
            owner: one of PAUSE_OWNERS_BY_NAME. Each owner has its own pause, and the strictest one applies.
        """
        cdef Pause *own = &self.pauses[PAUSE_OWNERS_BY_NAME.index(owner)]
        require_open()
        self.review_pauses()
        own.mode = max(own.mode, PAUSE_ALL if all_commands else PAUSE_WRITE)
        own.until_ms = max(own.until_ms, until_ms)
        self.pause_mode = max(self.pause_mode, own.mode)
        _update_keeping(self)

    def unpause(self, str owner="leadership"):
        """Ends this owner's pause. Other pauses continue."""
        require_open()
        self.pauses[PAUSE_OWNERS_BY_NAME.index(owner)].until_ms = INT64_MIN
        self.review_pauses()

    def throttle(self, bint holds):
        """Begins or ends a short pause of writes, which lets a replica catch up. Other pauses continue."""
        if holds:
            self.pause(INT64_MAX, False, "throttle")
        elif self.pauses[THROTTLE_OWNER].mode != PAUSE_NONE:
            self.unpause("throttle")

    cdef int review_pauses(self) noexcept:
        """Clears the expired pauses, and returns the current PAUSE_* mode."""
        cdef int owner
        cdef int strictest = PAUSE_NONE
        cdef bint ended = False
        for owner in range(PAUSE_OWNERS):
            if self.pauses[owner].mode != PAUSE_NONE and self.monotonic_ms >= self.pauses[owner].until_ms:
                self.pauses[owner] = Pause(PAUSE_NONE, 0)
                self.pause_eased = ended = True
            strictest = max(strictest, self.pauses[owner].mode)
        if ended or strictest != self.pause_mode:
            self.pause_mode = strictest
            _update_keeping(self)
        return strictest

    cdef bint take_eased(self) noexcept:
        """Whether a pause has ended since the last call."""
        self.review_pauses()
        eased = self.pause_eased
        self.pause_eased = False
        return eased

    @property
    def paused(self):
        """Whether a pause requires that the data stays as it is. `throttle` does not."""
        self.review_pauses()
        return _stands_still(self)

    @property
    def answers_busy(self):
        """Whether the halted script has passed busy-reply-threshold."""
        return self.busy_error is not None

    @property
    def monotonic_now_ms(self):
        return self.monotonic_ms

    # ------------------------------------------------------------------------------------------- watching

    cdef int touch_watched(self, int database, bytes key, bint changed) except -1:
        """Reports that a command wrote to a key. `changed`: the write counts as a change for WATCH and tracking."""
        cdef tuple place = (database, key)
        if self.keys_observed:
            self.observer.key_changed(database, key, changed, self.changer)
        if self.waiters.pair_count:
            self.waiters.touch(database, key)
        watches = self.watched.get(place)
        if watches is not None:
            there = self._holds(database, key)
            for watch in watches:
                watch.touch(place, there, changed)
        return 0

    cdef bint _holds(self, int database, bytes name) except -1:
        """Whether a key is in the table, even if it has expired.

        An expired key is not deleted here, because a command may be in the middle of writing its effects."""
        cdef Database *opened = self.keyspace.databases[database]
        cdef Key key = self.keyspace.locate(span_of(PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name)))
        return opened != NULL and table_find(&opened.table[key.slot], key.hash, key.name) != NULL

    cdef int touch_all_watched(self, int database) except -1:
        if self.keys_observed:
            self.observer.cleared(database)
        if self.waiters.pair_count:
            self.waiters.touch_all(database)
        for (watched_database, _key), watches in self.watched.items():
            if database < 0 or watched_database == database:
                for watch in watches:
                    watch.broken = True
        return 0

    cdef int touch_cleared(self, int database, object scope) except -1:
        """Called before a database (-1: all) is flushed, or with a FlushScope a part of it. Only watches on existing keys break."""
        if self.keys_observed:
            self.observer.cleared(database)
        for (watched_database, key), watches in self.watched.items():
            is_flushed = (database < 0 or watched_database == database) and (scope is None or scope.has(key))
            if is_flushed and self.keyspace.exists(watched_database, key):
                for watch in watches:
                    watch.broken = True
        return 0

    cdef int touch_swapped(self, int left, int right) except -1:
        """Called before two databases are swapped. Watches on keys that exist in neither database do not break."""
        if self.keys_observed:  # clients cache by key name, regardless of the database
            self.observer.cleared(-1)
        self.waiters.touch_all(left)
        self.waiters.touch_all(right)
        for (watched_database, key), watches in self.watched.items():
            if watched_database in (left, right) and (
                self.keyspace.exists(left, key) or self.keyspace.exists(right, key)
            ):
                for watch in watches:
                    watch.broken = True
        return 0

    def observe(self, *, bint calls, bint keys, bint ends):
        """Sets which events the observer receives.

        Args:
            calls: commands that have run.
            keys: changes that commands make to keys.
            ends: expirations and evictions.
        """
        self.calls_observed = calls
        self.keys_observed = keys
        self.ends_observed = ends
        self.install_removal_callback()

    cdef int install_removal_callback(self) except -1:
        """Makes the keyspace report expirations and evictions while the observer or a blocked client needs them."""
        self.keyspace.on_gone = self._key_gone if self.ends_observed or self.waiters.gone_count else None
        return 0

    def _key_gone(self, int database, bytes key, int why, list fields=None, bint emptied=False):
        """Handles an evicted or expired key, or expired fields. WATCH detects an expired key on its own."""
        if why == GONE_EVICTED and (self.watched or self.waiters.pair_count):
            self.touch_watched(database, key, True)
        else:
            if self.waiters.pair_count:
                self.waiters.touch(database, key)
            if self.ends_observed:
                self.observer.key_changed(database, key, True, None)
        if self.ends_observed and fields is not None:
            self.observer.fields_expired(database, key, fields, emptied)
        elif self.ends_observed:
            self.observer.key_gone(database, key, why)

    def touch_key(self, int database, bytes key):
        """Reports a change to a key that is not an argument of the running command."""
        require_open()
        if self.watched or self.waiters.pair_count or self.keys_observed:
            self.touch_watched(database, key, True)

    def touch_database(self, int database):
        """Reports that every key of a database (-1: all) may have changed, as after a full sync."""
        require_open()
        if self.watched or self.waiters.pair_count or self.keys_observed:
            self.touch_all_watched(database)

    # -------------------------------------------------------------------------------------------- waiting

    cdef int serve_waiters(self) except -1:
        """Retries the blocked commands whose keys have changed. Keys go in order of change, and clients in order of arrival."""
        cdef Queue queue
        cdef QueueNode link
        cdef QueueNode after
        cdef Wait wait
        cdef int type
        # A retried command may change more keys. The loop below handles them, so do not recurse.
        if self._serving_waiters or progress.halted:
            return 0
        self._serving_waiters = True
        if progress.session == NULL:
            progress.due_ticks = 0
        try:
            while self.waiters.due:
                self.observer.catch_up()
                # The change may come from a new primary. Then this node is a replica, and must not pop anything.
                self.review_waiters()
                for queue in self.waiters.take_touched():
                    type = self._type_at(queue.place)
                    link = queue.first
                    while link is not None and link.wait is not None:
                        after = link.after
                        wait = link.wait
                        if type < 0 and not queue.gone_count:
                            break
                        if (wait.type == type or wait.also_when_gone) and wait.session.retry_command(queue.place[1]):
                            type = self._type_at(queue.place)
                        link = after
        finally:
            self._serving_waiters = False
        return 0

    def _type_at(self, tuple place):
        cdef int database = place[0]
        cdef bytes name = place[1]
        cdef Key key = self.keyspace.locate(span_of(PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name)))
        cdef Entry *entry = self.keyspace.find_key(database, &key)
        return -1 if entry == NULL else entry_type(entry)

    def expire_waiters(self):
        """Replies to the blocked clients that timed out. Call it when `waiters.next_deadline_ms` is reached."""
        require_open()
        for wait in self.waiters.take_expired(self.monotonic_ms):
            wait.session.unblock(wait.on_timeout)
        self.serve_waiters()  # a timer may have touched a key

    def review_waiters(self):
        """Unblocks clients that wait for keys which this node no longer serves. Called a few times a second."""
        cdef bint lease_over = self.lease_until_ms != 0 and self.monotonic_ms >= self.lease_until_ms
        require_open()
        if self.pauses[PAUSED_BY_FAILOVER].mode != PAUSE_NONE:
            return  # it is not known yet who serves them
        if not self.waiters.pair_count or not (
            self.routes_changed
            or lease_over
            or self.read_only != self._was_read_only
            or self.keyspace.replica_mode != self._was_replica
        ):
            return
        self.routes_changed = False
        self._was_read_only = self.read_only
        self._was_replica = self.keyspace.replica_mode
        for wait in self.waiters.all_waits():
            refusal = wait.session.refusal()
            if refusal is not None:
                wait.session.unblock(Failure(refusal))

    # ------------------------------------------------------------------------------------------- counting

    cdef int count_error(self, bytes code) except -1:
        self.counters.errors += 1
        if code in self.errors_by_code:
            self.errors_by_code[code] += 1
        elif len(self.errors_by_code) < 128:  # bounded, because Python handlers can produce arbitrary codes
            self.errors_by_code[code] = 1
        return 0

    cdef int log_http_client(self, str address) except -1:
        """Logs that an HTTP client was disconnected. The message begins like Redis's, because alerts match on it."""
        if self.http_logged_ms == 0 or self.monotonic_ms - self.http_logged_ms >= HTTP_LOGGED_EVERY_MS:
            self.http_logged_ms = max(self.monotonic_ms, <int64_t> 1)
            log.warning(
                "Possible SECURITY ATTACK detected: %s sends HTTP, probably a browser that a web page makes post "
                "commands here. The connection was closed. This is logged at most once a minute.",
                address or "a client",
            )
        return 0

    # -------------------------------------------------------------------------------------------- timing

    cdef int set_tick_source(self, tick_fn source, double ticks_per_us) except -1:
        self.tick_source = source
        self.ticks_per_us = ticks_per_us
        self.compactor.tick_source = source
        self.compactor.ticks_per_us = ticks_per_us
        self.set_slow_us(self.slow_us)
        return 0

    cdef uint64_t count_times(self) except? 0:
        """Ends the timed interval, divides it among its commands, and returns its length in ticks."""
        cdef uint64_t now_ticks = self.tick_source()
        # The counters of two processors may disagree, so clamp the duration at zero.
        cdef uint64_t ticks = now_ticks - self.ticks_mark if now_ticks > self.ticks_mark else 0
        cdef uint64_t share = ticks // <uint64_t> self.timed_count
        cdef int index
        cdef int time_class = timing_class(share)
        cdef Command command
        for index in range(self.timed_count):
            command = <Command> <PyObject *> self.timed_together[index]
            command.ticks += share
            if self.latency_tracking:
                if command.timings == NULL:
                    command.begin_timings()
                command.timings[time_class] += 1
        self.timed_count = 0
        self.ticks_mark = now_ticks
        return ticks

    cdef bint make_room(self) except -1:
        """Evicts keys before a command while memory is over the limit. Reports a slow eviction to `on_cycle`."""
        cdef uint64_t began_ticks, ended_ticks
        cdef bint done
        cdef int64_t duration_us
        if self.pause_mode != PAUSE_NONE and self.review_pauses() != PAUSE_NONE:
            return True  # nothing is evicted during a pause; a paused write calls this again later
        if self.cycle_us < 0 or self.tick_source == NULL or self.on_cycle is None:
            return self.evictor.make_room()
        began_ticks = self.tick_source()
        done = self.evictor.make_room()
        ended_ticks = self.tick_source()
        if ended_ticks > began_ticks:
            duration_us = <int64_t> (<double> (ended_ticks - began_ticks) / self.ticks_per_us)
            if duration_us >= self.cycle_us:
                self.on_cycle("eviction-cycle", duration_us)
        return done

    def set_cycle_us(self, int64_t cycle_us):
        """Reports to `on_cycle` when eviction for one command takes at least this long; -1: eviction is not timed."""
        self.cycle_us = cycle_us

    def set_slow_us(self, int64_t slow_us):
        """Reports calls that take at least this long to `on_slow`; -1: none."""
        cdef double ticks = slow_us * self.ticks_per_us
        self.slow_us = slow_us
        self.together_max = TIMED_TOGETHER_MAX if slow_us < 0 or slow_us >= 1000 else 1
        if self.slot_usage != NULL:  # slot statistics need each command's own time
            self.together_max = 1
        if slow_us < 0 or ticks >= 9e18:
            self.slow_ticks = UINT64_MAX
        else:
            self.slow_ticks = <uint64_t> ticks

    def set_large_bytes(self, int64_t large_bytes):
        """Reports requests and replies of at least this size to `on_large`; -1: none."""
        self.large_bytes = UINT64_MAX if large_bytes < 0 else <uint64_t> large_bytes
        self.measured_bytes = self.large_bytes if self.slot_usage == NULL else 0

    def set_profiling(self, bint on):
        """Starts or stops counting commands in `key_profile`."""
        self.profiling = on
        _update_keeping(self)

    def set_import_mode(self, bint on):
        """While it is on, expired keys are hidden but kept, and nothing is evicted."""
        self.import_mode = on
        _update_keeping(self)

    def set_debug_compaction(self, int64_t blocks):
        """Moves about this many blocks before each command, to expose stale pointers. 0: none."""
        self.compactor.debug_blocks = blocks
        self.moves_blocks = blocks > 0
        _update_keeping(self)

    def set_debug_compression(self, bint on):
        """While it is on, the keyspace's compressor compresses every string before each command."""
        self.compresses_all = on
        _update_keeping(self)

    def set_limits(self, *, int64_t bulk_len_max=512 * 1024 * 1024):
        """proto-max-bulk-len.

        An announced size allocates nothing. Memory is allocated as the bytes arrive.
        """
        self.limits.bulk_len_max = <Py_ssize_t> bulk_len_max

    @property
    def command_count(self):
        return self.counters.commands

    def statistics(self):
        """The counters since start or the last reset, as a dict of ints."""
        return self.counters

    def reset_statistics(self):
        memset(&self.counters, 0, sizeof(Counters))
        self.event_counts.clear()
        self.errors_by_code.clear()
        for command in self.registry.commands():
            command.reset_statistics()
