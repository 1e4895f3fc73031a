"""What the audit log (node/recorders/audit_log.py) needs from the engine."""

from node.engine.memory.checkpoints cimport progress
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session

from node.engine.requests.reply import NO_REPLY

ctypedef int (*command_fn)(Session s) except -1


cdef class CompiledHandler:
    """Takes a command's compiled function, and runs it as a Python handler. The engine then calls the command's `handler`.

    Raises:
        ValueError: the command has no compiled function, or gets it only at its first call.
    """

    cdef command_fn function
    cdef readonly bint failed  # the last call has replied with an error

    def __cinit__(self, Command command not None):
        if command.compiled == NULL:
            raise ValueError(f"command {command.name} has no compiled function")
        self.function = <command_fn> command.compiled
        command.compiled = NULL
        command.brief = False

    def __call__(self, Session session not None, _args):
        cdef Py_ssize_t mark = session.out.used_bytes
        self.function(session)
        self.failed = session.out.used_bytes > mark and session.out.data[mark] == 45  # '-'
        return NO_REPLY


def running_client():
    """The session whose request runs, such as the caller of a script. None between requests."""
    return None if progress.session == NULL or progress.halted else <object> progress.session
