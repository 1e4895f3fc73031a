"""Client-side caching: tracks which clients may have cached which keys, and sends them invalidations.

    key -> clients that have read it       removed at the invalidation, until a client reads the key again
    prefix -> clients in BCAST mode        needs no memory per key

As in Redis, the table has names without their databases. A key of a whole database has two: `a` for that database's clients, and
the stored name `{db1}:a`. A change invalidates both, and a BCAST client hears of those that it can use.

Above tracking-table-max-keys, the oldest keys are invalidated, 1 % of the limit at a time. That is always correct, and costs
their readers one more read.

RESP2 has no pushes, so a RESP2 client receives invalidations on a second, subscribed connection (REDIRECT).

Source: https://redis.io/docs/latest/develop/reference/client-side-caching/
"""

from bisect import bisect_left
from itertools import islice
from operator import itemgetter

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from node.engine.structures.whole_databases cimport NO_DATABASE, named_database
from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.span cimport span_of
from node.engine.requests.databases cimport layout_of, whole_database
from node.engine.requests.resp cimport resp_bulk, resp_prefixed
from node.engine.requests.session cimport Session


cdef enum:
    BROADCAST_KEYS_MAX = 8192  # in one turn
    KEPT_BYTES = 65536  # buffers up to this size are kept for the next message


# The client's name for a key of a whole database.
cdef inline bytes _own_name(bytes stored_name):
    return stored_name[stored_name.index(b":") + 1 :]


# Whether the session's CLIENT PREFIX is that of a whole database, and nothing more.
cdef inline bint _is_in_whole(Session session) except -1:
    return whole_database(session) >= 0 and not _own_name(session.key_prefix.text)


# Whether the session takes the keys with this database's prefix for those of a whole database.
cdef bint _knows_whole(Session session, int number) except -1:
    if session.engine.cluster or session.proxy_layout is not None:
        if layout_of(session).is_prefixed(number):
            return True
    return whole_database(session) == number and _is_in_whole(session)


# Whether a BCAST client is told of this name for a key that has the prefix of database `whole`.
cdef bint _hears(Session session, int whole, bint is_stored_name) except -1:
    if not _knows_whole(session, whole):
        return is_stored_name
    if not is_stored_name:
        return True
    return not _is_in_whole(session) and session.key_prefix is not None


# The names among the entries of `Tracking.changed` that this client is told of, each once.
cdef list _names_for(Tracker tracker, list entries, dict changed):
    cdef dict names = {}
    cdef dict is_heard = {(NO_DATABASE, False): True}
    cdef tuple entry
    for entry in entries:
        origin = entry[1:]
        if origin not in is_heard:
            is_heard[origin] = _hears(tracker.session, origin[0], origin[1])
        if is_heard[origin] and not (tracker.no_loop and changed[entry] is tracker):
            names[entry[0]] = None
    return list(names)


cpdef bytes tracked_prefix(Session session):
    """What the table has before the names of this client: its CLIENT PREFIX, unless that only selects a whole database."""
    return b"" if session.key_prefix is None or _is_in_whole(session) else session.key_prefix.text


cdef class Tracker:
    def describe(self):
        """The flags of CLIENT TRACKINGINFO, without `on`."""
        named = (
            (b"bcast", self.prefixes is not None),
            (b"optin", self.opt_in),
            (b"caching-yes", self.opt_in and self.caching),
            (b"optout", self.opt_out),
            (b"caching-no", self.opt_out and self.caching),
            (b"noloop", self.no_loop),
            (b"broken_redirect", self.broken),
        )
        return [name for name, is_set in named if is_set]

    def set_caching(self, bint on=True):
        """CLIENT CACHING: opts the next command in or out."""
        self.caching = on


