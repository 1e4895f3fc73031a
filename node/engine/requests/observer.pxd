# The interface for observing an engine's events. listeners.pyx implements it.


cdef class Observer:
    cdef readonly bint due  # `end_turn` has something to tell
    # After a command has run, and before one calls others: the engine asks while `calls_observed`. `call`: a Call.
    cdef int ran(self, object call) except -1
    cdef int calls_others(self, object call) except -1
    # A key has changed or went, whatever the cause: while `keys_observed`.
    # changed: 0 when it is nothing to those who have read the key. call: whose command it was, or None.
    cdef int key_changed(self, int database, bytes key, bint changed, object call) except -1
    cdef int key_gone(self, int database, bytes key, int why) except -1  # GONE_*, by itself; `key_changed` has been told
    cdef int did_besides(self, object call, const char *event, bytes key) except -1  # see call.pxd
    # A command has changed something, and the keys of it have been told: while `keys_observed`.
    cdef int wrote(self, object call) except -1
    cdef int cleared(self, int database) except -1  # -1: all
    cdef int forget(self, object session) except -1  # it is gone, or fresh again
    cdef int postpone(self, object session, bytes message) except -1  # a reply is being written: later
    cdef int catch_up(self) except -1  # what had to wait until a reply was whole
    cdef int end_turn(self) except -1  # what is told of many commands at once
