# State that all sessions of a process share: data, commands, the effects stream, routing and counters.
from libc.stdint cimport int16_t, int64_t, uint8_t, uint32_t, uint64_t

from node.engine.requests.acl cimport User
from node.engine.data.compaction cimport BaseCompactor
from node.engine.structures.effects cimport Effects
from node.engine.data.evictor cimport Evictor
from node.engine.requests.gate cimport Gate
from node.engine.data.keyspace cimport Keyspace
from node.engine.requests.observer cimport Observer
from node.engine.requests.registry cimport Registry
from node.engine.requests.resp cimport ParserLimits
from node.engine.requests.waiters cimport Waiters

cdef enum:
    SLOT_COUNT = 16384

# Special values of Engine.migrating_to.
cdef enum:
    LEAVING = -2
    HOLDS_WRITES = -3  # writes wait, because the slot is about to move to another shard
    HOLDS_ALL = -4  # all commands wait while the slot's owner is decided

cdef enum:
    PAUSE_NONE = 0
    PAUSE_WRITE = 1
    PAUSE_ALL = 2
    PAUSE_OWNERS = 9  # the length of PAUSE_OWNERS_BY_NAME
    PAUSED_BY_FAILOVER = 0


# A cheap counter that runs at a constant rate. The engine reads no clock itself, so the pump provides this function. Tests and
# the simulator provide none, and then nothing is timed.
ctypedef uint64_t (*tick_fn)() noexcept nogil


cdef enum:
    TIMED_TOGETHER_MAX = 16
    SMALL_PUSH_BYTES = 1024


cdef struct Pause:
    int mode
    int64_t until_ms  # on the monotonic clock


# The resources that one slot has used. Collected only while slot statistics are enabled.
cdef struct SlotUsage:
    uint64_t ticks
    uint64_t in_bytes
    uint64_t out_bytes


cdef struct Counters:
    int64_t commands
    int64_t connections
    int64_t rejected_connections
    int64_t rejected_priority_connections
    int64_t net_input_bytes
    int64_t net_output_bytes
    int64_t net_repl_output_bytes
    int64_t errors
    int64_t unexpected_errors
    int64_t net_repl_input_bytes  # a part of net_input_bytes
    int64_t socket_reads
    int64_t socket_writes
    int64_t writes
    int64_t query_limit_disconnections
    int64_t output_limit_disconnections


