"""Unpacks the RDB files that Valkey 9.2 writes with `rdbcompression lz4`.

"VCS"  version (1)  codec (1: LZ4)  reserved (0)  content (1: RDB)  an LZ4 frame that holds the whole file
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Final

from node.engine.data.rdb_values import SnapshotError

MAGIC: Final = b"VCS"
ENVELOPE: Final = MAGIC + bytes((1, 1, 0, 1))
PIECE_BYTES: Final = 256 << 10


class CompressedRdb:
    """Decompresses a file from its first byte on. The input may be split anywhere.

    Raises:
        SnapshotError: the library is not installed.
    """

    def __init__(self) -> None:
        try:
            from lz4.frame import LZ4FrameDecompressor  # noqa: PLC0415  (few nodes ever need it)
        except ImportError as error:
            raise SnapshotError(
                f"the snapshot is compressed with LZ4 ({error}): run {sys.executable} -m pip install lz4,"
                " or have Valkey write it with rdbcompression yes"
            ) from None
        self._frame = LZ4FrameDecompressor()
        self._envelope = b""
        self.rest = b""  # the input after the end of the frame
        self.taken_bytes = 0  # of the input, without `rest`

    @property
    def done(self) -> bool:
        """The frame has ended, and its checksums were right."""
        return bool(self._frame.eof)

    def unpack(self, data: bytes) -> Iterator[bytes]:
        """Yields the plain bytes in pieces of limited size. Raises ValueError for damage."""
        self.taken_bytes += len(data)
        missing_bytes = len(ENVELOPE) - len(self._envelope)
        self._envelope, data = self._envelope + data[:missing_bytes], data[missing_bytes:]
        if not ENVELOPE.startswith(self._envelope):
            raise ValueError(
                f"Valkey's compression {self._envelope[3:].hex(' ')} is unknown: only LZ4 is read. Have"
                " Valkey write it with rdbcompression yes"
            )
        more = bool(data)
        while more and not self.done:
            try:
                plain = self._frame.decompress(data, max_length=PIECE_BYTES)
            except RuntimeError as error:
                raise ValueError(f"its LZ4 frame is damaged ({error})") from None
            data, more = b"", len(plain) == PIECE_BYTES or not self._frame.needs_input
            yield plain
        self.rest = data or (self.done and self._frame.unused_data) or b""
        self.taken_bytes -= len(self.rest)
