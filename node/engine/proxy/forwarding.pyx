"""Takes the requests of a client without cluster support, and routes each in the way that its command's row names.

    keys of one slot        pipeline.pyx sends it over the shared connection, and keeps all replies in order
    keys of several slots   split_keys.pyx
    a script or function    script_calls.pyx
    a read of a hot key     hot_reads.pyx
    MULTI, EXEC, WATCH      transactions.pyx; with keys of several slots, batches.pyx; a WATCH whose end has arrived, watch_runs.pyx
    what may publish        publishing.pyx keeps it behind the client's earlier writes
    a blocking command      tried_pops.pyx in a pipeline; blocking_commands.pyx if it is alone, or has to wait
    a subscription          subscription_runs.pyx
    WAIT, HELLO             known_replies.pyx; a WAIT for no copy, gathering.pyx; or else Python
    CLIENT TRACKING         tracking_switch.pyx, known_replies.pyx, or else Python
    SELECT                  selection.pyx
    CLIENT CACHING          is sent with the next request
    DBSIZE, SCAN and so on  gathering.pyx
    PING, AUTH and so on    the router's own command table
    any other               Pool.handle_in_python

Only a request's first attempt is compiled. Python takes over after a refusal or a broken connection.

While a client waits, at most RECEIVED_BYTES of its further requests are read.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from node.engine.memory.buf cimport buf_append
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of
from node.engine.proxy.batches cimport try_batch, write_batch
from node.engine.proxy.blocking_commands cimport can_block, try_blocking
from node.engine.proxy.checks cimport is_permitted, may_write, refusal_of, slot_of_keys
from node.engine.proxy.departures cimport Departures, may_be_held
from node.engine.proxy.gathering cimport gather, try_gatherer
from node.engine.proxy.hot_reads cimport send_read
from node.engine.proxy.known_replies cimport known_reply
from node.engine.proxy.lookup cimport find_command
from node.engine.proxy.pipeline cimport (
    ALONE,
    LEADS_RUN,
    NO_ROUTES,
    OWN,
    ROUTING_AFTER_WRITES,
    ROUTING_AHEAD,
    ROUTING_BLOCKING,
    ROUTING_CACHING,
    ROUTING_EXEC,
    ROUTING_IN_PYTHON,
    ROUTING_MERGED,
    ROUTING_ONE,
    ROUTING_OWN,
    ROUTING_REFUSED,
    ROUTING_SCRIPT,
    ROUTING_SELECT,
    ROUTING_WATCH,
    TAKEN,
    UNFINISHED,
    WAITS,
    Pipeline,
    Request,
    routing_of,
)
from node.engine.proxy.publishing cimport DEFER, WAIT, defer, note_write, send_deferred, way_to_publish
from node.engine.proxy.request_keys cimport RequestKeys
from node.engine.proxy.request_sizes cimport UNCHECKED_BYTES, refusal_of_size
from node.engine.proxy.script_calls cimport send_script
from node.engine.proxy.selection cimport send_on_carrier, try_select
from node.engine.proxy.split_keys cimport keep_part, needs_all_keys, split, write_joined
from node.engine.proxy.subscription_runs cimport SubscriptionRun, read_run
from node.engine.proxy.tracking_switch cimport end_overdue_pause, is_paused, try_switch
from node.engine.proxy.transactions cimport end_watch, queue, send_transaction, try_watch, try_watched_exec
from node.engine.proxy.tried_pops cimport takes_back, try_pops
from node.engine.proxy.watch_runs cimport try_watch_run
from node.engine.requests.authorization cimport must_log_in, unauthenticated_limits
from node.engine.requests.engine cimport PAUSE_ALL, PAUSE_NONE, PAUSE_WRITE
from node.engine.requests.metering cimport count_request
from node.engine.requests.overflow cimport is_on_trial, overflow_refusal
from node.engine.requests.queued cimport words_of
from node.engine.requests.rate_limits cimport command_must_wait, note_taken
from node.engine.requests.registry cimport (
    FLAG_MAY_REPLICATE,
    FLAG_NOT_QUEUED,
    FLAG_PUBSUB,
    FLAG_READONLY,
    FLAG_WHILE_PAUSED,
    FLAG_WRITE,
    Command,
)
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.resp cimport (
    PARSE_BROKEN,
    PARSE_DONE,
    PARSE_EMPTY,
    PARSE_MORE,
    Parser,
    parser_drop_arrived,
    parser_restart,
    parser_step,
)
from node.engine.requests.session cimport OUTPUT_PAUSE_BYTES, Session
from node.engine.requests.transaction cimport NO_SLOT, SEVERAL_SLOTS, Transaction, is_queued

import re

from node.engine.proxy.pipeline import NOT_EXECUTED
from node.engine.requests.phrases import ErrorCause
from node.engine.requests.queued import commands_in

cdef enum:
    RECEIVED_BYTES = 64 * 1024  # the most input that is buffered for a waiting client
    # No request is under way beside a longer transaction, so a retry need not know its keys. It is below
    # JUDGED_COUNT_MAX of router/proxy/repeats.py.
    PIPELINED_COUNT_MAX = 1000
    LOOKAHEAD_BYTES = 1024  # of waiting requests, searched for a subscription
    ADMITTED = -2  # beside the outcomes of pipeline.pxd

cdef object SUBSCRIPTION = re.compile(rb"\*\d+\r\n\$(?:9\r\n|10\r\n[psPS])(?i:subscribe)\r\n")
cdef bytes NO_PREFIX = b"ERR CLIENT PREFIX does not work through a router: SELECT a whole database instead"


# Tells of a subscription among the requests that wait, so that other clients' messages do not overtake it.
cdef int _report_subscription(Client client, Span waiting) except -1:
    waiting.len_bytes = min(waiting.len_bytes, <Py_ssize_t> LOOKAHEAD_BYTES)
    if client.pool.handle_in_python is not None and SUBSCRIPTION.search(span_bytes(waiting)) is not None:
        client.pool.handle_in_python(client, "subscribes", [])
    return 0


def is_plain(session):
    """Whether this is a client that takes the router for a single server."""
    return isinstance(session, Client) and not (<Client> session).is_redirected


def uses_proxy(session):
    """Whether this is a client with node connections. A redirected one gets them when it needs them."""
    return isinstance(session, Client) and (<Client> session).pool.links is not None


cdef int _take_no_request(Client client, int parsed, Span input, Py_ssize_t *taken_bytes) except -1:
    """For input that is incomplete, empty or malformed."""
    if parsed == PARSE_MORE:
        return UNFINISHED

    if parsed == PARSE_EMPTY:
        taken_bytes[0] = client.parser.at_bytes
        parser_restart(&client.parser)
        return TAKEN

    parser_restart(&client.parser)
    if client.first != client.next:  # answer its earlier requests first
        return client._wait_for_replies(0)
    client.input_at = input.at
    Session._process(client, input.at, input.len_bytes, taken_bytes, 1)  # finds the same fault, and writes the error
    return UNFINISHED


cdef int _refuse_if_too_large(Client client, Command command) except -1:
    """Returns ADMITTED, TAKEN or WAITS."""
    cdef bytes refusal = None if command is None else refusal_of_size(client, command)
    if refusal is None:
        return ADMITTED
    if client.first != client.next:  # their memory may be what it lacks
        return client._wait_for_replies(0)

    client._reject(command, refusal)
    return TAKEN


cdef inline int _take(Client client, Command command, Span raw) except -1:
    """Routes the request in argv. Returns TAKEN, WAITS, OWN or LEADS_RUN."""
    cdef int routing
    if command is None:
        return OWN if client.first == client.next else client._wait_for_replies(0)  # the Session writes the error
    if is_on_trial(client):
        if client.first != client.next:
            return client._wait_for_replies(0)
        if _refuses_on_trial(client, command):
            return TAKEN
    if client.user.rate_limit is not None and command_must_wait(client, command):
        return WAITS
    if client.engine.pause_mode != PAUSE_NONE and _meets_pause(client, command):
        return WAITS
    if client.engine.changing_databases and _meets_change(client, command):
        return client._wait_for_replies(0)
    routing = routing_of(client.pool, command)
    if routing == ROUTING_SCRIPT and _names_digest(client, command) and _waits_for_text(client):
        return client._wait_for_replies(0)
    if client.transaction is not None and is_queued(command):
        return _queue(client, command)
    if client.pool.changing and not command.flags & FLAG_READONLY and client.pool.holds(client, command.name, may_write(command)):
        return client._wait_for_replies(0)
    if client.subscribed or (client.engine.passes_pings and command.name == "ping"):
        routing = ROUTING_AHEAD if client.subscribed and command.name == "ping" else ROUTING_IN_PYTHON
    if routing == ROUTING_BLOCKING and client.pool.readers is None and not can_block(client, command):
        routing = ROUTING_ONE  # but not on the reader port, where all reads of a stream go to its primary
    if routing in (ROUTING_OWN, ROUTING_AHEAD, ROUTING_AFTER_WRITES, ROUTING_REFUSED):
        return _answer_here(client, command, routing)
    if may_be_held(client) and _follows_leaver(client, command, routing):
        return client._wait_for_replies(0)
    if routing in (ROUTING_IN_PYTHON, ROUTING_EXEC, ROUTING_WATCH, ROUTING_BLOCKING, ROUTING_SELECT, ROUTING_CACHING):
        return LEADS_RUN if _leads_run(command, routing) else _run(client, command, routing)
    return _forward(client, command, routing, raw)


cdef bint _leads_run(Command command, int routing) except -1:
    return routing in (ROUTING_BLOCKING, ROUTING_WATCH) or (routing == ROUTING_IN_PYTHON and command.spec.proxy == "subscription")


cdef int _take_run(Client client, Command command, Span input, Py_ssize_t *taken_bytes) except -1:
    """For LEADS_RUN. Returns TAKEN or WAITS, and sets `taken_bytes` if it has taken requests behind the one in argv."""
    cdef int routing = routing_of(client.pool, command)
    if routing == ROUTING_WATCH:
        return _take_watch(client, command, input, taken_bytes)
    if routing != ROUTING_BLOCKING:
        return _take_subscriptions(client, command, input, taken_bytes)

    cdef int outcome = try_pops(client, command, input, taken_bytes)
    if outcome == ALONE:
        return _run_alone(client, command, ROUTING_BLOCKING)
    if outcome == TAKEN:
        client.waits_ms = client.last_leaver = 0
        client._wait_for_replies(0)
    return WAITS


cdef int _take_watch(Client client, Command command, Span input, Py_ssize_t *taken_bytes) except -1:
    cdef int outcome = try_watch_run(client, &client.publisher, command, input, taken_bytes)
    if outcome != ALONE:
        return outcome

    client.watches_alone &= client.first != client.next
    return _run_alone(client, command, ROUTING_WATCH)


cdef int _take_subscriptions(Client client, Command command, Span input, Py_ssize_t *taken_bytes) except -1:
    cdef bint may_answer = client.reply_mode == REPLIES_ON and not client.engine.calls_observed and client._may_answer_ahead()
    if client.first != client.next and not (may_answer and is_permitted(client, command)):
        return client._wait_for_replies(0)
    cdef bytes refusal = refusal_of(client, command, False)
    if refusal is not None:
        client._reject(command, refusal)
        return TAKEN

    cdef list words = client.arguments()
    cdef SubscriptionRun run = read_run(client, command, input)
    cdef bint needs_nodes = len(run.added) + len(run.removed) > 0 or not may_answer
    if needs_nodes and client.first != client.next:
        return client._wait_for_replies(0)

    taken_bytes[0] = run.len_bytes
    client.lead = None  # it uses up CLIENT CACHING
    client._count(command)
    for each, _, _ in run.steps[1:]:
        client._count(each)
        count_request(client)

    cdef Py_ssize_t mark = client.out.used_bytes
    if needs_nodes:
        client.blocked, client.subscription_run = True, run
        client.pool.handle_in_python(client, command.name, words)
    else:
        run.answer(client, run.refusal(client))
        client._keep_in_turn(mark)
    return TAKEN


# Whether a command with ROUTING_SCRIPT has a digest in place of its text.
cdef bint _names_digest(Client client, Command command) except -1:
    return client.pool.scripts is not None and command.name.startswith("evalsha")


# Whether the router must first look for the script of this EVALSHA. One of the client's earlier requests may bring it to a node.
cdef bint _waits_for_text(Client client) except -1:
    digest = span_bytes(client.argv[1]).lower()
    if digest in client.pool.scripts.copies:
        return False
    return client.first != client.next or client.pool.scripts.holds(client, digest)


# Permissions come first, because a request that passes may earn the connection its place.
cdef bint _refuses_on_trial(Client client, Command command) except -1:
    refusal = refusal_of(client, command, False) or overflow_refusal(client, command)
    if refusal:  # an empty one only closes the connection
        client._reject(command, refusal)
    return refusal is not None


# Whether the request must wait for the write of a client that has closed.
cdef bint _follows_leaver(Client client, Command command, int routing) except -1:
    cdef RequestKeys keys = RequestKeys(client, False)
    cdef bint is_shared = routing not in (ROUTING_IN_PYTHON, ROUTING_WATCH, ROUTING_BLOCKING) and client.node_watch is None
    if command.flags & FLAG_READONLY and (client.pool.readers is not None or client.pool.bypasses is not None):
        return False  # these reads are meant to pass writes
    keys.add_request(command, client.argv, client.argc)
    if routing == ROUTING_EXEC and client.transaction is not None:
        is_shared &= client.transaction.slot != SEVERAL_SLOTS
        for item in client.transaction.queued:
            keys.add_words(words_of(item))
    return (<Departures> client.departures).holds(client, keys, is_shared)


# Whether the request must wait, because a database is changing its kind (router/proxy/changing_databases.py).
cdef bint _meets_change(Client client, Command command) except -1:
    if client.carried_end > client.first:
        return True
    if client.database_number not in client.engine.changing_databases and command.name != "flushall":
        return False
    if client.first != client.next:
        return True
    if command.name == "select" or not (command.databases or may_write(command)):
        return False
    client.pool.handle_in_python(client, "held", [])
    return True


cdef bint _meets_pause(Client client, Command command) except -1:
    if client.transaction is not None and command.name == "exec":
        return client._is_paused(client.transaction.some_flags)
    return not command.flags & FLAG_WHILE_PAUSED and client._is_paused(command.flags)


cdef int _queue(Client client, Command command) except -1:
    cdef Py_ssize_t mark = client.out.used_bytes
    if not client._may_answer_ahead():
        return client._wait_for_replies(0)

    queue(client, command)
    client._keep_in_turn(mark)
    return TAKEN


cdef int _answer_here(Client client, Command command, int routing) except -1:
    cdef bint has_no_writes = client.all_writes_end <= client.first
    if (routing == ROUTING_AHEAD or (routing == ROUTING_AFTER_WRITES and has_no_writes)) and client._may_answer_ahead():
        if command.flags & FLAG_NOT_QUEUED:  # MULTI; but PONG must not wait for a busy node
            _cork(client)
        return OWN

    if client.first != client.next:
        return client._wait_for_replies(0)
    if command.name == "client|prefix":  # the selected database decides it
        client._reject(command, NO_PREFIX)
        return TAKEN
    return OWN


# Lets the next reply share one send with a node's reply, if the same input has a request that a node answers at once.
cdef inline void _cork(Client client) noexcept:
    if client.first == client.next and client.out.used_bytes == client.out_sent and not client.listens:
        client.is_corked = True


# A turn runs on to a near EXEC. Until that is taken, the reply to an earlier request would bring MULTI's along.
cdef inline bint _ends_turn(Client client, int command_budget) noexcept:
    cdef int overrun_commands_max = 1000
    return command_budget <= 0 and (client.transaction is None or command_budget <= -overrun_commands_max)


# Whether only the end of its turn has stopped the client's input, so that the next turn takes the rest.
cdef inline bint _goes_on(Client client) noexcept:
    return client.more and client.out.used_bytes - client.out_sent <= OUTPUT_PAUSE_BYTES


cdef bint _awaits_node(Client client) except -1:
    if client.node_wait is not None:  # a blocking command may take any time
        return False
    return client.first != client.next or client.attempt is not None or (client.blocked and client.last_command == "exec")


cdef inline int _forward(Client client, Command command, int routing, Span raw) except -1:
    """Sends a request that other requests may follow before its reply."""
    cdef bint reads = command.flags & (FLAG_READONLY | FLAG_WRITE) == FLAG_READONLY and client.node_watch is None
    cdef int key_slot, slot, outcome
    if not reads and client.barrier_end > client.first:
        return client._wait_for_replies(0)
    if client._may_ask() == WAITS:
        return _forward_on_carrier(client, command, routing, reads, raw)
    slot = key_slot = slot_of_keys(client, command)
    if slot == SEVERAL_SLOTS:
        return _across_slots(client, command, routing)
    if slot == NO_SLOT:
        # Any node can answer it. PUBLISH counts the subscribers of its node, and the proxy's are at the owner of slot 0.
        slot = 0 if command.flags & FLAG_PUBSUB else <int> (client.id & 16383)
    if client.pool.bypasses is not None and client._choose_connection(slot, not reads or command.flags & FLAG_MAY_REPLICATE != 0) == WAITS:
        return WAITS
    if command.flags & (FLAG_PUBSUB | FLAG_MAY_REPLICATE) and client.first != client.next:
        outcome = way_to_publish(client, &client.publisher, command, routing, key_slot, slot)
        if outcome == WAIT:
            return client._wait_for_replies(0)
        if outcome == DEFER:
            defer(client, &client.publisher, slot, raw)
            return client._count(command)
    if routing == ROUTING_SCRIPT:
        outcome = send_script(client, command, slot, reads, raw)
    elif reads and client.pool.uses_hot and client.pool.hot is not None and not client.listens:
        outcome = send_read(client, command, slot, raw)
    else:
        outcome = client._send_one(slot, reads, raw)
    if outcome != TAKEN:
        return outcome
    note_write(client, &client.publisher, command, slot)
    return client._count(command)


cdef int _forward_on_carrier(Client client, Command command, int routing, bint reads, Span raw) except -1:
    if send_on_carrier(client, command, routing, reads, raw) == WAITS:
        return WAITS
    note_write(client, &client.publisher, command, SEVERAL_SLOTS)
    return client._count(command)


cdef int _across_slots(Client client, Command command, int routing) except -1:
    cdef int outcome
    if routing == ROUTING_MERGED:
        return _run(client, command, ROUTING_IN_PYTHON)
    if routing != ROUTING_ONE and routing != ROUTING_SCRIPT and not needs_all_keys(client, command):
        outcome = split(client, command, routing)
        note_write(client, &client.publisher, command, SEVERAL_SLOTS)
        return outcome
    if client.first != client.next:
        return client._wait_for_replies(0)
    command.rejected += 1
    client._refuse(client.crossslot_error)
    client._report_crossslot(command.name)
    return TAKEN


cdef int _run(Client client, Command command, int routing) except -1:
    """Runs a command that is not simply forwarded: beside the requests under way if it can be, and otherwise alone."""
    cdef int outcome = _try_in_turn(client, command, routing) if is_permitted(client, command) else ALONE
    if outcome == TAKEN:
        return client._count(command)
    return _run_alone(client, command, routing) if outcome == ALONE else WAITS


cdef int _try_exec(Client client) except -1:
    """Returns TAKEN, WAITS or ALONE."""
    if client.transaction is None:
        return ALONE

    cdef bint is_long = len(client.transaction.queued) > PIPELINED_COUNT_MAX
    if is_long and client.first != client.next:
        return client._wait_for_replies(0)

    cdef int outcome
    if client.transaction.slot == SEVERAL_SLOTS:
        outcome = try_batch(client, &client.publisher)
    else:
        outcome = send_transaction(client, &client.publisher)

    if is_long and outcome == TAKEN:
        client.routes = NO_ROUTES
    return outcome


cdef int _try_in_turn(Client client, Command command, int routing) except -1:
    """Returns TAKEN, WAITS or ALONE."""
    if routing == ROUTING_EXEC:
        return _try_exec(client)
    if client.subscribed or client.engine.calls_observed:  # Python shows the monitors what reaches no node
        return ALONE
    if routing == ROUTING_IN_PYTHON:
        return _try_without_python(client, command)

    if routing not in (ROUTING_SELECT, ROUTING_CACHING) or not client._may_answer_ahead():
        return ALONE
    if not (try_select(client) if routing == ROUTING_SELECT else _try_caching(client)):
        return ALONE
    return _confirm_setting(client)


cdef int _try_without_python(Client client, Command command) except -1:
    """Returns TAKEN, WAITS or ALONE."""
    cdef int outcome = try_switch(client, command) if client.tracking_switch is not None and client._may_answer_ahead() else ALONE
    if outcome != ALONE:
        return _confirm_setting(client) if outcome == TAKEN else WAITS
    return TAKEN if _answers_from_memory(client, command) else try_gatherer(client, command)


cdef int _confirm_setting(Client client) except -1:
    cdef Py_ssize_t mark = client.out.used_bytes
    _cork(client)
    client.reply_ok()
    client.mute(mark)
    client._keep_in_turn(mark)
    return TAKEN


cdef bint _answers_from_memory(Client client, Command command) except -1:
    cdef bytes reply = known_reply(client, command) if client._may_answer_ahead() else None
    cdef Py_ssize_t mark = client.out.used_bytes
    if reply is None:
        return False

    buf_append(&client.out, <const char *> reply, len(reply))
    client.mute(mark)
    client._keep_in_turn(mark)
    return True


cdef bint _try_caching(Client client) except -1:
    lead = None if is_paused(client) else client.pool.leads.get(span_bytes(client.argv[2]).lower())
    if lead is not None:
        client.lead = lead
    return lead is not None


cdef int _run_alone(Client client, Command command, int routing) except -1:
    """Runs a command while the client has no other under way."""
    if client.first != client.next:
        return client._wait_for_replies(0)
    refusal = refusal_of(client, command, client.transaction is not None)
    if refusal is not None:
        client._reject(command, refusal)
        return TAKEN
    if client.pool.hot is not None and may_write(command):
        client.pool.hot.wrote(-1)
    client._count(command)
    client.last_answer = None
    try:
        if _try_compiled(client, command, routing):
            return TAKEN
    finally:
        client._forget_answered()
    words = client.arguments()
    client.blocked, client.in_python = True, [words]
    client.pool.handle_in_python(client, command.name, words)  # a task that it starts ends the pump's run by itself
    return TAKEN


cdef bint _try_compiled(Client client, Command command, int routing) except -1:
    if client.pool.tracks:  # Python keeps invalidations and replies in order
        return False
    if routing == ROUTING_EXEC:
        return try_watched_exec(client)
    if routing == ROUTING_WATCH:
        return try_watch(client, command)
    return routing == ROUTING_BLOCKING and can_block(client, command) and try_blocking(client, command)


cdef int _run_here(Client client, Span request, Py_ssize_t *taken_bytes) except -1:
    """Has the router's own Session execute the request in argv. Returns TAKEN."""
    cdef bint uses_lead = client.lead is not None and not span_is(client.argv[0], "CLIENT")
    cdef Py_ssize_t mark = client.out.used_bytes
    parser_restart(&client.parser)
    client.input_at = request.at
    Session._process(client, request.at, request.len_bytes, taken_bytes, 1)

    client._keep_in_turn(mark)
    if uses_lead:
        _use_up_lead(client)
    return TAKEN


