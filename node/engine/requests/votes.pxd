from node.engine.requests.call cimport Call

# Call it when a request has written its reply, which begins at `mark`. Returns whether that reply is now held for a vote.
cdef bint awaits_vote(Call session, Py_ssize_t mark) except -1
