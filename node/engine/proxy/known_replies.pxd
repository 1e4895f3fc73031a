# The replies that the router knows without a node, for commands that otherwise run alone.
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef bytes known_reply(Pipeline client, Command command)
