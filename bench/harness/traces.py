"""Traces of cache requests: which object each request asks for."""

import gzip
import lzma
import random
import struct
from collections import OrderedDict
from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from itertools import accumulate, islice
from pathlib import Path
from typing import Final

WIDTHS: Final = {"int32": ">I", "int64": ">Q"}
FORMATS: Final = ("text", *WIDTHS)


class BadTrace(Exception):
    """The text names the file and its problem."""


@dataclass(frozen=True, slots=True)
class Trace:
    """Attributes:
    requests: the objects, numbered from 0 in the order of their first requests.
    """

    name: str
    requests: list[int]
    object_count: int

    def cut(self, request_count: int) -> Trace:
        """The first requests."""
        return _numbered(self.name, self.requests[:request_count])


def _numbered(name: str, keys: Iterable[Hashable]) -> Trace:
    numbers: dict[Hashable, int] = {}
    requests = [numbers.setdefault(key, len(numbers)) for key in keys]
    return Trace(name, requests, len(numbers))


def read_trace(word: str, requests_max: int) -> Trace:
    """Reads the first requests of `FILE[:FORMAT]`, which may be compressed as .xz or .gz.

    `text`, the default, has one key on each line. `int32` and `int64` are big-endian numbers.

    Raises:
        BadTrace: the file cannot be read, is empty, or does not have this format.
    """
    name, _, form = word.rpartition(":")
    path, form = (Path(name), form) if form in FORMATS else (Path(word), "text")
    opener = {".xz": lzma.open, ".gz": gzip.open}.get(path.suffix, open)
    keys: list[Hashable]
    try:
        with opener(path, "rb") as file:  # type: ignore[operator]
            if form == "text":
                keys = list(islice(filter(None, map(bytes.strip, file)), requests_max))
            else:
                data = file.read(requests_max * struct.calcsize(WIDTHS[form]))
                keys = list(struct.iter_unpack(WIDTHS[form], data))
    except (OSError, EOFError, lzma.LZMAError, struct.error) as error:
        raise BadTrace(f"cannot read {path} as {form}: {error}") from None
    if not keys:
        raise BadTrace(f"{path} has no requests")
    if any(isinstance(key, bytes) and b"\0" in key for key in keys):
        raise BadTrace(f"{path} is not text: name its format, as in {path}:int32")
    return _numbered(path.name.partition(".")[0], keys)


def zipf_trace(request_count: int, seed: int, exponent: float = 0.9) -> Trace:
    """Requests for half as many objects, whose popularity falls with rank**exponent."""
    ranks = range(max(1, request_count // 2))
    weights = list(accumulate(1 / (rank + 1) ** exponent for rank in ranks))
    return _numbered(
        f"Zipf {exponent}", random.Random(seed).choices(ranks, cum_weights=weights, k=request_count)
    )


def exact_lru_ratio(trace: Trace, entry_count: int) -> float:
    """The hit ratio of an exact LRU cache with this many entries."""
    cache: OrderedDict[int, None] = OrderedDict()
    hit_count = 0
    for number in trace.requests:
        if number in cache:
            hit_count += 1
            cache.move_to_end(number)
        else:
            cache[number] = None
            if len(cache) > entry_count:
                cache.popitem(last=False)
    return hit_count / len(trace.requests)