# A command that reaches no node uses up CLIENT CACHING too.
cdef inline void _use_up_lead(Client client) noexcept:
    if client.transaction is None and not client.blocked:
        client.lead = None


# Returns False if the client must get the error after all, because a close would make it resend an earlier write.
cdef bint _close_without_reply(Client client, bytes error) except -1:
    cdef str reason = error.partition(b": ")[2].rstrip().removesuffix(ErrorCause.REPLY_LOST.mark).decode("latin-1")
    if client.would_repeat_write:
        return False

    client.is_dismissed = True
    client.close_after_reply(reason)
    if client.pump is not None:
        client.pump.note_dropped_reply(client, reason)
    return True


cdef class Client(Pipeline):
    cdef int _process(
        self, const uint8_t *data, Py_ssize_t len_bytes, Py_ssize_t *consumed_bytes, int command_budget
    ) except -1:
        cdef Py_ssize_t taken_bytes
        cdef int outcome
        cdef bint waits = self.tried_end > self.first  # they may come back into the input, ahead of these bytes
        if waits:
            self._wait_for_replies(0)
        elif self.tracking_switch is not None:
            waits = end_overdue_pause(self) == WAITS

        cdef Py_ssize_t end_bytes = 0 if waits else len_bytes
        if self.in_at == self.inbuf.used_bytes:
            self.note_piece(len_bytes)

        while consumed_bytes[0] < end_bytes:
            if self.retry_count:
                self._wait_for_replies(0)
            if self.closing or self.blocked or self.stalled or self.retry_count or self.is_dismissed:
                if self.is_dismissed and not self.has_request_under_way and self.owes_all_replies():
                    consumed_bytes[0] += self._refuse_all(span_of(data + consumed_bytes[0], len_bytes - consumed_bytes[0]))
                waits = True
                break
            if _ends_turn(self, command_budget) or self.out.used_bytes - self.out_sent > OUTPUT_PAUSE_BYTES:
                self.more = True
                if self.engine.ticks_mark >= self.slice_end_ticks:
                    _report_subscription(self, span_of(data + consumed_bytes[0], len_bytes - consumed_bytes[0]))
                break
            taken_bytes = 0
            outcome = self._next(span_of(data + consumed_bytes[0], len_bytes - consumed_bytes[0]), &taken_bytes)
            consumed_bytes[0] += taken_bytes
            if outcome != TAKEN:
                waits = outcome == WAITS
                break
            command_budget -= 1
            if command_budget & 15 == 0 and self.engine.tick_source != NULL:
                self.engine.ticks_mark = self.engine.tick_source()  # forwarded commands are not timed
            if self.engine.ticks_mark >= self.slice_end_ticks:
                command_budget = min(command_budget, 0)
        if waits:
            if self.blocked or self.in_waiting or (self.waits and self.wake_at == 0):
                _report_subscription(self, span_of(data + consumed_bytes[0], len_bytes - consumed_bytes[0]))
            if len_bytes - consumed_bytes[0] > RECEIVED_BYTES:
                self._set_reading(False)
        elif self.read_paused:
            self._set_reading(True)
        if self.is_corked and not _awaits_node(self) and not _goes_on(self):
            self.is_corked = False
        self.last_answer = None
        return 0

    cdef int _next(self, Span input, Py_ssize_t *taken_bytes) except -1:
        """Takes one request from the front of the input. TAKEN, WAITS or UNFINISHED."""
        cdef Parser *parser = &self.parser
        cdef Py_ssize_t size
        cdef int outcome = parser_step(parser, input, &unauthenticated_limits if must_log_in(self) else &self.engine.limits)
        if outcome != PARSE_DONE:
            return _take_no_request(self, outcome, input, taken_bytes)
        size = parser.at_bytes
        self.argv = parser.argv + parser.argv_base
        self.argc = <int> parser.argc
        cdef Command command = find_command(self)  # only once, because it replaces the name of a renamed command
        outcome = _refuse_if_too_large(self, command) if size > UNCHECKED_BYTES or parser.arrived.used_bytes > 0 else ADMITTED
        if outcome == ADMITTED:
            outcome = _take(self, command, span_of(input.at, size))
        if outcome == LEADS_RUN:
            outcome = _take_run(self, command, input, taken_bytes)
            size = max(size, taken_bytes[0])
        if outcome == WAITS:
            parser_restart(parser)
            return WAITS
        if outcome == OWN:
            return _run_here(self, span_of(input.at, size), taken_bytes)
        if self.lead is not None and not span_is(self.argv[0], "CLIENT"):
            _use_up_lead(self)
        note_taken(self)
        taken_bytes[0] = size
        self.waits_ms = self.last_leaver = 0
        if parser.arrived.used_bytes > 0:
            parser_drop_arrived(parser, &self.keyspace.store.values)
        parser_restart(parser)
        return TAKEN

    cdef Py_ssize_t _refuse_all(self, Span input) except -1:
        """Answers the rest of a dismissed client's pipeline with errors, and takes all the input."""
        cdef Parser *parser = &self.parser
        cdef Py_ssize_t at = 0
        cdef int outcome
        while at < input.len_bytes:
            parser_restart(parser)
            outcome = parser_step(parser, span_of(input.at + at, input.len_bytes - at), &self.engine.limits)
            if outcome == PARSE_MORE or outcome == PARSE_BROKEN:
                break

            at += parser.at_bytes
            self.drop_arguments()
            if outcome != PARSE_EMPTY:
                self._refuse(NOT_EXECUTED[1:-2])

        self.drop_arguments()
        parser_restart(parser)
        return input.len_bytes

    def gather(self, slots, join, request=None, int reply_count=1, patience=None):
        """For a gatherer: asks the owner of each slot. Returns False if one of them has no connection with room, and none was asked.

        Args:
            join: callable(encoded replies, in the order of the slots) that returns the client's reply, or None if Python must ask
                anew.
            request: what the nodes get, or a sequence with that for each slot. None: the client's command.
            reply_count: how many replies each request has.
            patience: a Patience, for a question that goes on without the nodes that are late.
        """
        return gather(self, slots, join, request, reply_count, patience)

    @property
    def has_request_under_way(self):
        return self.first != self.next or self.blocked

    @property
    def has_sent_write(self):
        """Whether any of its requests so far may have changed data."""
        if self.all_writes_end or self.has_written_alone or self.written[0] | self.written[1] | self.written[2] | self.written[3]:
            return True
        return self.command is not None and may_write(self.command)

    def on_lost_reply(self, uint64_t number, bytes error not None):
        """A request has run, and its reply found no room. After an error a write would count as not done, so the client is closed."""
        if self.closing:
            return
        if may_write(self.command) if self.attempt is not None else not self.requests[number & (self.room - 1)].reads:
            _close_without_reply(self, error)

    def pending_writes(self):
        """The keys of all its writes that have arrived, and are not answered yet."""
        cdef RequestKeys keys = RequestKeys(self, True)
        keys.add_unanswered()
        keys.add_input()
        return keys

    cdef bint _is_paused(self, uint32_t flags) except -1:
        """Stalls the client if CLIENT PAUSE holds a command with these flags."""
        cdef int mode = self.engine.review_pauses()
        self.stalled = mode == PAUSE_ALL or (mode == PAUSE_WRITE and flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) != 0)
        return self.stalled

    cdef int _send_deferred(self) except -1:
        return send_deferred(self, &self.publisher)

    cdef bint _takes_back(self, uint64_t number, Span outcome) except -1:
        return takes_back(self, number, outcome)

    cdef int _keep_part(self, int first, int words) except -1:
        return keep_part(self, first, words)

    cdef int _write_joined(self, Request *head) except -1:
        return write_batch(self, head) if head.join == ROUTING_EXEC else write_joined(self, head)

    # ---------------------------------------------------------------------------------------- transactions

    def take_transaction(self):
        """Ends the transaction for EXEC, and returns its contents.

        Returns:
            The slot of its keys (-1: no keys, -2: several slots), and the commands as lists of words.
        """
        cdef Transaction transaction = self.transaction
        self.transaction, self.in_python = None, transaction.queued
        if transaction.slot != SEVERAL_SLOTS:
            self.wrote_to(max(transaction.slot, 0))
        return transaction.slot, commands_in(transaction.queued)

    def set_transaction_slots(self, slots):
        """Says which slots the queued keys have, after their database has changed its kind."""
        self.transaction.slot = NO_SLOT
        for slot in slots:
            self.transaction.note_slot(slot)

    @property
    def queued(self):
        """The commands since MULTI, as lists of words."""
        return [] if self.transaction is None else commands_in(self.transaction.queued)

    @property
    def transaction_aborted(self):
        """Whether EXEC will refuse: a command could not be queued."""
        return self.transaction is not None and self.transaction.broken

    @property
    def transaction_uses_channels(self):
        """Whether a queued command may publish, or ask about subscribers."""
        return self.transaction is not None and self.transaction.some_flags & (FLAG_PUBSUB | FLAG_MAY_REPLICATE) != 0

    @property
    def is_watching(self):
        return self.node_watch is not None

    def unwatch(self):
        """Ends its WATCH, if it has one."""
        if self.node_watch is not None:
            end_watch(self)

    # --------------------------------------------------------------------------- commands that run alone

    def finish(self, bytes reply not None):
        """Answers the command that runs alone, with an encoded reply."""
        cdef Py_ssize_t mark = self.out.used_bytes
        if not self.blocked or self.closing:
            return
        cdef bint has_written = self.command is None or may_write(self.command)
        if has_written and reply.startswith(b"-") and ErrorCause.REPLY_LOST.explains(reply) and _close_without_reply(self, reply):
            return

        self.has_written_alone |= has_written and self.reply_mode == REPLIES_ON
        if self.pool.hot is not None and has_written:
            self.pool.hot.wrote(-1)  # the write went over a separate connection

        if reply.startswith(b"-"):
            self._count_error(reply)
        if self.pump is not None:
            self.pump._lend(self)
        Pipeline._write_reply(self, span_of(PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply)))
        self.mute(mark)
        self.blocked, self.on_resume = False, None
        self.stop_waiting()
        self._speak()
        if self.waker is not None and (self.leaves or self.waiting_bytes() > 0):
            self.waker(self)