cdef class Engine:
    cdef readonly Keyspace keyspace
    cdef readonly Registry registry
    cdef readonly Effects effects
    cdef readonly Gate gate
    cdef readonly bint cluster
    cdef public int usable_databases  # databases that clients may select; reduced while a replica has fewer
    cdef readonly object database_layout  # the DatabaseLayout: which databases are spread, and which are whole
    cdef int layout_count  # its number of databases, for code that must not raise
    cdef readonly frozenset changing_databases  # those whose kind is being changed
    cdef frozenset closed_whole  # the numbers whose whole database needs a closer look (databases.pyx)
    cdef uint8_t closed_spread[1024]  # the same for spread databases, by number
    cdef public bytes plain_clients_hint  # tells a cluster client where whole databases are; None: errors are Redis's
    cdef public object on_moved  # callable(session), for each MOVED; or None
    cdef readonly set saving_slots  # slots in ARRIVED whose source still sends their changes (node/slots/slot_import.py)
    cdef public int log_databases  # cluster-databases of the log file that is being loaded; else 0 (node/slot_databases.py)
    cdef readonly User default_user  # the user of connections that have not sent AUTH
    cdef public object acl_log  # denials are reported to its `denied` method; None: not logged
    cdef Counters counters
    cdef ParserLimits limits

    # Routing, consulted before each keyed command in cluster mode.
    cdef int16_t slot_owner[SLOT_COUNT]  # index into owners; -1: unassigned
    cdef int16_t migrating_to[SLOT_COUNT]  # index into owners; -1: not migrating; or LEAVING, HOLDS_WRITES, HOLDS_ALL
    cdef int64_t held_until_ms  # commands stop waiting for a held slot at this time
    cdef uint8_t importing[SLOT_COUNT]
    cdef uint64_t *slot_calls  # admitted keyed commands, by slot; NULL until counting is enabled
    cdef bytearray slot_counts  # the storage behind slot_calls
    cdef SlotUsage *slot_usage  # owned; by slot; NULL while slot statistics are off
    cdef list owners  # by owner index: a pair of "host:port", for plain and for TLS clients
    cdef int self_owner
    cdef bint is_primary
    cdef readonly bint serving
    cdef readonly bytes not_serving_reason
    cdef public bint reads_when_down  # cluster-allow-reads-when-down
    cdef public int64_t lease_until_ms  # on the pump's monotonic clock; 0: no lease needed
    cdef int64_t monotonic_ms  # set together with the wall clock

    cdef readonly Evictor evictor
    cdef readonly BaseCompactor compactor
    cdef bint moves_blocks  # debug mode: compaction moves blocks before each command
    cdef bint compresses_all  # debug mode: every string is compressed before each command
    cdef public bint read_only  # a stand-alone replica: writes get READONLY
    cdef public bint close_on_replica_write  # close the connection after a READONLY error
    cdef public dict renamed  # lower-case name -> its Command, or None if disabled; None: nothing is renamed
    cdef public bytes members_user  # this user can still use the original names of renamed commands; None: no user can
    cdef public bint loading
    cdef public bint withholds_data  # clients get LOADING, but a cluster can form, replicate and save (node/lifecycle/restore_mark.py)
    cdef public bint passes_pings  # the proxy leaves PING to Python, which may know an error for it (router/proxy/loading.py)
    cdef public bint refuses_pings  # the redirecting port answers PING with LOADING, during a restore
    cdef public bint stale  # this replica has no copy of its primary's data yet
    cdef public object write_refusal  # bytes: writes are refused with this text (NOREPLICAS, MISCONF), or None
    cdef int pause_mode  # the strictest of `pauses`, as of the last `review_pauses`
    cdef Pause pauses[PAUSE_OWNERS]  # one per owner, so that no owner ends or shortens another's pause
    cdef bint pause_eased  # a pause has ended since `take_eased`: recheck the paused clients
    cdef list limit_queues  # those in which clients wait for their user's rate limit (rate_limits.pyx)
    cdef int64_t limits_due_ms  # when the pump next serves them; 0: there are none
    cdef public object on_python_error  # callable(exception), for a handler that raised
    cdef readonly object context  # the running node, for Python handlers
    cdef public object search  # the service of search indexes (node/search); None until one is needed
    cdef readonly Waiters waiters
    cdef list behind_halt  # the sessions that wait for the end of the halted request, in order of arrival
    cdef list waiting_for_room  # the sessions whose next write waits for eviction or compression, in order; None: there is none
    cdef bytes busy_error  # the halted script has passed busy-reply-threshold, and other clients get this; otherwise None
    cdef int64_t commands_in_halt  # counted afterwards, because `counters.commands` identifies the running command
    cdef readonly int64_t halted_ms  # the total duration of the requests that have halted
    cdef readonly int64_t last_halt_ms  # the duration of the last of them
    cdef readonly int64_t halt_ended_ms  # when it ended, on the monotonic clock
    cdef bint _serving_waiters
    cdef bint routes_changed  # routing changed since the blocked clients were last rechecked
    cdef bint _was_read_only
    cdef bint _was_replica
    cdef readonly dict watched  # (database, key) -> list of Watch

    cdef readonly Observer observer
    cdef readonly bint calls_observed  # the observer needs each command call, or the keys that it reads
    cdef readonly bint keys_observed  # the observer needs the changes that commands make to keys
    cdef readonly bint ends_observed  # the observer needs expirations and evictions
    cdef object changer  # the Call that is changing keys now; set while `keys_observed`
    cdef public Py_ssize_t push_limit_bytes  # limit on a client's unread pushed messages; 0: no limit
    cdef int64_t client_room_bytes  # limit on one reply, and on all pushes of one turn together; 0: no limit
    cdef int64_t turn_pushed_bytes

    cdef public int64_t next_session_id
    cdef readonly dict errors_by_code
    cdef readonly object event_counts  # a Counter of rare events for INFO; CONFIG RESETSTAT clears it
    cdef int64_t http_logged_ms  # when an HTTP client was last logged; 0: never

    # Timing: the end of one command is the start of the next. Reading the counter still costs a tenth of a pipelined GET, so up
    # to sixteen brief commands of a pipeline are timed together and share the time equally.
    cdef tick_fn tick_source  # NULL: nothing is timed
    cdef uint64_t ticks_mark  # when the running command began, or the last one ended
    cdef readonly double ticks_per_us  # 0: not known yet
    cdef readonly int64_t slow_us  # calls at least this long are reported to on_slow; -1: none
    cdef uint64_t slow_ticks  # slow_us in ticks; UINT64_MAX: none
    cdef void *timed_together[TIMED_TOGETHER_MAX]  # borrowed Commands that ran since ticks_mark
    cdef int timed_count
    cdef int together_max  # 1 while the threshold is so low that single brief commands matter
    cdef uint64_t charged_ticks  # up to here, time and the keyspace's hits and misses have been counted for users
    cdef int64_t charged_hits
    cdef int64_t charged_misses
    cdef public bint latency_tracking
    cdef public object on_slow  # callable(session, command, duration_us, shortened words), or None
    cdef readonly int64_t cycle_us  # evictions at least this long are reported to on_cycle; -1: they are not timed
    cdef public object on_cycle  # callable(event, duration_us), or None
    cdef public object leases  # the leases of GET ... LEASE (leases.pyx); None until the first one

    cdef uint64_t large_bytes  # requests or replies of this size are reported to on_large; UINT64_MAX: none
    cdef uint64_t measured_bytes  # equals large_bytes, but 0 while slot_usage needs the size of every command
    cdef public object on_large  # callable(session, command, request_bytes, reply_bytes, shortened words)

    cdef readonly bint import_mode
    cdef readonly bint profiling  # HOTKEYS runs
    cdef public object key_profile  # the KeyProfile of HOTKEYS, running or stopped; or None
    cdef bint wraps_calls  # import_mode, profiling or a debug mode: one test on the hot path

    # One PUBLISH can copy its message for thousands of clients before the pump checks their memory.
    cdef inline bint has_room_to_push(self, Py_ssize_t len_bytes) noexcept:
        self.turn_pushed_bytes += len_bytes
        return self.client_room_bytes == 0 or self.turn_pushed_bytes <= self.client_room_bytes or len_bytes <= SMALL_PUSH_BYTES

    cdef bint make_room(self) except -1
    cdef uint64_t count_times(self) except? 0
    cdef int set_tick_source(self, tick_fn source, double ticks_per_us) except -1

    cdef int count_error(self, bytes code) except -1
    cdef int log_http_client(self, str address) except -1
    cdef int review_pauses(self) noexcept
    cdef bint take_eased(self) noexcept
    cdef bint _holds(self, int database, bytes name) except -1
    cdef int touch_watched(self, int database, bytes key, bint changed) except -1
    cdef int install_removal_callback(self) except -1
    cdef int touch_all_watched(self, int database) except -1
    cdef int touch_cleared(self, int database, object scope) except -1
    cdef int touch_swapped(self, int left, int right) except -1
    cdef int serve_waiters(self) except -1
