"""Collects a long reply that is built in steps, within the memory that all clients together may use.

Such a text is not yet in its client's output, so no limit on output sees it.
"""

cimport cython

from node.engine.requests.engine cimport Engine

from node.engine.requests.reply import CommandError

cdef enum:
    PIECE_BYTES = 32 * 1024

cdef Py_ssize_t all_pieces_bytes = 0  # of all texts


@cython.final
cdef class UnfinishedText:
    """A context manager. The text counts against the limit until its block ends.

    Args:
        is_bounded: it cannot be much larger than what it describes. If it is the only text, it may then exceed the limit.
    """

    cdef Engine _engine
    cdef bint _is_bounded
    cdef list _pieces
    cdef Py_ssize_t _pieces_bytes
    cdef bytearray _rest

    def __init__(self, Engine engine not None, *, bint is_bounded):
        self._engine = engine
        self._is_bounded = is_bounded
        self._pieces = []
        self._rest = bytearray()

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        global all_pieces_bytes
        all_pieces_bytes -= self._pieces_bytes

    def add(self, bytes line not None):
        """Raises CommandError if all texts together exceed the limit."""
        global all_pieces_bytes
        self._rest += line
        if len(self._rest) < PIECE_BYTES:
            return

        self._pieces.append(bytes(self._rest))
        self._pieces_bytes += len(self._rest)
        all_pieces_bytes += len(self._rest)
        self._rest.clear()

        is_exempt = self._is_bounded and all_pieces_bytes == self._pieces_bytes  # the limits on output then judge the reply
        room_bytes = self._engine.client_room_bytes
        if not is_exempt and 0 < room_bytes < all_pieces_bytes:
            raise CommandError(f"ERR the long replies that are being built exceed the memory for clients ({room_bytes} bytes): try again")

    def pieces(self):
        """The whole text."""
        return [*self._pieces, bytes(self._rest)]
