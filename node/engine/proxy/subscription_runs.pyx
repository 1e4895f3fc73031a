"""The commands that subscribe and unsubscribe and follow each other in a client's input, a *run*.

Redis runs them in one go, so only their sum must reach the nodes, and it takes one round trip. A run has one kind of subscription,
and either adds names or removes some. One that changes nothing needs no node.
"""

from node.engine.memory.buf cimport buf_append
from node.engine.memory.span cimport span_of
from node.engine.proxy.checks cimport is_permitted
from node.engine.proxy.lookup cimport next_command, takes_runs
from node.engine.requests.pubsub cimport CHANNELS, PATTERNS, SHARD_CHANNELS, PubSub, Subscriptions
from node.engine.requests.replies cimport REPLIES_ON

from node.engine.requests.reply import CommandError

cdef enum:
    RUN_BYTES_MAX = 16 * 1024  # beyond its first command

# Each command's kind, and whether it subscribes.
cdef dict COMMANDS = {
    "subscribe": (CHANNELS, True),
    "psubscribe": (PATTERNS, True),
    "ssubscribe": (SHARD_CHANNELS, True),
    "unsubscribe": (CHANNELS, False),
    "punsubscribe": (PATTERNS, False),
    "sunsubscribe": (SHARD_CHANNELS, False),
}
cdef dict NO_NAMES = {}


cdef SubscriptionRun read_run(Pipeline client, Command command, Span input):
    """The run that begins with the command in argv, at the front of `input`. It leaves another request in argv."""
    cdef SubscriptionRun run = SubscriptionRun.__new__(SubscriptionRun)
    run.kind = COMMANDS[command.name][0]
    run.steps, run.added, run.removed = [], {}, {}
    run._take(client, command)

    while takes_runs(client):
        command = next_command(client, span_of(input.at + run.len_bytes, input.len_bytes - run.len_bytes), RUN_BYTES_MAX - run.len_bytes)
        if command is None or command.name not in COMMANDS or not is_permitted(client, command) or not run._take(client, command):
            break
    return run


cdef class SubscriptionRun:
    cdef bint _take(self, Pipeline client, Command command) except -1:
        """Adds the command in argv. Returns False if it must begin another run."""
        cdef dict held = NO_NAMES if client.subscriptions is None else (<Subscriptions> client.subscriptions).names[self.kind]
        cdef list names = client.arguments()[1:]
        cdef bint subscribes
        cdef int kind
        kind, subscribes = COMMANDS[command.name]
        if kind != self.kind or (self.removed and (subscribes or not names)):
            return False

        if subscribes:
            for name in names:
                if name not in held:
                    self.added[name] = None
        elif not _remove(self, names or [*held, *self.added], held):
            return False

        self.steps.append((command, subscribes, names))
        self.len_bytes += client.parser.at_bytes
        return True

    cdef bytes refusal(self, Pipeline client):
        """The encoded error if the router has no room for all that it subscribes to; otherwise None."""
        cdef Py_ssize_t count = 0
        for _, subscribes, names in self.steps:
            count += len(<list> names) if subscribes else 0
        try:
            (<PubSub> client.engine.observer.pubsub)._check_room(count)
        except CommandError as error:
            return b"-%b\r\n" % error.failure.text
        return None

    cdef int answer(self, Pipeline client, bytes error) except -1:
        """Runs the commands in the router's own engine, which writes the replies. With an error, those that subscribe get that."""
        own = client.engine.observer.pubsub
        for _, subscribes, names in self.steps:
            if not subscribes:
                own.unsubscribe(client, self.kind, names)
            elif error is None:
                own.subscribe(client, self.kind, names)
            else:
                client._count_error(error)
                if client.reply_mode == REPLIES_ON:
                    buf_append(&client.out, <const char *> error, len(error))
        return 0


# Returns False, and changes nothing, if the run would then both add and remove.
cdef bint _remove(SubscriptionRun run, list names, dict held) except -1:
    cdef list ended = [name for name in names if name in held]
    if ended and run.added:
        return False

    for name in names:
        run.added.pop(name, None)
    for name in ended:
        run.removed[name] = None
    return True
