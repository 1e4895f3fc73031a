"""Reads encoding 4 of RedisJSON: CBOR (RFC 8949), in which arrays of numbers may be packed (RFC 8746)."""

from __future__ import annotations

import json
import math
import struct
from typing import Final

DEPTH_MAX: Final = 130  # RedisJSON stops at 128
_BFLOAT16: Final = 0x10000  # RedisJSON's own tag
# The struct format of a packed array's elements, by its tag. All are little-endian.
_PACKED: Final = {
    64: "B",
    69: "H",
    70: "I",
    71: "Q",
    72: "b",
    77: "h",
    78: "i",
    79: "q",
    84: "e",
    85: "f",
    86: "d",
}
_FLOATS: Final = {25: ">e", 26: ">f", 27: ">d"}
_SIMPLE: Final = {20: False, 21: True, 22: None}
_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _ARRAY, _MAP, _TAG, _OTHER = range(8)


def json_of_cbor(data: bytes) -> bytes:
    """The document as JSON text. Raises ValueError if the data is damaged, or is no JSON value."""
    reader = _Reader(data)
    document = reader.value(0)
    if reader.at != len(data):
        raise ValueError("bytes follow the document")
    return json.dumps(document, ensure_ascii=False, separators=(",", ":")).encode()


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data, self.at = data, 0

    def _take(self, count_bytes: int) -> bytes:
        if count_bytes > len(self._data) - self.at:
            raise ValueError("the document ends too early")
        self.at += count_bytes
        return self._data[self.at - count_bytes : self.at]

    def _argument(self, info: int) -> int:
        if info > 27:
            raise ValueError("the document has an item without a length")
        return info if info < 24 else int.from_bytes(self._take(1 << (info - 24)))

    def value(self, depth: int) -> object:
        if depth > DEPTH_MAX:
            raise ValueError("the document is nested too deeply")
        major, info = divmod(self._take(1)[0], 32)
        if major == _OTHER and info in _SIMPLE:
            return _SIMPLE[info]
        if major == _OTHER and info in _FLOATS:
            return _finite(struct.unpack(_FLOATS[info], self._take(1 << (info - 24)))[0])
        number = self._argument(info)
        if major in (_UNSIGNED, _NEGATIVE):
            return number if major == _UNSIGNED else -1 - number
        if major == _TEXT:
            return self._take(number).decode()
        if major == _ARRAY:
            return [self.value(depth + 1) for _ in range(number)]
        if major == _MAP:
            return {self._name(depth + 1): self.value(depth + 1) for _ in range(number)}
        if major == _TAG and (number in _PACKED or number == _BFLOAT16):
            return self._packed(number)
        raise ValueError("the document has an item that is no JSON value")

    def _name(self, depth: int) -> str:
        if not isinstance(name := self.value(depth), str):
            raise ValueError("the name of a member is no text")
        return name

    def _packed(self, tag: int) -> list[float | None]:
        major, info = divmod(self._take(1)[0], 32)
        data, code = self._take(self._argument(info)), _PACKED.get(tag, "H")
        count, rest = divmod(len(data), struct.calcsize(f"<{code}"))
        if major != _BYTES or rest:
            raise ValueError("a packed array is damaged")
        numbers = struct.unpack(f"<{count}{code}", data)
        if tag == _BFLOAT16:  # the upper half of a 32-bit float
            numbers = struct.unpack(
                f"<{count}f", struct.pack(f"<{count}I", *(each << 16 for each in numbers))
            )
        return list(map(_finite, numbers))


def _finite(number: float) -> float | None:
    return number if math.isfinite(number) else None
