# The first checks of admission.pxd: is this the node for a command, by its slot and by the node's role?
#
# A woken command needs only these. They are apart because blocking.pyx is a base of the session, which the later checks use.
from libc.stdint cimport uint32_t

from node.engine.requests.call cimport ROUTE_READONLY, Call
from node.engine.requests.databases cimport database_refusal
from node.engine.requests.hot_keys cimport HotKeys
from node.engine.requests.registry cimport FLAG_MOVABLEKEYS, FLAG_READONLY, FLAG_WHOLE_DATABASE, FLAG_WRITE, Command
from node.engine.requests.routing cimport route_command, route_keyless_write

cdef enum Origin:
    FROM_CLIENT  # a request of any protocol, a command of its EXEC, or a delayed job
    FROM_SCRIPT  # a command that a script calls
    WOKEN  # a blocked command that runs again. It keeps its slot: Blocking.refusal ends the wait if that moves.


# Returns as `cannot_serve` does.
cdef inline bytes misplaced(Call call, Command command, uint32_t flags, Origin origin):
    cdef bytes refusal
    if origin == FROM_SCRIPT and flags & FLAG_WRITE and call.keyspace.replica_mode and call.engine.write_refusal is None:
        return b"READONLY You can't write against a read only replica."
    if origin != WOKEN and call.engine.cluster and (command.first_key > 0 or flags & (FLAG_MOVABLEKEYS | FLAG_WHOLE_DATABASE)):
        refusal = route_command(call, command, call.route_modes() & ~(ROUTE_READONLY if flags & FLAG_WRITE else 0))
        if refusal is not None:
            return _misrouted(call, refusal, origin)
    elif call.proxy_layout is not None and origin != WOKEN:  # a replication group behind a proxy has whole databases too
        refusal = database_refusal(call, command)
        if refusal is not None:
            return refusal
    if call.engine.read_only:
        refusal = call.redirection(flags, True) if origin == FROM_CLIENT else None
        if refusal is not None and not _reads_hot_key(call, command, flags):
            return refusal
        if flags & FLAG_WRITE:
            return b"READONLY You can't write against a read only replica."
    elif flags & FLAG_WRITE:
        if call.engine.write_refusal is not None:
            return call.engine.write_refusal
        if origin != WOKEN and call.engine.cluster and call.first_key_index == 0:
            refusal = route_keyless_write(call.engine, flags)
            if refusal is not None:
                return refusal
    return None


# Whether the command only reads one key, which our primary lets us serve.
cdef inline bint _reads_hot_key(Call call, Command command, uint32_t flags) noexcept:
    if flags & (FLAG_READONLY | FLAG_WRITE) != FLAG_READONLY or not 0 < command.first_key == command.last_key < call.argc:
        return False
    return (<HotKeys> call.engine.observer).may_answer(call.argv[command.first_key], call.keyspace.now_ms)


# A script or a transaction that has begun can neither wait nor go to another node.
cdef inline bytes _misrouted(Call call, bytes refusal, Origin origin):
    if origin == FROM_SCRIPT and not refusal.startswith((b"ERR ", b"TRYAGAIN spread-databases ")):
        if refusal.startswith(b"CLUSTERDOWN") and refusal != b"CLUSTERDOWN Hash slot not served":
            return b"ERR Script attempted to execute a command while the cluster is down"
        return b"ERR Script attempted to access a non local key in a cluster node"
    if not refusal and call.running_script_or_multi:
        return b"TRYAGAIN This script wants a key of a slot that is being given to another shard"
    return refusal
