# Counts what each user's clients do, for INFO users.
#
# Requests, errors and bytes count where the client is connected, so nothing that a router splits or repeats counts twice. Hits,
# misses and time count where the command runs.
from libc.stdint cimport uint64_t

from node.engine.requests.call cimport Call, is_client


# False for a router's or another member's connection, and for the sessions in which scripts and jobs run their commands.
cdef inline bint is_own_traffic(Call call) noexcept:
    return call.is_metered and is_client(call)


cdef inline void count_request(Call call) noexcept:
    call.user.counters.requests += call.is_metered & is_client(call)


# An error inside EXEC's reply does not count, because a router does not look into that.
cdef inline void count_failure(Call call) noexcept:
    call.user.counters.errors += is_own_traffic(call) and not call.running_script_or_multi


# Gives the user this interval, and the hits and misses since the last call. The interval of a script or an EXEC contains those of
# its commands, which have counted already.
cdef inline void count_work(Call call, uint64_t began_ticks, uint64_t ended_ticks) noexcept:
    if is_client(call):
        call.user.counters.ticks += ended_ticks - min(max(began_ticks, call.engine.charged_ticks), ended_ticks)
        call.user.counters.hits += call.keyspace.hits - call.engine.charged_hits
        call.user.counters.misses += call.keyspace.misses - call.engine.charged_misses
    call.engine.charged_ticks = ended_ticks
    call.engine.charged_hits = call.keyspace.hits
    call.engine.charged_misses = call.keyspace.misses
