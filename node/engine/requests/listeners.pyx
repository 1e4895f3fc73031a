"""Delivers the engine's events to the clients that subscribed to them.

    a command ran       -> MONITOR; which keys a tracked client has read
                        -> which keys are read most (hot_keys.pyx)
    a key has changed   -> client-side caches; keyspace notifications
    a key expired or was evicted  -> the same
"""

from node.engine.data.entries cimport GONE_EVICTED
from node.engine.structures.whole_databases cimport named_database
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint_quietly
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.requests.engine cimport Engine
from node.engine.requests.hot_keys cimport HotKeys
from node.engine.requests.pubsub cimport PubSub, repeats_primary
from node.engine.requests.registry cimport FLAG_ADMIN, FLAG_NOSCRIPT, FLAG_PUBSUB, FLAG_READONLY, Command
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.session cimport Session
from node.engine.requests.tracking cimport Tracker, Tracking

from node.engine.structures.whole_databases import prefix_of
from node.engine.requests.key_events import events_of, events_of_write, field_messages, fields_of, with_overwrites
from node.engine.requests.pubsub import publish_notification

cdef Py_ssize_t KEYS_PER_BATCH = 8192  # events are built for this many keys between checkpoints
cdef dict ESCAPES = {
    7: b"\\a", 8: b"\\b", 9: b"\\t", 10: b"\\n", 13: b"\\r", 34: b'\\"', 92: b"\\\\",
}
cdef list QUOTED = [ESCAPES.get(code) or (b"%c" % code if 32 <= code < 127 else b"\\x%02x" % code) for code in range(256)]
cdef enum:
    QUOTED_BYTES_PER_BATCH = 4096


cdef frozenset FIELD_CHANNELS = frozenset("STIV")
cdef frozenset CHANNELS = FIELD_CHANNELS | {"K", "E"}
cdef frozenset NO_COMMANDS = frozenset("xem")  # event classes that are not caused by a write command


# Empties a list or a dict. Freeing a million objects at once would hold the thread.
cdef int _free_in_steps(object items) except -1:
    while items:
        if isinstance(items, list):
            (<list> items).pop()
        else:
            items.popitem()
        checkpoint_quietly(LOOKUP_WORK)
    return 0


# Appends a blank and the quoted word, as MONITOR shows it.
cdef int _append_quoted(bytearray line, bytes word) except -1:
    cdef Py_ssize_t at
    line += b' "'
    for at in range(0, len(word), QUOTED_BYTES_PER_BATCH):
        part = word[at : at + QUOTED_BYTES_PER_BATCH]
        line += part if part.isalnum() else b"".join([QUOTED[byte] for byte in part])
        checkpoint_quietly(LOOKUP_WORK + ITEM_WORK * len(part))
    line += b'"'
    return 0


# The running command with the key names that its client uses.
cdef list _own_words(Session session):
    cdef list words = session.arguments()
    cdef Py_ssize_t index
    for index in session.stored_name_indexes(session.command):
        words[index] = words[index].removeprefix(session.key_prefix.text)
        checkpoint_quietly(LOOKUP_WORK)
    return words


cdef inline bint _routers_listen(Listeners listeners) noexcept:
    return listeners.pubsub.of_routers.subscription_count > 0 and not repeats_primary(listeners.engine)


cdef inline bint _has_subscribers(Listeners listeners) noexcept:
    return listeners.pubsub.subscription_count > 0 or _routers_listen(listeners)


cdef int _publish_event(PubSub pubsub, str letters, bytes event, bytes key, int database, list fields) except -1:
    if "K" in letters:
        publish_notification(pubsub, b"__keyspace@%d__:%b" % (database, key), event)
    if "E" in letters:
        publish_notification(pubsub, b"__keyevent@%d__:%b" % (database, event), key)
    if fields is not None and not FIELD_CHANNELS.isdisjoint(letters):
        for channel, message in field_messages(letters, event, key, database, fields):
            publish_notification(pubsub, channel, message)
    return 0


