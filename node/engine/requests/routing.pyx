"""Cluster mode: checks that a command's keys are in one slot, and that this node serves the slot.

The checks run in Redis's order (getNodeByQuery in its cluster.c), because clients see which error comes first.
Source: https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/
"""

from libc.stdint cimport int64_t, uint32_t

from node.engine.requests.call cimport ROUTE_ASKING, ROUTE_READONLY, Call
from node.engine.requests.databases cimport closed_refusal, database_refusal, whole_database
from node.engine.requests.engine cimport HOLDS_ALL, HOLDS_WRITES, LEAVING, Engine
from node.engine.data.keyspace cimport Key
from node.engine.requests.queued cimport words_of
from node.engine.structures.whole_databases cimport may_name_database, named_database
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_bytes, span_of, span_to_int64
from node.engine.requests.hot_keys cimport HotKeys
from node.engine.requests.key_positions cimport KeyPositions, find_keys, listed_keys
from node.engine.requests.registry cimport (
    FLAG_ASKING,
    FLAG_MOVABLEKEYS,
    FLAG_PUBSUB,
    FLAG_READONLY,
    FLAG_SPREADS,
    FLAG_WHOLE_DATABASE,
    FLAG_WRITE,
    Command,
)
from node.engine.requests.transaction cimport NO_SLOT, SEVERAL_SLOTS, Transaction

from node.engine.requests.dialled_host import DIALLED
from node.engine.requests.phrases import ErrorCause
from node.engine.requests.reply import ROUTER_NAME

cdef bytes CROSSSLOT = b"CROSSSLOT Keys in request don't hash to the same slot"
cdef bytes NOT_PRIMARY = b"READONLY You can't write against a read only replica."
cdef bytes LEASE_ENDED = ErrorCause.LEASE_ENDED.told(b": it cannot reach a majority of the voters")


# Spares the ordinary hash tags of a spread database the call of `database_refusal`.
cdef inline bint _may_leave_database(Call call, bint has_several_keys) noexcept:
    return has_several_keys or call.engine.closed_spread[call.database & 1023] or named_database(call.first_key.name) >= 0


# In a whole database, a transaction or script may use any shard channel beside its keys. The message is relayed to its shard.
cdef bint _publishes_anywhere(Call call, Command command) except -1:
    if whole_database(call) < 0 or command.name != "spublish":
        return False
    return call.running_script_or_multi or getattr(call, "in_transaction", False)


# A cluster client would find a whole database empty with DBSIZE, KEYS, SCAN or RANDOMKEY. So it gets the error that a key gets.
cdef bytes _listing_refusal(Call call, Command command):
    if not call.engine.closed_spread[call.database & 1023] or not command.flags & FLAG_READONLY:
        return None
    return closed_refusal(call, command.flags) if call.proxy_layout is None else None


# FLUSHDB, DBSIZE and the like have no key, but a whole database has a slot. A former owner would find it empty, and a proxy would
# pass that on. A tool may ask every node, and a slot that moves key by key has a part at its target.
cdef bytes _route_whole(Call call, Command command, int modes):
    if whole_database(call) < 0:
        return _listing_refusal(call, command)
    if not (call.running_script_or_multi or getattr(call, "name", None) == ROUTER_NAME):
        return None
    return route_slot(call, <int> call.key_prefix.slot, command.flags, modes | ROUTE_ASKING, [])


