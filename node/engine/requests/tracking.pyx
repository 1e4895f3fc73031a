"""Client-side caching: tracks which clients may have cached which keys, and sends them invalidations.

    key -> clients that have read it       removed at the invalidation, until a client reads the key again
    prefix -> clients in BCAST mode        needs no memory per key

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

from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.span cimport Span, span_of
from node.engine.requests.key_prefix cimport KeyPrefix
from node.engine.requests.resp cimport resp_bulk, resp_prefixed
from node.engine.requests.session cimport Session


cdef enum:
    BROADCAST_KEYS_MAX = 8192  # in one turn
    KEPT_BYTES = 65536  # buffers up to this size are kept for the next message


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

    cdef int remember(self, Tracker tracker, bytes key) except -1:
        """Records that the client has read this key."""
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

    cdef int invalidate(self, bytes key, Tracker changer) except -1:
        """Invalidates a key that has changed.

        Args:
            changer: the Tracker of the client that changed the key; None if there is no such client or it is not tracked.
        """
        if self.broadcasts:
            self.changed[key] = changer
        return self._call_back(key, changer) if self.readers else 0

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
        cdef list keys, others
        if not changed:
            return 0
        if len(changed) <= BROADCAST_KEYS_MAX:
            self.changed = {}
        else:
            changed = {key: self.changed.pop(key) for key in list(islice(changed, BROADCAST_KEYS_MAX))}
        names = sorted(changed)
        for prefix, trackers in list(self.broadcasts.items()):
            first = end = bisect_left(names, prefix)
            while end < len(names) and names[end].startswith(prefix):
                end += 1
            keys = names[first:end]
            if not keys:
                continue
            for tracker in list(trackers):
                if tracker.no_loop:
                    others = [key for key in keys if changed[key] is not tracker]
                    if others:
                        self._invalidate_at(tracker, others)
                else:
                    self._invalidate_at(tracker, keys)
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
        cdef KeyPrefix prefix = session.key_prefix
        cdef Span name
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
                name = span_of(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
                if prefix is not None:
                    prefix.shows(&name)
                resp_bulk(&self.message, name)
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
