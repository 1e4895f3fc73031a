# Checks whether a client may run a command, and builds the error if it may not. admission.pxd has the rest of the admission.
from node.engine.requests.acl cimport PERMITTED
from node.engine.requests.call cimport Call
from node.engine.requests.registry cimport DATABASES_UNPREFIXED, Command
from node.engine.requests.resp cimport ParserLimits

cdef enum:  # the limits of a request before the login, in every protocol; as in Redis
    UNAUTHENTICATED_BYTES_MAX = 16384
    UNAUTHENTICATED_ARGUMENTS_MAX = 10

cdef ParserLimits unauthenticated_limits


cdef inline bint must_log_in(Call call) noexcept:
    return not call.authenticated and not call.engine.default_user.open


# The database that users' rules see when `database` is selected. In a cluster, a whole database counts by its number.
cdef inline int acl_database(Call call, Command command, int database) noexcept:
    if call.key_prefix is not None and database == 0 and call.engine.cluster and command.databases != DATABASES_UNPREFIXED:
        return max(call.key_prefix.database, 0)
    return database


# Whether the client may run the command in argv, with `database` selected. Nothing is logged.
cdef inline bint permits(Call call, Command command, int database) except -1:
    cdef int where
    if not call.authenticated:
        return False  # `denial` decides
    return not call.user.limited or (
        call.user.denies(command, call.argv, call.argc, acl_database(call, command, database), &where) == PERMITTED
    )


# The slow part of `forbids`.
cdef bytes denial(Call call, Command command, int database, bint queued, Call client)
# For a request that only counts as this command: the error if the command is renamed or disabled; otherwise None.
cdef bytes disabled(Call call, Command command)
cdef bytes no_data_error()


# Returns the error, or None if the command is allowed with `database` selected. A denial goes to ACL LOG.
# `queued`: the command is part of a transaction. `client`: the session that asked; for a script's command, its caller.
cdef inline bytes forbids(Call call, Command command, int database, bint queued, Call client):
    return None if permits(call, command, database) else denial(call, command, database, queued, client)