cdef bytes route_command(Call call, Command command, int modes):
    cdef KeyPositions keys
    cdef int index
    cdef int slot
    cdef list indices = None
    cdef bint is_suspect
    cdef bytes refusal
    if not find_keys(command, call.argv, call.argc, &keys):
        indices = listed_keys(command, call.argv, call.argc)
        keys.first = indices[0] if indices else 0
    # A malformed command has no keys either. Its handler will refuse it.
    if keys.first == 0 or (command.flags & FLAG_PUBSUB and _publishes_anywhere(call, command)):
        call.first_key_index = 0
        return _route_whole(call, command, modes) if command.flags & FLAG_WHOLE_DATABASE else None
    if call.first_key_index != keys.first:
        call.first_key = call.keyspace.locate(call.argv[keys.first])
        call.first_key_index = keys.first
    slot = <int> call.first_key.slot
    is_suspect = call.engine.closed_spread[call.database & 1023] or may_name_database(call.first_key.name)
    if indices is not None or keys.last > keys.first:
        if call.engine.slot_owner[slot] < 0:  # before CROSSSLOT, as in Redis
            return b"CLUSTERDOWN Hash slot not served"
        if indices is not None:
            for index in indices:
                if <int> slot_of_span(call.argv[index]) != slot:
                    return CROSSSLOT
                is_suspect |= may_name_database(call.argv[index])
        else:
            index = keys.first + keys.step
            while index <= keys.last:
                if <int> slot_of_span(call.argv[index]) != slot:
                    return CROSSSLOT
                is_suspect |= may_name_database(call.argv[index])
                index += keys.step
            indices = []  # route_slot reads them only while the slot moves
            if call.engine.migrating_to[slot] >= 0 or call.engine.importing[slot]:
                indices = list(range(keys.first, keys.last + 1, keys.step))
    if is_suspect and _may_leave_database(call, keys.first != keys.last):
        refusal = database_refusal(call, command)
        if refusal is not None:
            return refusal
    # MIGRATE runs on a migrating slot even if keys are missing, and reports missing keys itself.
    if command.flags & FLAG_MOVABLEKEYS and command.name == "migrate":
        indices = []
        modes |= ROUTE_ASKING  # also on an importing slot: redis-cli --cluster fix moves such keys to their owner
    elif call.engine.migrating_to[slot] >= 0 and command.name == "clusterscan":
        indices = []  # a cursor is not a key that could have left
    return route_slot(call, slot, command.flags, modes, indices)


cdef bytes route_keyless_write(Engine engine, uint32_t flags):
    if flags & FLAG_SPREADS:
        return None
    if engine.keyspace.replica_mode or (engine.self_owner >= 0 and not engine.is_primary):
        return NOT_PRIMARY
    if engine.lease_until_ms and engine.monotonic_ms >= engine.lease_until_ms:
        return LEASE_ENDED
    return None


cdef bytes route_transaction(Call call, Transaction transaction, int modes):
    if transaction.slot == NO_SLOT:
        return None
    if transaction.slot == SEVERAL_SLOTS:
        return CROSSSLOT
    if transaction.database < 0:  # after a SELECT, each command is checked when it runs
        refusal = closed_refusal(call, _route_flags(transaction))
        if refusal is not None:
            return refusal
    if call.engine.migrating_to[transaction.slot] >= 0 or call.engine.importing[transaction.slot]:
        return _route_moving(call, transaction, modes)
    return route_slot(call, transaction.slot, _route_flags(transaction), modes, [])


# A transaction writes if one command does, and counts as a read or as Pub/Sub only if all do.
cdef inline uint32_t _route_flags(Transaction transaction) noexcept:
    return transaction.some_flags & FLAG_WRITE | transaction.every_flag & (FLAG_READONLY | FLAG_PUBSUB)


# While the slot migrates, a transaction's keys must be all here or all at the target. No node runs half of it.
cdef bytes _route_moving(Call call, Transaction transaction, int modes):
    cdef Engine engine = call.engine
    cdef set keys = set()
    cdef list words
    cdef int missing
    cdef int database = call.database
    cdef bytes refusal = route_slot(call, transaction.slot, _route_flags(transaction), modes, [])
    if refusal is not None:
        return refusal
    for item in transaction.queued:
        words = words_of(item)
        command = engine.registry.get(words[0].decode("latin-1"))
        if command.children is not None and len(words) > 1:
            command = command.children[words[1].lower()]
        database = _database_after(call, words, database)
        if command.name != "clusterscan":
            keys.update([(database, words[index]) for index in command.spec.key_positions(words)])
    missing = sum([not call.keyspace.exists(*place) and not _is_in_transit(engine, place) for place in keys])
    if missing == 0 or (engine.importing[transaction.slot] and len(keys) == 1):
        return None
    if missing < <int> len(keys) or engine.migrating_to[transaction.slot] < 0:
        return b"TRYAGAIN Multiple keys request during rehashing of slot"
    return b"ASK %d %b" % (transaction.slot, _endpoint(call, engine.migrating_to[transaction.slot], modes))


