# The edits that a JSON write from a stream or a log means. Each function records them for the request's matches.
from node.engine.json.request cimport Request

cdef int merge_matches(Request r) except -1  # the matches must be outermost
cdef int remove_matches(Request r) except -1
cdef int clear_matches(Request r) except -1
cdef int calculate_matches(Request r, bint multiply) except -1
cdef int trim_matches(Request r) except -1
