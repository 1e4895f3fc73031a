"""Keeps the lines of INFO that Python code describes, until what they were made from changes.

A function that returns fields says what it reads, next to where it reads it:

    keep_until_changed(self, config)       the attributes of these objects, or the items of these dicts
    checked(getattr, engine, "search")     any other fact. It is evaluated for each INFO, and compared
    keep_before(ends_ms)                   the moment at which the fields themselves change, such as the end of a lease
    live(getattr, engine, "loading")       a value that often changes. It is evaluated for each INFO, and written
    do_not_keep()                          this time, the fields depend on more than that

A function without `keep_until_changed` runs for each INFO. Outside a Kept or a Part, these calls only return their values.
CPython reports each assignment (PyDict_Watch), so owners need no code for it. A list or a set that changes in place needs `checked`.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport INT64_MAX, int64_t, uint64_t, uintptr_t
from posix.time cimport clock_gettime, timespec

from node.engine.memory.span cimport span_of
from node.engine.requests.info_lines cimport Lines

import builtins
from functools import partial

from node.engine.requests.info_lines import finished

cdef extern from "Python.h":
    ctypedef enum PyDict_WatchEvent:
        pass
    int PyDict_AddWatcher(int (*callback)(PyDict_WatchEvent, PyObject *, PyObject *, PyObject *) noexcept) except -1
    int PyDict_Watch(int watcher, object watched) except -1
    object PyObject_GenericGetDict(object owner, void *context)

cdef extern from "<time.h>":
    enum: CLOCK_BOOTTIME

cdef enum:
    PLACES = 509  # a prime


# ----------------------------------------------------------------------------------------------- changes

# Dicts share these counters by their address, so the callback allocates nothing and cannot fail. Sharing only renews a value early.
cdef uint64_t changes[PLACES]
cdef uint64_t all_changes = 0


cdef inline int _place_of(PyObject *watched) noexcept:
    return <int> (<uintptr_t> watched % PLACES)


cdef int _note_change(PyDict_WatchEvent _event, PyObject *watched, PyObject *_key, PyObject *_value) noexcept:
    global all_changes
    changes[_place_of(watched)] += 1
    all_changes += 1
    return 0


cdef int WATCHER = PyDict_AddWatcher(_note_change)


# ------------------------------------------------------------------------------------------------ values

cdef Kept renewing = None  # the one whose function runs
cdef bint verifies = False
cdef object GETATTR = builtins.getattr


def verify_kept(bint is_on):
    """For tests: each use of a kept value computes it again, and raises AssertionError if that gives another."""
    global verifies
    verifies = is_on


@cython.final
cdef class Live:
    """A call that each INFO makes."""

    cdef object function
    cdef tuple arguments
    cdef object expected  # by a check
    cdef bint gives_fields

    cdef object result(self):
        if self.function is GETATTR and len(self.arguments) == 2:  # as most are
            return getattr(self.arguments[0], self.arguments[1])
        return self.function(*self.arguments)


cdef Live _live(function, tuple arguments):
    cdef Live call = Live.__new__(Live)
    call.function, call.arguments = function, arguments
    return call


@cython.final
cdef class Kept:
    """The result of `compute()`, which says what it reads."""

    def __cinit__(self, compute):
        self.compute = compute

    cpdef object get(self):
        if renewing is not None:  # it would not learn what this one reads
            renewing.is_refused = True

        if self._holds():
            if verifies:
                _verify(self)
            return self.value

        self._renew()
        value = self.value
        if not self.is_kept:  # it may refer to something large, such as a running snapshot
            self.value = self.checks = None
        return value

    cdef bint _holds(self) except -1:
        cdef uint64_t total = 0
        cdef Live check
        cdef int index
        if not self.is_kept or (self.ends_ms != INT64_MAX and _boottime_ms() >= self.ends_ms):
            return False

        if self.seen_changes != all_changes:
            for index in range(self.owner_count):
                total += changes[self.places[index]]
            if total != self.owners_changes:
                return False
            self.seen_changes = all_changes

        if self.checks is not None:
            for check in self.checks:
                found = check.result()
                if found is not check.expected and found != check.expected:
                    return False
        return True

    cdef int _renew(self) except -1:
        global renewing
        cdef Kept outer = renewing
        self.is_kept = self.is_described = self.is_refused = False
        self.value = self.checks = None
        self.owner_count = self.owners_changes = 0
        self.seen_changes, self.ends_ms = all_changes, INT64_MAX

        renewing = self
        try:
            self.value = self.compute()
        finally:
            renewing = outer
        self.is_kept = self.is_described and not self.is_refused
        return 0


cdef int64_t _boottime_ms() noexcept:
    cdef timespec now
    clock_gettime(CLOCK_BOOTTIME, &now)
    return now.tv_sec * 1000 + now.tv_nsec // 1000000


cdef int _verify(Kept kept) except -1:
    cdef Kept fresh = Kept(kept.compute)
    fresh._renew()
    if _settled(fresh.value) != _settled(kept.value) and kept._holds():
        raise AssertionError(f"{kept.compute} reads something that it does not name: {kept.value} is kept for {fresh.value}")
    return 0


cdef object _settled(value):
    return [piece for piece in value if type(piece) is not Live] if type(value) is list else value


def keep_until_changed(*owners):
    """The result holds until an attribute of one of these objects is assigned, or an item of one of these dicts."""
    cdef int place
    if renewing is None:
        return

    renewing.is_described = True
    for owner in owners:
        if renewing.owner_count == OWNERS_MAX:
            raise ValueError(f"{renewing.compute} names more than {OWNERS_MAX} owners: split it")
        watched = owner if isinstance(owner, dict) else PyObject_GenericGetDict(owner, NULL)
        PyDict_Watch(WATCHER, watched)

        place = _place_of(<PyObject *> watched)
        renewing.places[renewing.owner_count] = place
        renewing.owner_count += 1
        renewing.owners_changes += changes[place]


def keep_while_none(owner, str name not None):
    """The result holds while this attribute is None. A compiled `owner` has no dict to watch."""
    keep_until_changed()
    if checked(getattr, owner, name) is not None:
        do_not_keep()


def keep_before(int64_t ends_ms):
    """The result is wrong from this moment of CLOCK_BOOTTIME on."""
    if renewing is not None:
        renewing.ends_ms = min(renewing.ends_ms, ends_ms)


def do_not_keep():
    """The result holds only for this request, whatever else was said."""
    if renewing is not None:
        renewing.is_refused = True


def checked(function, *arguments):
    """Returns `function(*arguments)`. The result of the caller holds while this call gives the same."""
    cdef Live check = _live(function, arguments)
    check.expected = check.result()
    if renewing is not None:
        if renewing.checks is None:
            renewing.checks = []
        renewing.checks.append(check)
    return check.expected


# ------------------------------------------------------------------------------------------------- parts

def live(function, *arguments):
    """For the source of a Part: stands for the value `function(*arguments)` at each INFO."""
    return function(*arguments) if renewing is None else _live(function, arguments)


def live_fields(function, *arguments):
    """The same for a run of fields."""
    cdef Live call = _live(function, arguments)
    call.gives_fields = True
    return call.result() if renewing is None else (call,)


def _pieces(source):
    """The fields of a source, as texts and the Live between them. The text before a live value ends in its name."""
    cdef list pieces = [], settled = []
    for field in source():
        if type(field) is Live:
            pieces += (finished(settled), field)
        elif type(field[1]) is Live:
            pieces += (finished(settled) + field[0].encode(), field[1])
        else:
            settled.append(field)
            continue
        settled = []

    pieces.append(finished(settled))
    return [piece for piece in pieces if piece != b""]


@cython.final
cdef class Part:
    """Some fields of INFO. Each source returns pairs of name and value, and is kept by itself."""

    def __init__(self, *sources):
        self.sources = sources
        self.kept = [Kept(partial(_pieces, source)) for source in sources]

    def __call__(self):
        """The pairs of all sources, made anew."""
        return [field for source in self.sources for field in source()]

    cdef int write(self, Lines lines) except -1:
        cdef Kept kept
        for kept in self.kept:
            for piece in <list> kept.get():
                if type(piece) is bytes:
                    lines.put(span_of(PyBytes_AS_STRING(piece), PyBytes_GET_SIZE(piece)))
                elif (<Live> piece).gives_fields:
                    lines.add((<Live> piece).result())
                else:
                    lines.value("", (<Live> piece).result())
        return 0