cdef bytes route_slot(Call call, int slot, uint32_t flags, int modes, list indices):
    cdef Engine engine = call.engine
    cdef int owner = engine.slot_owner[slot]
    cdef int missing = 0
    cdef bint reading = flags & FLAG_READONLY and not flags & FLAG_WRITE
    if flags & FLAG_PUBSUB and owner == engine.self_owner >= 0:
        return None  # any node of the slot's shard serves Pub/Sub, even while the cluster is down
    if owner < 0:
        return b"CLUSTERDOWN Hash slot not served"
    if not engine.serving and not (engine.reads_when_down and reading):
        return b"CLUSTERDOWN " + engine.not_serving_reason
    if engine.importing[slot] and (modes & ROUTE_ASKING or flags & FLAG_ASKING):
        if engine.lease_until_ms and engine.monotonic_ms >= engine.lease_until_ms:
            return LEASE_ENDED  # a new primary would not have the keys imported meanwhile
        if indices is not None and len(indices) > 1 and _missing_keys(call, indices):
            return b"TRYAGAIN Multiple keys request during rehashing of slot"
        return None
    if owner == engine.self_owner:
        if engine.is_primary:
            if engine.lease_until_ms and engine.monotonic_ms >= engine.lease_until_ms:
                if engine.reads_when_down and reading:
                    return None
                return LEASE_ENDED
            if engine.migrating_to[slot] <= LEAVING and not (engine.migrating_to[slot] == HOLDS_WRITES and reading):
                if engine.migrating_to[slot] != LEAVING and engine.monotonic_ms < engine.held_until_ms:
                    return b""
                return b"TRYAGAIN Slot %d is being given to another shard: the voters are asked" % slot
            if engine.migrating_to[slot] >= 0 and (indices is None or indices):
                if indices is None:
                    indices = [call.first_key_index]
                missing = _missing_keys(call, indices)
                if missing:
                    if missing < len(indices):
                        return b"TRYAGAIN Multiple keys request during rehashing of slot"
                    return b"ASK %d %b" % (slot, _endpoint(call, engine.migrating_to[slot], modes))
            if engine.slot_calls != NULL:
                engine.slot_calls[slot] += 1
            return None
        if (modes & ROUTE_READONLY and not flags & FLAG_WRITE) or (reading and _helps(call, indices)):
            if engine.slot_calls != NULL:
                engine.slot_calls[slot] += 1
            return None
    if engine.migrating_to[slot] == HOLDS_ALL and engine.monotonic_ms < engine.held_until_ms:
        return b""  # the slot was just handed over, and its new owner does not know yet
    if engine.on_moved is not None:
        engine.on_moved(call)
    return b"MOVED %d %b" % (slot, _endpoint(call, owner, modes))


# Whether this replica serves the read as a hot key, although the client has not sent READONLY.
cdef bint _helps(Call call, list indices) noexcept:
    return indices is None and (<HotKeys> call.engine.observer).may_answer(call.first_key.name, call.keyspace.now_ms)


cdef bytes _endpoint(Call call, int owner, int modes):
    """Returns an owner's address for this client: the TLS address if the client uses TLS."""
    plain, secure = call.engine.owners[owner]
    address = secure if modes & ROUTE_SECURE else plain
    return address if DIALLED.find is None else DIALLED.address_for(call, address)


def own_endpoint(Call call not None):
    """The address of this node's primary, as a MOVED for this client would name it. The node must own slots."""
    return _endpoint(call, call.engine.self_owner, call.route_modes())


# The selected database after a queued command.
cdef int _database_after(Call call, list words, int database) except -1:
    cdef int64_t number = 0
    if words[0].lower() != b"select" or call.key_prefix is not None:
        return database
    if span_to_int64(span_of(<const char *> words[1], len(words[1])), &number) and 0 <= number < call.engine.usable_databases:
        return <int> number
    return database


cdef int _missing_keys(Call call, list indices) except -1:
    cdef int missing = 0
    cdef int index
    cdef Key key
    if call.keyspace.shown_count > 1 and getattr(call, "in_transaction", False):
        return 0  # a queued SELECT may change the database, so EXEC decides
    if call.running_script_or_multi and (<object> call).id >= 0:
        return 0  # EXEC has found all its keys here, so an earlier command of the transaction has deleted this one
    for index in indices:
        key = call.keyspace.locate(call.argv[index])
        if call.keyspace.find_key(call.database, &key) == NULL:
            missing += not _is_in_transit(call.engine, (call.database, span_bytes(call.argv[index])))
    return missing


# Whether MIGRATE is sending the key. If a client has deleted it since, the target has an outdated copy, so it still counts as here.
cdef bint _is_in_transit(Engine engine, tuple place) except -1:
    jobs = getattr(engine.context, "jobs", None)
    return jobs is not None and place in jobs.keys_in_transit