cdef class Tracking:
    def __cinit__(self):
        self.trackers = {}
        self.readers = {}
        self.broadcasts = {}
        self.changed = {}
        self.key_count_max = 1_000_000

    def __dealloc__(self):
        buf_free(&self.message)

    # ---------------------------------------------------------------------------------------------- clients

    def start(
        self,
        Session session not None,
        *,
        list prefixes=None,
        Session redirect=None,
        bint opt_in=False,
        bint opt_out=False,
        bint no_loop=False,
    ):
        """CLIENT TRACKING ON. For a client that is already tracked, replaces the options.

        Args:
            prefixes: BCAST prefixes to add to the client's earlier ones. An empty list matches every key.
                None: track only the keys that the client reads.
            redirect: the session that receives the invalidations instead.
        """
        cdef Tracker tracker = session.tracking
        if tracker is None:
            tracker = Tracker.__new__(Tracker)
            tracker.session = session
            session.tracking = tracker
            self.trackers[tracker] = None
        tracker.redirect = redirect
        tracker.redirect_id = 0 if redirect is None else redirect.id
        tracker.broken = False
        tracker.opt_in = opt_in
        tracker.opt_out = opt_out
        tracker.no_loop = no_loop
        if prefixes is not None:
            if tracker.prefixes is None:
                tracker.prefixes = []
            known_count = len(self.broadcasts)
            for prefix in prefixes or [b""]:
                trackers = self.broadcasts.setdefault(prefix, {})
                if tracker not in trackers:
                    trackers[tracker] = None
                    tracker.prefixes.append(prefix)
            tracker.prefixes.sort()
            if len(self.broadcasts) > known_count:
                self.broadcasts = dict(sorted(self.broadcasts.items(), key=itemgetter(0)))

    cdef int stop(self, Tracker tracker) except -1:
        # Entries in `readers` stay until their keys change or are evicted, so stopping does not cost time per key read.
        if tracker.session is not None:
            tracker.session.tracking = None
        tracker.session = None
        tracker.redirect = None
        self.trackers.pop(tracker, None)
        for prefix in tracker.prefixes or ():
            others = self.broadcasts[prefix]
            del others[tracker]
            if not others:
                del self.broadcasts[prefix]
        if not self.trackers:
            self.readers.clear()
            self.item_count = 0
        return 0

    def end(self, Session session not None):
        """CLIENT TRACKING OFF."""
        if session.tracking is not None:
            self.stop(session.tracking)

    # ------------------------------------------------------------------------------------------- invalidations

    cdef int remember(self, Session reader, bytes key) except -1:
        """Records that a tracked client, or its script, has read the key with this stored name."""
        cdef Tracker tracker = reader.tracking
        if _is_in_whole(reader):
            key = key.removeprefix(reader.key_prefix.text)
        known = self.readers.get(key)
        if known is tracker:
            return 0
        if known is None:
            self.readers[key] = tracker
            self.item_count += 1
            if 0 < self.key_count_max < len(self.readers):
                self.make_room()
        elif isinstance(known, Tracker):
            if (<Tracker> known).session is None:
                self.readers[key] = tracker
            else:
                self.readers[key] = {known: None, tracker: None}
                self.item_count += 1
        elif tracker not in known:
            if len(known) > 2 * len(self.trackers):  # most have left, and the key may never change
                self.item_count -= len(known)
                self.readers[key] = known = {each: None for each in known if each in self.trackers}
                self.item_count += len(known)
            known[tracker] = None
            self.item_count += 1
        return 0

    cdef int invalidate(self, int database, bytes key, Tracker changer) except -1:
        """Invalidates a key of the node's `database` that has changed.

        Args:
            changer: the Tracker of the client that changed the key; None if there is no such client or it is not tracked.
        """
        cdef Tracker tracker
        cdef int whole = named_database(span_of(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))) if database == 0 else NO_DATABASE
        if self.broadcasts:
            self.changed[key, whole, whole != NO_DATABASE] = changer
        if self.readers:
            self._call_back(key, changer)
        if whole == NO_DATABASE:
            return 0

        name = _own_name(key)
        if self.broadcasts:
            self.changed[name, whole, False] = changer
        known = self.readers.get(name, ())
        for tracker in (known,) if isinstance(known, Tracker) else known:
            if tracker.session is None or _knows_whole(tracker.session, whole):
                return self._call_back(name, changer)
        return 0

    cdef int _call_back(self, bytes key, Tracker changer) except -1:
        """Sends an invalidation to the key's readers, and removes the key from the table."""
        cdef Tracker tracker
        known = self.readers.pop(key, None)
        if known is None:
            return 0
        if isinstance(known, Tracker):
            known = (known,)
        self.item_count -= len(known)
        for tracker in known:
            if tracker.session is not None and tracker.prefixes is None and not (tracker.no_loop and tracker is changer):
                self._invalidate_at(tracker, [key])
        return 0

    def repeat_invalidation(self, Session session not None, bytes key not None):
        """Call it after a tracked client's reply that was made in steps, if any key changed meanwhile.

        An invalidation of `key` may have overtaken the reply, and the client would cache that reply forever.
        """
        cdef Tracker tracker = session.tracking
        if _is_in_whole(session):
            key = key.removeprefix(session.key_prefix.text)
        known = self.readers.get(key)
        if tracker.prefixes is not None:
            overtaken = key.startswith(tuple(tracker.prefixes))
        else:
            overtaken = tracker not in known if isinstance(known, dict) else tracker is not known
        if overtaken:
            self._invalidate_at(tracker, [key])

    cdef int broadcast(self) except -1:
        """Sends the changed keys to the BCAST clients. Keys beyond one batch stay in `changed` for the next turn."""
        cdef Tracker tracker
        cdef dict changed = self.changed
        cdef list entries, matching, names
        if not changed:
            return 0
        if len(changed) <= BROADCAST_KEYS_MAX:
            self.changed = {}
        else:
            changed = {key: self.changed.pop(key) for key in list(islice(changed, BROADCAST_KEYS_MAX))}
        entries = sorted(changed)
        for prefix, trackers in list(self.broadcasts.items()):
            first = end = bisect_left(entries, (prefix,))
            while end < len(entries) and entries[end][0].startswith(prefix):
                end += 1
            matching = entries[first:end]
            if not matching:
                continue
            for tracker in list(trackers):
                names = _names_for(tracker, matching, changed)
                if names:
                    self._invalidate_at(tracker, names)
        return 0

    cdef int clear(self) except -1:
        """Invalidates all keys."""
        self.readers.clear()
        self.item_count = 0
        for tracker in list(self.trackers):
            self._invalidate_at(tracker, None)
        return 0

    cdef int make_room(self) except -1:
        """Invalidates the oldest keys if the table is over its limit."""
        cdef int64_t excess = len(self.readers) - self.key_count_max
        if self.key_count_max > 0 and excess > 0:
            for key in list(islice(self.readers, excess + self.key_count_max // 100)):
                self._call_back(key, None)
        return 0

    def set_key_count_max(self, int64_t count):
        """tracking-table-max-keys; 0: no limit."""
        self.key_count_max = count
        self.make_room()

    cdef int _invalidate_at(self, Tracker tracker, list keys) except -1:
        """Sends one client an invalidation for these keys; None: for all keys."""
        cdef Session session = tracker.session
        cdef bytes prefix = tracked_prefix(session)
        cdef bytes key
        self.message.used_bytes = 0
        if tracker.redirect_id:
            if tracker.redirect is None or tracker.redirect.closing:
                tracker.redirect = None
                tracker.broken = True
                if session.resp >= 3:
                    resp_prefixed(&self.message, 62, 2)
                    resp_bulk(&self.message, span_of(<const char *> b"tracking-redir-broken", 21))
                    resp_prefixed(&self.message, 58, tracker.redirect_id)
                    session.push(span_of(self.message.data, self.message.used_bytes))
                return 0
            session = tracker.redirect
        if session.resp >= 3:
            resp_prefixed(&self.message, 62, 2)
            resp_bulk(&self.message, span_of(<const char *> b"invalidate", 10))
        elif tracker.redirect_id and session.subscriptions is not None:
            resp_prefixed(&self.message, 42, 3)
            resp_bulk(&self.message, span_of(<const char *> b"message", 7))
            resp_bulk(&self.message, span_of(<const char *> b"__redis__:invalidate", 20))
        else:
            return 0
        if keys is None:
            if session.resp >= 3:
                buf_append(&self.message, b"_\r\n", 3)
            else:
                buf_append(&self.message, b"$-1\r\n", 5)
        else:
            resp_prefixed(&self.message, 42, len(keys))
            for key in keys:
                if prefix:
                    key = key.removeprefix(prefix)
                resp_bulk(&self.message, span_of(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)))
        session.push(span_of(self.message.data, self.message.used_bytes))
        if self.message.cap_bytes > KEPT_BYTES:
            buf_free(&self.message)
        return 0

    # ------------------------------------------------------------------------------------------------ figures

    @property
    def key_count(self):
        """The number of keys in the tracking table."""
        return len(self.readers)

    @property
    def prefix_count(self):
        return len(self.broadcasts)
