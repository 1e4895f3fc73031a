"""Values as newer servers and modules write them, built from the descriptions of their formats."""

import struct

import cbor2
import lz4.frame

from node.engine.memory.crc64 import crc64
from node.engine.structures.module_types import module_id_of

HASH = {b"age": b"42", b"name": b"Ada", b"email": b"a" * 60}
DOCUMENT = {"t": 'é"\n', "n": [0, -25, 2**63 - 1, 1.5, 0.1, None, True, False], "o": {"": []}}

# RedisBloom's own code set these bits for BLOOM_ITEMS: capacity, error rate, hash functions, items, bitmap.
BLOOM_ITEMS = [b"item%s%d" % (b"." * (number % 20), number) for number in range(35)]
BLOOM_FILTERS = (
    (10, 0.005, 8, 10, "208215d644827aaa8fcedd1319c2492a"),
    (20, 0.0025, 9, 20, "195bfd3d355560b9010733eb1e21cc95b82fe10129e6a3fcf01acc93737cf3ec"),
    (
        *(40, 0.00125, 10, 5),
        "240024201000000000140000020000002020800100064410000100048000012040010011004000085000000010024202"
        "1400000020000000012004020a0000000000004000000100",
    ),
)


def length(number):
    if number < 1 << 14:
        return bytes([number]) if number < 64 else (0x4000 | number).to_bytes(2)
    return b"\x81" + number.to_bytes(8)


def text(data):
    return length(len(data)) + data


def listpack(*items):
    """Of texts below 64 bytes, and integers below 128."""
    elements = [
        bytes([each]) if isinstance(each, int) else bytes([0x80 | len(each)]) + each for each in items
    ]
    body = b"".join(each + bytes([len(each)]) for each in elements)
    return text(struct.pack("<IH", len(body) + 7, len(items)) + body + b"\xff")


def module_value(name, version, *fields):
    encoded = {
        int: lambda number: b"\2" + length(number),
        float: lambda number: b"\4" + struct.pack("<d", number),
        bytes: lambda data: b"\5" + text(data),
    }
    body = b"".join(encoded[type(each)](each) for each in fields)
    return b"\7" + length(module_id_of(name, version)) + body + b"\0"


def json_value(document):
    return module_value("ReJSON-RL", 4, document if isinstance(document, bytes) else cbor2.dumps(document))


def bloom_value(filters=BLOOM_FILTERS, options=5):
    fields = [sum(each[3] for each in filters), len(filters), options, 2]
    for capacity, rate, hashes, items, bits in filters:
        fields += [capacity, rate, hashes, 11.0, 4 * len(bits), 0, bytes.fromhex(bits), items]
    return module_value("MBbloom--", 4, *fields)


_NAMES = (b"\0" + listpack(*HASH), b"\1\3" + b"".join(map(text, HASH)))
_VALUES = b"".join(map(text, HASH.values()))
TEMPLATE = b"\xf2\7\3" + b"".join(map(text, HASH))
HASHES_WITH_NAMES = [
    value
    for names in _NAMES
    for value in (b"\x1d" + names + listpack(7, *HASH.values()), b"\x1f" + names + _VALUES)
]
HASHES_BY_TEMPLATE = [b"\x1e" + listpack(7, *HASH.values()), b"\x20\7" + _VALUES]
# From DUMP of Redis 8.8, with an element of each kind.
ARRAY = (
    b"\x1c\x04\x01\x00\x00\x03\x01z\x05\x03\x01x\x06\x01\x0c" + bytes(7) + b"\x07\x02" + bytes(6) + b"\xf8?"
)
TIME_SERIES = module_value("TSDB-TYPE", 8, b"k", 1, 2.5)
PACKED_ARRAYS = [cbor2.CBORTag(85, struct.pack("<2f", 1.5, -2)), cbor2.CBORTag(0x10000, b"\xc0\x3f")]
# An empty stream, whose group has one pending entry that was released.
RELEASED = (
    b"\x1b" + bytes(9) + b"\1\1g\0\0\0" + b"\1" + bytes(15) + b"\1" + bytes(8) + b"\2"
    + b"\0" + b"\1" + bytes(15) + b"\1" + b"@d@d\0\0\0"
)  # fmt: skip
VALUES = [
    *(*HASHES_WITH_NAMES, *HASHES_BY_TEMPLATE, json_value(DOCUMENT), json_value(PACKED_ARRAYS)),
    *(bloom_value(), RELEASED, ARRAY, TIME_SERIES),
]


def payload(value, version=15):
    body = value + version.to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")


def snapshot(*values, head=b"REDIS0015"):
    """The keys are k0, k1 and so on. There is no checksum."""
    entries = (value[:1] + text(b"k%d" % number) + value[1:] for number, value in enumerate(values))
    templates = TEMPLATE if head.startswith(b"REDIS") else b""
    return head + templates + b"\xfe\0" + b"".join(entries) + b"\xff" + bytes(8)


def compressed(data, *, checksum=True):
    return b"VCS\1\1\0\1" + lz4.frame.compress(data, content_checksum=checksum, store_size=False)


def slow_crc64(data: bytes) -> int:
    """CRC-64/Jones, reflected, bit by bit."""
    crc = 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    return crc
