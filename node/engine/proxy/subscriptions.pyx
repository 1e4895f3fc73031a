"""Takes the commands that subscribe and unsubscribe, tells the nodes, and answers when those have confirmed.

Job queues subscribe once for each job, so this part is compiled. router/proxy/pubsub.py describes the whole, and adds all that
concerns connections, routes, refusals and timeouts.
"""

from libc.stdint cimport int64_t, uint8_t

from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_of
from node.engine.proxy.forwarding cimport Client
from node.engine.proxy.subscription_runs cimport SubscriptionRun
from node.engine.proxy.uplink_requests cimport UplinkRequests, share_commands
from node.engine.requests.engine cimport Engine
from node.engine.requests.pubsub cimport KINDS, SHARD_CHANNELS

from functools import partial

from node.engine.proxy.messages import push_message
from node.engine.requests.withheld_channels import topic_of

cdef enum:
    HELD_BYTES_MAX = 1 << 20  # of messages that wait for a confirmation


cdef class Subscription:
    """One client's channel or pattern."""

    cdef readonly int kind
    cdef readonly bytes name
    cdef object receiver

    @property
    def slot(self):
        """The slot at whose owner the proxy publishes for it."""
        return slot_of_span(span_of(<const char *> self.name, len(self.name))) if self.kind == SHARD_CHANNELS else 0


cdef class Change:
    """A run of commands that subscribe or unsubscribe, until it is answered."""

    cdef readonly Client client
    cdef readonly bint adds
    cdef readonly int64_t begun_ms
    cdef readonly list subscriptions  # those that it adds or removes
    cdef readonly set awaited  # the nodes that have yet to confirm it. None stands for the owner of a slot that has none
    cdef SubscriptionRun run
    cdef set topics  # those of its subscriptions, which decide the nodes that are told of it
    cdef set confirmed  # the connections on which it is in force
    cdef list held  # the messages that must not overtake its reply; None: there are none
    cdef Py_ssize_t held_bytes

    def hold(self, backend, bytes message):
        if self.held is None or self.held_bytes > HELD_BYTES_MAX:  # the subscription then begins later, but has no gap
            self.held = []
            self.held_bytes = 0
        if backend in self.confirmed:
            self.held.append(message)
            self.held_bytes += len(message)


cdef Change _new_change(Client client, SubscriptionRun run, list subscriptions):
    cdef Change change = Change.__new__(Change)
    change.client = client
    change.adds = not run.removed
    change.run = run
    change.subscriptions = subscriptions
    change.begun_ms = client.engine.monotonic_ms
    change.confirmed = set()
    change.awaited = set()
    return change


cdef bint _wants(UplinkRequests uplink, set topics) except -1:
    cdef Py_ssize_t topic
    for topic in topics:
        if <uint8_t> uplink.wanted[topic]:
            return True
    return False