# The database and the name by which a proxy's clients know a stored key.
cdef tuple _as_at_proxy(Engine engine, int database, bytes key):
    cdef int whole = named_database(span_of(<const char *> key, len(key)))
    if whole >= 0 and database == 0:
        layout = engine.database_layout
        if layout.is_whole(whole) if layout.isolated else whole > 0:  # without the setting, only routers know
            return whole, key.removeprefix(prefix_of(whole))
    return database, key


cdef class Listeners(HotKeys):
    def __cinit__(self, Engine engine not None):
        self.engine = engine
        self.pubsub = PubSub(of_routers=PubSub())
        self.tracking = Tracking()
        self.monitors = {}
        self._postponed = {}
        self.sampled_keys = []
        self.notified = ""
        self._classes = frozenset()
        self._keys = []
        self._besides = []
        self._made = {}
        self._removed = {}
        self._retyped = {}
        self._fields = {}

    def review(self):
        """Makes the engine report only the events that are needed. Call it after the listeners have changed."""
        cdef bint tracks = len(self.tracking.trackers) > 0
        cdef bint follows = tracks or not self._classes <= NO_COMMANDS
        self.engine.observe(
            calls=tracks or len(self.monitors) > 0 or self.left > 0,
            keys=follows,
            ends=tracks or not self._classes.isdisjoint("xehg"),
        )
        self.engine.keyspace.on_removed = self._on_removed if follows else None
        self.engine.keyspace.on_new = self._on_new if "n" in self._classes or "o" in self._classes else None
        self.engine.keyspace.on_retyped = self._on_retyped if "c" in self._classes else None
        self.engine.keyspace.on_missed = self._on_missed if "m" in self._classes else None

    def monitor(self, Session session not None):
        """MONITOR: sends every command to this client from now on."""
        self.monitors[session] = None
        session.monitors = True
        self.review()

    def relay(self, receiver not None):
        """A proxy's MONITOR: calls `receiver` with the session and the line of each command that runs in this process."""
        self.monitors[receiver] = None
        self.review()

    def stop_relaying(self, receiver not None):
        self.monitors.pop(receiver, None)
        self.review()

    def notify(self, str classes not None):
        """Sets notify-keyspace-events. Each class must be given by its own letter.

        Args:
            classes: nothing is published without a letter for channels: K, E, or S, T, I, V for the fields of hashes.
        """
        enabled = "" if CHANNELS.isdisjoint(classes) else classes
        self.notified = enabled
        self._classes = frozenset(enabled) - CHANNELS
        self.review()

    cdef int forget(self, object session) except -1:
        cdef Session gone = session
        if gone.subscriptions is not None:
            self.pubsub.forget(gone)
        if gone.tracking is not None:
            self.tracking.stop(gone.tracking)
            self.review()
        if gone.monitors:
            gone.monitors = False
            del self.monitors[gone]
            self.review()
        return 0

    # A message is never pushed inside a reply. It is sent after the running command.

    cdef int postpone(self, object session, bytes message) except -1:
        cdef bytearray messages = self._postponed.get(session)
        if messages is None:
            self._postponed[session] = bytearray(message)
        else:
            messages += message
        return 0

    cdef int catch_up(self) except -1:
        cdef Session session
        cdef bytearray messages
        cdef dict postponed = self._postponed
        if not postponed:
            return 0
        self._postponed = {}
        for session, messages in postponed.items():
            session.postponed_bytes -= len(messages)
            session.pushed_bytes -= len(messages)
            session.push(span_of(<const char *> messages, len(messages)))
        return 0

    # ------------------------------------------------------------------------------------------- commands

    cdef int ran(self, object call) except -1:
        cdef Session session = call
        cdef Command command = session.command
        cdef Tracker tracker
        if session.apply_stream and session.fd < 0:  # of the streams, monitors see only the primary's
            return 0
        if self.left > 0 and command.flags & FLAG_READONLY and 0 < command.first_key == command.last_key:
            self.note(session.argv[command.first_key])
        if self._shown is session and command.name.startswith(("eval", "fcall")):  # a script that raises does not get here
            self._shown = None
        elif self.monitors and not command.flags & FLAG_ADMIN and session.ready_key is None:  # a retry is not shown again
            self._show(session)
        if session.tracking is not None:
            tracker = session.tracking
            # Of a read-only script, the keys that its commands read count, and not those that it declares.
            if command.flags & FLAG_READONLY and not command.flags & (FLAG_PUBSUB | FLAG_NOSCRIPT) and tracker.prefixes is None:
                if tracker.caching if tracker.opt_in else not (tracker.opt_out and tracker.caching):
                    self._remember(session)
            if tracker.caching and not session.running_script_or_multi and session.transaction is None:
                if not command.name.startswith("client|"):
                    tracker.caching = False
        return 0

    cdef int calls_others(self, object call) except -1:
        if self.monitors:
            self._shown = call
            self._show(self._shown)
        return 0

    cdef int _remember(self, Session session) except -1:
        cdef Command command = session.command
        if command.first_key > 0 and command.first_key == command.last_key:
            return self.tracking.remember(session, span_bytes(session.argv[command.first_key]))
        words = session.arguments()
        for index in command.spec.key_positions(words):
            self.tracking.remember(session, words[index])
            checkpoint_quietly(2 * LOOKUP_WORK)
        return _free_in_steps(words)

    cdef int _show(self, Session session) except -1:
        self.show(session, session.command.spec.redacted(_own_words(session)))
        return 0

    def show(self, Session session not None, list words not None):
        """Sends a command to the monitors. The caller has redacted its words."""
        cdef bytearray line
        context = self.engine.context
        now_us = self.engine.keyspace.now_ms * 1000 if context is None else context.clock_us()
        source = session.address.encode("utf-8", "surrogateescape") if session.id >= 0 else b"lua"
        if source.startswith(b"/"):
            source = b"unix:" + source.removesuffix(b":0")
        line = bytearray(b"+%d.%06d [%d %b]" % (now_us // 1_000_000, now_us % 1_000_000, session.database_number, source))
        for word in words:
            _append_quoted(line, word)
        line += b"\r\n"
        for monitor in list(self.monitors):
            if not isinstance(monitor, Session):
                monitor(session, bytes(line))
            elif (<Session> monitor).reply_mode == REPLIES_ON:  # monitor lines count as replies, because RESP2 has no pushes
                (<Session> monitor).push(span_of(<const char *> line, len(line)))

    # ----------------------------------------------------------------------------------------------- keys

    cdef int key_changed(self, int database, bytes key, bint changed, object call) except -1:
        if call is not None:  # collected for `wrote`, which runs after the command has reported all its keys
            self._keys.append((database, key, changed))
        elif changed and self.tracking.trackers:
            self.tracking.invalidate(database, key, None)
            self.due = True
        return 0

    cdef int did_besides(self, object call, const char *event, bytes key) except -1:
        self._besides.append((<bytes> event, key, (<Session> call).database))
        return 0

    cdef int did_to_fields(self, object call, const char *event, list fields) except -1:
        if not FIELD_CHANNELS.isdisjoint(self.notified):
            self._begin_facts()
            self._fields[<bytes> event] = fields
        return 0

    cdef int wrote(self, object call) except -1:
        cdef Session session = call
        cdef Command command = session.command
        cdef list keys = self._keys
        cdef list besides = self._besides
        cdef dict made = {}
        cdef dict removed = {}
        cdef dict retyped = {}
        cdef dict reported = {}
        cdef bint changed
        cdef int database
        cdef bytes key
        self._keys = []
        if besides:
            self._besides = []
        if self._counted == self.engine.counters.commands:  # otherwise _made and _removed belong to an earlier command
            made = self._made
            removed = self._removed
            if self._retyped or self._fields:
                retyped, reported, self._retyped, self._fields = self._retyped, self._fields, {}, {}
        if made:
            self._made = {}
        if removed:
            self._removed = {}
        written, words = keys, []
        keys = events_of_write(command.spec.event, keys, removed)
        if self.tracking.trackers:
            for database, key, changed in keys:
                if changed:
                    self.due = True
                    self.tracking.invalidate(database, key, session.tracking)
                    checkpoint_quietly(2 * LOOKUP_WORK)
            self.due = True
        if self._classes and _has_subscribers(self):
            words = session.arguments()
            for first in range(0, max(len(keys), 1), KEYS_PER_BATCH):
                batch = keys[first : first + KEYS_PER_BATCH]
                checkpoint_quietly(LOOKUP_WORK * len(batch))
                gone = removed if len(keys) <= KEYS_PER_BATCH else {each[:2]: None for each in batch if each[:2] in removed}
                events = events_of(command.spec, words, batch, made, gone, [] if first else besides)
                if not self._classes.isdisjoint("oc"):
                    events = with_overwrites(events, made, retyped)
                for kind, event, key, database in events:
                    names_fields = kind == "h" and not FIELD_CHANNELS.isdisjoint(self.notified)
                    self._notify(kind, event, key, database, fields_of(event, words, reported) if names_fields else None)
                    checkpoint_quietly(8 * LOOKUP_WORK)
        if len(written) > KEYS_PER_BATCH:
            for each in (keys, written, words, made, removed, retyped):
                _free_in_steps(each)
        return 0

    cdef int key_gone(self, int database, bytes key, int why) except -1:
        if why == GONE_EVICTED:
            return self._notify("e", b"evicted", key, database)
        return self._notify("x", b"expired", key, database)

    cdef int fields_expired(self, int database, bytes key, list fields, bint emptied) except -1:
        self._notify("h", b"hexpired", key, database, fields)
        return self._notify("g", b"del", key, database) if emptied else 0

    def key_deleted(self, int database, bytes key not None):
        """Publishes the event for a key that a Python handler has deleted."""
        self._notify("g", b"del", key, database)

    cdef int cleared(self, int database) except -1:
        return self.tracking.clear()

    cdef int end_turn(self) except -1:
        self.due = False
        if (self.pubsub.for_members.used_bytes or self.pubsub.for_shard.used_bytes) and self.pubsub.on_outgoing is not None:
            self.pubsub.on_outgoing()
        self.tracking.broadcast()
        self.due |= len(self.tracking.changed) > 0
        return 0

    # Callbacks of the keyspace. `review` installs them only while they are needed.

    def _on_new(self, int database, bytes key):
        self._begin_facts()
        self._made[(database, key)] = None
        self._notify("n", b"new", key, database)

    def _on_removed(self, int database, bytes key):
        self._begin_facts()
        self._removed[(database, key)] = None

    def _on_retyped(self, int database, bytes key):
        self._begin_facts()
        self._retyped[(database, key)] = True

    def _on_missed(self, int database, bytes key):
        self._notify("m", b"keymiss", key, database)

    cdef int _begin_facts(self) except -1:
        """Clears _made and _removed if they belong to an earlier command."""
        if self._counted != self.engine.counters.commands:
            self._counted = self.engine.counters.commands
            self._made, self._removed, self._retyped, self._fields = {}, {}, {}, {}
        return 0

    cdef int _notify(self, str kind, bytes event, bytes key, int database, list fields=None) except -1:
        if kind not in self._classes or not _has_subscribers(self):
            return 0
        if database >= self.engine.keyspace.shown_count:  # a hidden database, with the keys of a moving slot
            return 0
        if self.engine.database_layout.reserved is not None and self.engine.database_layout.is_surplus(database, key):
            return 0

        number, name = _as_at_proxy(self.engine, database, key)
        if self.engine.cluster:  # a replication group has whole databases only at its proxy
            database, key = number, name
        if self.pubsub.subscription_count > 0:
            _publish_event(self.pubsub, self.notified, event, key, database, fields)
        if _routers_listen(self):
            _publish_event(self.pubsub.of_routers, self.notified, event, name, number, fields)
        return 0
