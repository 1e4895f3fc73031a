"""A client of a router's redirecting port. To cluster clients, the router is a replica without slots.

The proxy serves the commands without keys that concern the cluster, such as subscriptions, scripts, scans, flushes and CONFIG. The
router's own table answers all others, with MOVED if they have keys. The exception is a client that examines what it has scanned here,
as `redis-cli --bigkeys` does. It follows no MOVED, because a node has the keys that it lists.

Most clients never need the proxy. So a client gets node connections only with its first such command.
"""

from node.engine.memory.span cimport Span, span_bytes
from node.engine.proxy.backends cimport Pool
from node.engine.proxy.forwarding cimport Client
from node.engine.proxy.lookup cimport find_command
from node.engine.proxy.pipeline cimport TAKEN, UNFINISHED
from node.engine.requests.authorization cimport must_log_in, unauthenticated_limits
from node.engine.requests.key_positions cimport listed_keys
from node.engine.requests.registry cimport FLAG_READONLY, Command
from node.engine.requests.resp cimport PARSE_BROKEN, PARSE_EMPTY, PARSE_MORE, Parser, parser_restart, parser_step
from node.engine.requests.session cimport Session

from node.engine.requests.refused_select import note_refused_select, refusal_after_select

cdef enum Place:  # where a command runs
    ANYWHERE
    AT_ROUTER
    AT_PROXY

cdef frozenset FIT_ANYWHERE = frozenset({"discard", "echo", "exec", "multi", "ping", "quit", "reset", "select", "time", "unwatch"})
cdef frozenset EXAMINATIONS = frozenset({"type", "object|freq"})  # the first question about a scanned key
cdef bytes MIXED = (
    b"ERR at this port, a transaction is either about the router and the connection, or about the cluster's data, scripts and channels:"
    b" send this command outside MULTI"
)
cdef bytes LOADING = b"LOADING Redis is loading the dataset in memory"


cdef class RedirectedClient(Client):
    cdef public frozenset proxied  # the names of the commands that the proxy serves, if they come without keys
    cdef public frozenset twofold  # the names of those that the router's table can answer too
    cdef public object means_cluster  # callable(client, name, words): whether the proxy serves such a command
    cdef readonly str previous_command  # the name of the one before the running one
    cdef public object prepare  # callable(client): gives it node connections for its present state. Returns False if it gets none
    cdef public tuple login  # the user and password of its last AUTH; None: there was none
    cdef bint _is_prepared  # no command has changed its state since the last `prepare`
    cdef bint _examines_keys  # it has sent only reads since it asked about a scanned key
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
        """The router's own engine knows all but MONITOR and tracking with BCAST."""
        return self.pool.state_of(self) if self.listens or self.pool.tracks else None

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

        self.previous_command = self.last_command
        cdef bytes refusal = None if command is None else self._refusal(command)
        cdef bint is_proxied = command is not None and refusal is None and self._is_for_proxy(command) and self._has_connections(command)
        parser_restart(parser)
        if is_proxied or outcome == PARSE_EMPTY or outcome == PARSE_BROKEN:
            return Client._next(self, input, taken_bytes)

        if self.first != self.next:
            return self._wait_for_replies(0)
        if refusal is not None:
            self._reject(command, refusal)
            self.drop_arguments()
            taken_bytes[0] = size
            return TAKEN

        self._run_at_router(command, input, size, taken_bytes)
        return TAKEN

    cdef bytes _refusal(self, Command command):
        """The error for the command in argv, if this port has one of its own."""
        if not self._fits_transaction(command):
            return MIXED
        if must_log_in(self):
            return None
        if self.engine.refuses_pings and command.name == "ping":
            return LOADING
        return None if self.notes is None else refusal_after_select(self, command)

    cdef int _run_at_router(self, Command command, Span input, Py_ssize_t size, Py_ssize_t *taken_bytes) except -1:
        cdef Py_ssize_t mark = self.out.used_bytes
        cdef bint selects = command is not None and command.name == "select" and self.argc == 2 and self.transaction is None
        cdef bytes number = span_bytes(self.argv[1]) if selects else None

        self._is_prepared = False
        self.input_at = input.at
        Session._process(self, input.at, size, taken_bytes, 1)

        cdef bint is_refused = self.out.used_bytes > mark and self.out.data[mark] == 45
        if selects and is_refused and number != b"%d" % self.database:
            note_refused_select(self, number)
        return 0

    cdef bint _is_for_proxy(self, Command command) except -1:
        cdef bint is_read = command.flags & FLAG_READONLY != 0 and self.transaction is None and self.key_prefix is None
        self._examines_keys = is_read and (self._examines_keys or (self.previous_command == "scan" and command.name in EXAMINATIONS))

        if _changes_subscriber(self, command):
            return self.pool.links is not None
        if listed_keys(command, self.argv, self.argc):
            return self._examines_keys
        return (self._place_of(command) if self.transaction is None else self._transaction_place) == AT_PROXY

    cdef Place _place_of(self, Command command) except *:
        if command.name in FIT_ANYWHERE or listed_keys(command, self.argv, self.argc):  # a key gets MOVED in any case
            return ANYWHERE
        if self.key_prefix is not None:  # the nodes would not know it
            return AT_ROUTER
        if command.name in self.twofold:
            return AT_PROXY if self.means_cluster(self, command.name, self.arguments()) else AT_ROUTER
        return AT_PROXY if command.name in self.proxied else AT_ROUTER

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
