# Finds the keys whose values a command will read.
from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session

cdef bint reads_values(Command command, const Span *argv, int argc) except -1  # without argv, SET counts as a plain SET
# Appends a Span for each such key of the command in the session's argv. For EXEC, those of the queued commands.
# Names that are no arguments stay valid as long as `kept` holds them.
cdef int add_keys(Buf *names, list kept, Session session, Command command) except -1
