"""Leads each command that subscribes or unsubscribes to the subscriptions of its client's user (subscriptions.pyx)."""

from node.engine.proxy.forwarding cimport Client
from node.engine.proxy.subscription_runs cimport SubscriptionRun
from node.engine.requests.pubsub cimport PATTERNS


cdef class Subscribers:
    """The clients of a router that have subscriptions, or are about to."""

    cdef readonly dict used  # client -> its SharedSubscriptions, one for each user that it has been
    cdef dict _shared
    cdef dict _monitors
    cdef object _changes
    cdef object _find_shared
    cdef object _gets_events

    def __cinit__(self, dict shared not None, dict monitors not None, changes, find_shared, gets_events):
        """
        Args:
            shared: the SharedSubscriptions so far, by Pool.links.
            monitors: has the clients that have sent MONITOR.
            changes: the router's StateChanges.
            find_shared: callable(client) that returns where its present user subscribes, in any case.
            gets_events: callable(kind, name): whether this subscription may get keyspace events.
        """
        self.used = {}
        self._shared = shared
        self._monitors = monitors
        self._changes = changes
        self._find_shared = find_shared
        self._gets_events = gets_events

    def take(self, Client client not None):
        """Takes the run of commands that the compiled path has passed up. The client stays blocked until their replies."""
        cdef SubscriptionRun run = <SubscriptionRun?> client.subscription_run
        client.subscription_run = None

        cdef list former = self.used.get(client) or []
        shared = self._shared.get(client.pool.links)
        if shared is None or (former and shared not in former):
            shared = self._find_shared(client)
        former = [each for each in former if each is not shared]
        self.used[client] = [*former, shared]

        self._changes.begin(client, hears_writes=self._hears_writes(run.kind, run.added))
        if not run.removed:
            shared.subscribe(client, run)
            return

        for each in former:
            each.drop(client, run)
        shared.unsubscribe(client, run)

    cdef bint _hears_writes(self, int kind, dict names) except -1:
        cdef bytes name
        for name in names:
            if (kind == PATTERNS or name.startswith(b"__")) and self._gets_events(kind, name):
                return True
        return False

    def on_answered(self, Client client not None):
        """Call it after the replies to the commands of `take`."""
        cdef list kept = []
        for shared in <list> self.used.pop(client):
            if shared.serves(client):
                kept.append(shared)
            else:
                shared.forget(client)
        if kept:
            self.used[client] = kept

        self.note_listening(client)
        self._changes.end(client)

    cpdef note_listening(self, Client client):
        """Call it when the client's protocol, subscriptions or MONITOR have changed."""
        cdef bint subscribes = client in self.used
        client.subscribed = subscribes and client.resp == 2
        client.listens = subscribes or client in self._monitors
