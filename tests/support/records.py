"""Values that resemble an application's records: they shrink well only with a dictionary."""

import json
import random
from functools import cache


@cache
def record(number: int, kind: int = 0) -> bytes:
    """About 900 bytes of JSON. Records of different kinds have no field in common."""
    names, chance = random.Random(kind), random.Random(f"{kind} {number}")
    return json.dumps({names.randbytes(10).hex(): chance.randrange(10**4) for _ in range(30)}).encode()


def writes(numbers, prefix: bytes = b"k", kind: int = 0) -> list[list[bytes]]:
    return [[b"SET", b"%b%d" % (prefix, number), record(number, kind)] for number in numbers]
