from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef enum:
    UNCHECKED_BYTES = 32 * 1024  # a shorter request is within all limits

# The error for the request in argv if it is too large; otherwise None.
cdef bytes refusal_of_size(Pipeline client, Command command)
