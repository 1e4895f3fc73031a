"""Checks authentication and permissions before each command of a restricted client.

An unauthenticated client runs only commands that need no login. acl.pyx checks the permissions, and denials go to ACL LOG.
"""

from node.engine.structures.whole_databases cimport named_database
from node.engine.memory.span cimport Span, span_bytes
from node.engine.requests.acl cimport DENIED_COMMAND, DENIED_DATABASE, DENIED_KEY, PERMITTED
from node.engine.requests.call cimport Call
from node.engine.requests.databases cimport layout_of, whole_database
from node.engine.requests.engine cimport Engine
from node.engine.requests.key_positions cimport listed_keys
from node.engine.requests.registry cimport FLAG_NO_AUTH, Command
from node.engine.requests.resp cimport ParserLimits

from node.engine.requests.acl import gave_up
from node.engine.requests.reply import NO_DATA

cdef bytes NOAUTH = b"NOAUTH Authentication required."
cdef bytes CHANGED_MEANWHILE = (
    b"NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call."
    b" This command is no longer allowed for the following reason: %b"
)


unauthenticated_limits = ParserLimits(UNAUTHENTICATED_BYTES_MAX, UNAUTHENTICATED_ARGUMENTS_MAX, 65536)


# Key patterns apply to stored names. Where databases are isolated, they also apply to the names that the client uses, as in Redis.
cdef bint _permits_own_names(Call call, Command command, int database) except -1:
    cdef int where = 0
    cdef int index
    cdef Span *words
    if whole_database(call) < 0 or not layout_of(call).isolated:
        return False
    words = <Span *> call.key_prefix.take(call.argv, call.argc)
    for index in listed_keys(command, words, call.argc):
        if named_database(words[index]) >= 0:  # a pattern for stored names is meant for that database only
            return False
    return call.user.denies(command, words, call.argc, acl_database(call, command, database), &where) == PERMITTED


def may_run(Call call not None, Command command not None):
    """Whether the user may run the command in argv. Unlike a denial, the answer is not logged."""
    cdef int where = 0
    cdef int refusal = call.user.denies(command, call.argv, call.argc, acl_database(call, command, call.database), &where)
    return refusal == PERMITTED or (refusal == DENIED_KEY and _permits_own_names(call, command, call.database))


cdef bytes denial(Call call, Command command, int database, bint queued, Call client):
    cdef int refusal
    cdef int where = 0
    if must_log_in(call) and not command.flags & FLAG_NO_AUTH:
        return NOAUTH
    refusal = call.user.denies(command, call.argv, call.argc, acl_database(call, command, database), &where)
    if refusal == PERMITTED or (refusal == DENIED_KEY and _permits_own_names(call, command, database)):
        return None
    if client is not call:
        _report_denial(client, command, refusal, "lua", _refused_word(call, refusal, where))
        return b"ERR ACL failure in script: " + _reason(call, command, refusal)
    if not call.running_script_or_multi:
        call.command = command  # the log describes the client with its last command
    _report_denial(
        call, command, refusal, "multi" if queued or call.running_script_or_multi else "toplevel",
        _refused_word(call, refusal, where),
    )
    if call.running_script_or_multi:
        return CHANGED_MEANWHILE % (
            b"no permission to execute the command or subcommand" if refusal == DENIED_COMMAND
            else b"no permission to touch the specified keys" if refusal == DENIED_KEY
            else b"no permission" if refusal == DENIED_DATABASE
            else b"no permission to access one of the channels used as arguments"
        )
    return b"NOPERM " + _reason(call, command, refusal)


cdef bytes disabled(Call call, Command command):
    cdef Engine engine = call.engine
    if engine.renamed is None or call.user.name == engine.members_user:
        return None
    name = command.name.partition("|")[0].encode("ascii")
    return b"ERR this request counts as the command '%b', which is disabled" % name if name in engine.renamed else None


cdef bytes no_data_error():
    return NO_DATA


def forbids_like(Call call not None, str name, list arguments not None):
    """Checks a request that counts as a Redis command but does not run it, or not yet. Returns the error, or None.

    Args:
        name: of the command, such as `config|set`.
        arguments: the command's arguments after its name, as bytes.
    """
    cdef Command command = call.engine.registry.get(name)
    cdef bytes refusal = NOAUTH if must_log_in(call) else disabled(call, command)
    if refusal is not None or not call.user.limited:
        return refusal
    reason, word = call.user.check(command, [*name.encode("ascii").split(b"|"), *arguments], call.database)
    if reason == PERMITTED:
        return None
    _report_denial(call, command, reason, "toplevel", b"" if reason == DENIED_COMMAND else word)
    return b"NOPERM " + _reason(call, command, reason)


def selected_database(Call call not None, Command command not None):
    """The database in which this client's rules are checked for `command`."""
    return acl_database(call, command, call.database)


cdef bytes _refused_word(Call call, int refusal, int where):
    cdef Span word
    if refusal == DENIED_COMMAND or where == 0:
        return b""
    word = call.argv[where]
    if refusal == DENIED_KEY and whole_database(call) >= 0 and layout_of(call).isolated:  # rules may use the client's names
        call.key_prefix.shows(&word)
    return span_bytes(word)


cdef bytes _reason(Call call, Command command, int refusal):
    if refusal == DENIED_COMMAND:
        return b"User %b has no permissions to run the '%b' command" % (call.user.name, command.name.encode("ascii"))
    if refusal == DENIED_DATABASE:
        return b"No permissions to access database"
    if gave_up():
        return b"The user's patterns take too long to match this command's keys or channels: send fewer or shorter ones"
    return b"No permissions to access a key" if refusal == DENIED_KEY else b"No permissions to access a channel"


cdef int _report_denial(Call client, Command command, int refusal, str context, bytes name) except -1:
    cdef Engine engine = client.engine
    if engine.acl_log is not None:
        own = command.name.encode("ascii")
        engine.acl_log.denied(client, refusal, context, name or own, command=own)
    return 0
