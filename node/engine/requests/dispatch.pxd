# Checks a session's command, and runs or queues it. See dispatch.pyx.
from node.engine.memory.checkpoints cimport progress
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.registry cimport Command
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.session cimport Session

cdef enum:
    DISPATCHED = 0
    STALLED = 1

# `has_modes` may be false only for a brief command on keys, and if `has_any_mode` is.
cdef int dispatch_command(Session session, Command command, bint has_modes) except -1


# Whether anything is turned on that is tested under `has_modes`. A brief command on keys changes
# none of it, so one answer serves a run of them. A halt ends the batch.
cdef inline bint has_any_mode(Session session) noexcept:
    return (
        session.apply_stream or session.transaction is not None
        or session.subscriptions is not None or session.monitors or session.asking or session.reply_mode != REPLIES_ON
        or progress.halted or session.keyspace.tier is not None or session.engine.renamed is not None
        or session.engine.pause_mode != PAUSE_NONE or session.user.rate_limit is not None or session.engine.withholds_data
    )
