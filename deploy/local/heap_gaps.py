"""Keeps a forked process from copying shared pages for its new objects.

The imports leave small gaps all over the heap, and the allocator uses those first. A new object of 64 bytes
then costs each process the copy of a page. With the gaps filled, new objects lie together on new pages.
"""

import gc
import resource
import sys
from collections import Counter
from typing import Final

BLOCK_SIZES: Final = range(512, sys.getsizeof(b""), -16)  # of Python's own allocator
TRIED_BYTES: Final = 128 << 10  # of each size; more than its gaps

_fillers: Final[list[bytes]] = []


def fill_gaps() -> None:
    """Occupies the free blocks on pages that are mostly in use. Call it just before the fork."""
    gc.collect()  # it also empties the interpreter's lists of free objects
    for block_bytes in BLOCK_SIZES:
        _fill(block_bytes)


def _fill(block_bytes: int) -> None:
    page_bytes = resource.getpagesize()
    length = block_bytes - sys.getsizeof(b"")
    blocks = [bytes(length) for _ in range(TRIED_BYTES // block_bytes)]

    counts = Counter(id(each) // page_bytes for each in blocks)
    count_max = page_bytes // block_bytes // 2
    _fillers.extend(each for each in blocks if counts[id(each) // page_bytes] <= count_max)