cdef class SubscriptionChanges:
    """The subscriptions of the clients of one Identity, and the commands that are changing them.

    The router's own engine keeps each client's names too. It writes the confirmations, and applies Redis's limits and counters.

    A subclass has `commands_for`, `on_error` and `on_withdrawn`.
    """

    cdef readonly Engine engine
    cdef readonly object routes
    cdef readonly tuple receivers  # by kind: see ListeningBackend
    cdef readonly tuple counts  # by kind: name -> the number of clients that the nodes are told
    cdef readonly dict confirmed  # client -> (kind, name) -> Subscription
    cdef readonly dict changes  # client -> Change
    cdef readonly dict uplinks  # by address
    cdef public int64_t used_ms  # when it last had a client
    cdef object _on_answered
    cdef object _source  # the owner of slot 0
    cdef frozenset _primaries

    def __init__(self, Engine engine not None, routes, on_answered):
        """
        Args:
            on_answered: called with the client after the reply to its command.
        """
        self.engine = engine
        self.receivers = tuple([{} for _ in range(KINDS)])
        self.counts = tuple([{} for _ in range(KINDS)])
        self.confirmed = {}
        self.changes = {}
        self.uplinks = {}
        self.used_ms = engine.monotonic_ms
        self._on_answered = on_answered
        self.set_routes(routes)

    def set_routes(self, routes):
        self.routes = routes
        self._source = routes.owner(0)
        self._primaries = frozenset(routes.owners)

    # --------------------------------------------------------------------------------------------- clients

    def subscribe(self, Client client not None, SubscriptionRun run not None):
        """Answers the blocked client when the subscriptions are in force at the nodes."""
        cdef Change change = _new_change(client, run, [])
        cdef Subscription added
        for name in run.added:
            added = Subscription.__new__(Subscription)
            added.kind = run.kind
            added.name = name
            added.receiver = partial(Change.hold, change)
            (<dict> (<dict> self.receivers[run.kind]).setdefault(added.name, {}))[added.receiver] = None
            change.subscriptions.append(added)
        self._begin(change)

    def unsubscribe(self, Client client not None, SubscriptionRun run not None):
        """Answers the blocked client after the earlier messages."""
        self._begin(_new_change(client, run, self._take(client, run)))

    def drop(self, Client client not None, SubscriptionRun run not None):
        """Like `unsubscribe`, at once and without a reply."""
        self._withdraw(self._take(client, run))

    def serves(self, Client client not None):
        """Whether it has a subscription of this client."""
        return bool(self.confirmed.get(client))

    def forget(self, Client client not None):
        """Ends all that a client has, without a reply."""
        cdef dict known = self.confirmed.pop(client, None)
        cdef list ended = list(known.values()) if known else []
        cdef Change change = self.changes.pop(client, None)
        if change is not None and change.adds:
            ended += change.subscriptions
        elif change is not None:
            self._stop_receiving(change.subscriptions)
        if ended:
            self._withdraw(ended)

    cdef list _take(self, Client client, SubscriptionRun run):
        cdef dict known = self.confirmed.get(client)
        if known is None:
            return []
        keys = [(run.kind, name) for name in run.removed]
        return [known.pop(key) for key in keys if key in known]

    # --------------------------------------------------------------------------------------------- changes

    cdef int _begin(self, Change change) except -1:
        self.changes[change.client] = change
        self.used_ms = change.begun_ms
        if not change.subscriptions:
            return self._confirm(change)

        done = partial(SubscriptionChanges.on_reply, self, change)
        change.topics = self._tell_nodes(change.run.kind, change.subscriptions, 1 if change.adds else -1, done)
        self.review(change)
        return 0

    cpdef review(self, Change change):
        """Finds the nodes that the change waits for, and confirms it if there is none."""
        cdef set needed = self._sources_of(change)
        cdef UplinkRequests uplink
        cdef bint is_useful
        change.awaited = {address for address in needed if address not in self.uplinks}
        for uplink in self.uplinks.values():
            if (uplink.is_in_force and not _wants(uplink, change.topics)) or uplink.backend in change.confirmed:
                continue
            is_useful = uplink.address in self._primaries if uplink.is_in_force else change.adds
            if (is_useful and not uplink.is_late) or uplink.address in needed:
                change.awaited.add(uplink.address)
        if not change.awaited:
            self._confirm(change)

    cdef set _sources_of(self, Change change):
        if not change.adds:
            return set()
        if change.run.kind != SHARD_CHANNELS:
            return {self._source}
        return {self.routes.owner(each.slot) for each in change.subscriptions}

    def on_reply(self, Change change not None, UplinkRequests uplink not None, bytes error not None):
        """A node has answered the commands of this change. `error` is empty if it has taken them."""
        if error:
            self.on_error(change, uplink, error)
            return

        change.confirmed.add(uplink.backend)
        change.awaited.discard(uplink.address)
        if not change.awaited and self.changes.get(change.client) is change:
            self._confirm(change)

    cdef int _confirm(self, Change change) except -1:
        cdef bytes refusal = change.run.refusal(change.client)
        if refusal is not None and change.adds:
            self.refuse(change, refusal)
            return 0

        change.run.answer(change.client, refusal)
        if change.adds:
            self._begin_receiving(change)
        else:
            self._stop_receiving(change.subscriptions)
        return self._finish(change.client)

    def refuse(self, Change change not None, bytes error not None):
        """Takes back a change that adds subscriptions, and answers with this error."""
        self._withdraw(change.subscriptions)
        change.subscriptions = []
        change.run.answer(change.client, error)
        self._finish(change.client)

    cdef int _finish(self, Client client) except -1:
        del self.changes[client]
        client.finish(b"")
        self._on_answered(client)
        return 0

    cdef int _begin_receiving(self, Change change) except -1:
        cdef Client client = change.client
        cdef dict known = self.confirmed.setdefault(client, {})
        cdef dict receivers
        cdef Subscription each
        for each in change.subscriptions:
            receivers = (<dict> self.receivers[each.kind])[each.name]
            del receivers[each.receiver]
            each.receiver = client
            receivers[each.receiver] = None
            known[each.kind, each.name] = each

        for message in change.held or ():
            push_message(client, message)
        return 0

    cdef int _stop_receiving(self, list subscriptions) except -1:
        cdef Subscription each
        cdef dict by_name, receivers
        for each in subscriptions:
            by_name = self.receivers[each.kind]
            receivers = by_name[each.name]
            del receivers[each.receiver]
            if not receivers:
                del by_name[each.name]
        return 0

    cdef int _withdraw(self, list subscriptions) except -1:
        cdef int kind
        self._stop_receiving(subscriptions)
        for kind in range(KINDS):
            of_kind = [each for each in subscriptions if (<Subscription> each).kind == kind]
            if of_kind:
                self._tell_nodes(kind, of_kind, -1, self.on_withdrawn)
        return 0

    # Adds `step` to the number of clients of each name. Returns their topics.
    cdef set _tell_nodes(self, int kind, list subscriptions, int step, done):
        cdef dict counts = self.counts[kind]
        cdef dict changed = {}
        cdef set topics = set()
        cdef Subscription each
        cdef UplinkRequests uplink
        for each in subscriptions:
            topics.add(topic_of(kind, each.name))
            count = changed[each.name] = counts.get(each.name, 0) + step
            if count:
                counts[each.name] = count
            else:
                del counts[each.name]

        cdef list for_all = share_commands(kind, changed) if len(topics) == 1 else None
        for uplink in self.uplinks.values():
            if _wants(uplink, topics):
                uplink.send(for_all or self.commands_for(uplink, kind, changed), done)
        return topics
