"""A client of a router's redirecting port. To cluster clients, the router is a replica without slots.

They send commands without keys to any address that they know, so the proxy serves those that need the nodes: subscriptions, scripts,
scans and flushes. The router's own table answers all others, with MOVED if they have keys.

Most clients never need the proxy. So a client gets node connections only with its first such command.
"""

from node.engine.memory.span cimport Span
from node.engine.proxy.backends cimport Pool
from node.engine.proxy.forwarding cimport Client
from node.engine.proxy.lookup cimport find_command
from node.engine.proxy.pipeline cimport TAKEN, UNFINISHED
from node.engine.requests.authorization cimport must_log_in, unauthenticated_limits
from node.engine.requests.key_positions cimport listed_keys
from node.engine.requests.registry cimport Command
from node.engine.requests.resp cimport PARSE_BROKEN, PARSE_EMPTY, PARSE_MORE, Parser, parser_restart, parser_step
from node.engine.requests.session cimport Session

cdef enum Place:  # where a command runs
    ANYWHERE
    AT_ROUTER
    AT_PROXY

cdef frozenset FIT_ANYWHERE = frozenset({"discard", "echo", "exec", "multi", "ping", "quit", "reset", "select", "time", "unwatch"})
cdef bytes MIXED = (
    b"ERR at this port, a transaction is either about the router and the connection, or about the cluster's data, scripts and channels:"
    b" send this command outside MULTI"
)
cdef bytes LOADING = b"LOADING Redis is loading the dataset in memory"


cdef class RedirectedClient(Client):
    cdef public frozenset proxied  # the names of the commands that the proxy serves, if they come without keys
    cdef public object prepare  # callable(client): gives it node connections for its present state. Returns False if it gets none
    cdef public tuple login  # the user and password of its last AUTH; None: there was none
    cdef bint _is_prepared  # no command has changed its state since the last `prepare`
    cdef Place _transaction_place  # that of the queued commands

    def __cinit__(self):
        self.is_redirected = True

    cpdef enter(self, Pool pool):
        """It stays in the database that it has selected at the router, where it is a cluster client."""
        cdef int database = self.database
        key_prefix = self.key_prefix
        Client.enter(self, pool)

        self.database = database
        self.key_prefix = key_prefix
        self.proxy_layout = None

    @property
    def state_at_nodes(self):
        """The router's own engine knows all but MONITOR."""
        return self.pool.state_of(self) if self.listens else None

    cdef int _next(self, Span input, Py_ssize_t *taken_bytes) except -1:
        cdef Parser *parser = &self.parser
        cdef int outcome = parser_step(parser, input, &unauthenticated_limits if must_log_in(self) else &self.engine.limits)
        if outcome == PARSE_MORE:
            return UNFINISHED

        cdef Py_ssize_t size = parser.at_bytes
        cdef Command command = None
        if outcome != PARSE_EMPTY and outcome != PARSE_BROKEN:
            self.argv = parser.argv + parser.argv_base
            self.argc = <int> parser.argc
            command = find_command(self)
        cdef bint is_mixed = command is not None and not self._fits_transaction(command)
        cdef bint is_proxied = command is not None and not is_mixed and self._is_for_proxy(command) and self._has_connections(command)
        parser_restart(parser)
        if is_proxied or outcome == PARSE_EMPTY or outcome == PARSE_BROKEN:
            return Client._next(self, input, taken_bytes)

        if self.first != self.next:
            return self._wait_for_replies(0)
        if is_mixed or (self.engine.refuses_pings and command is not None and command.name == "ping" and not must_log_in(self)):
            self._reject(command, MIXED if is_mixed else LOADING)
            taken_bytes[0] = size
            return TAKEN

        self._is_prepared = False
        self.input_at = input.at
        Session._process(self, input.at, size, taken_bytes, 1)
        return TAKEN

    cdef bint _is_for_proxy(self, Command command) except -1:
        if _changes_subscriber(self, command):
            return self.pool.links is not None
        if listed_keys(command, self.argv, self.argc):
            return False
        return (self._place_of(command) if self.transaction is None else self._transaction_place) == AT_PROXY

    cdef Place _place_of(self, Command command) except *:
        if command.name in FIT_ANYWHERE or listed_keys(command, self.argv, self.argc):  # a key gets MOVED in any case
            return ANYWHERE
        return AT_PROXY if command.name in self.proxied and self.key_prefix is None else AT_ROUTER  # the nodes would not know a prefix

    cdef bint _fits_transaction(self, Command command) except -1:
        """A transaction runs in one place. This notes it, or returns False if the command needs the other."""
        if self.transaction is None:
            self._transaction_place = ANYWHERE
            return True

        cdef Place place = self._place_of(command)
        if self._transaction_place == ANYWHERE:
            self._transaction_place = place
        return place == ANYWHERE or place == self._transaction_place

    cdef bint _has_connections(self, Command command) except -1:
        if _changes_subscriber(self, command):
            self._is_prepared = False
            return True

        if not self._is_prepared:
            self._is_prepared = self.prepare(self)
        return self._is_prepared


# Whether the command ends subscriptions, or changes the form of their messages.
cdef bint _changes_subscriber(Client client, Command command) except -1:
    return command.name == "reset" or (command.name == "hello" and client.transaction is None)
