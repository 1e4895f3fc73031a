"""The shapes of data, and the model that says what a server must hold.

One command writes one element: a string, or a member of a collection. Its value begins with its number and
its version, so the model needs only each element's last acknowledged version.
"""

import random
from itertools import islice

MB = 1 << 20
OVERHEAD_BYTES = 60  # of an element, roughly
PAGE = 500
TTL_S = 9999
# The words that add an element, without the key. `#` stands for its number, and `$` for its value.
WRITES = {
    "string": "SET $",
    "hash": "HSET # $",
    "list": "RPUSH $",
    "set": "SADD $",
    "zset": "ZADD # $",
    "stream": "XADD # field $",
}
SHAPES = ("small", "large", "collections", "huge", "mixed")


class Keys:
    """Keys of one type and size. `versions` has 0 for an element that does not exist."""

    def __init__(self, shape, size_mb, chance):
        self.type, self.value_bytes, members = {
            "small": ("string", chance.choice((100, 400, 2000)), 1),
            "large": ("string", chance.choice((50_000, 2 * MB, 8 * MB)), 1),
            "collections": (chance.choice(("hash", "list", "set", "zset")), 400, chance.choice((600, 3000))),
            "huge": (chance.choice(("hash", "list", "stream")), 1000, None),
        }[shape]
        elements = int(size_mb * MB) // (self.value_bytes + OVERHEAD_BYTES)
        self.members = members or elements
        self.count = elements // self.members
        self.prefix, self.words = b"%b:" % shape.encode(), WRITES[self.type].encode().split()
        # Neighbours in a collection get different parts of it, or a snapshot would compress them.
        self.noise = random.Random(0).randbytes(self.value_bytes + (self.members > 1) * 50_000)
        self.versions = [0] * (self.count * self.members)
        self.is_rebuilt = self.type not in ("string", "hash")  # the others are overwritten in place

    def __str__(self):
        return f"{self.count} x {self.type} of {self.members} x {self.value_bytes} bytes"

    def name(self, key):
        return b"%b%d" % (self.prefix, key)

    def value(self, element, version):
        at = element * 1009 % (len(self.noise) - self.value_bytes + 1)
        return b"%08d%04d%b" % (element, version, self.noise[at : at + self.value_bytes])

    def elements(self, key):
        return range(key * self.members, (key + 1) * self.members)

    def deletion(self, key, command=b"DEL"):
        """A step: a command's words, and what it changes in the model."""
        return [command, self.name(key)], (self, self.elements(key), 0)

    def renewal(self, key):
        return [b"EXPIRE", self.name(key), b"%d" % TTL_S], (self, (), 0)

    def writes(self, version, expires):
        """The steps that write every element."""
        command, *rest = self.words
        for key in range(self.count):
            name = self.name(key)
            if self.is_rebuilt:
                yield self.deletion(key)
            for element in self.elements(key):
                filled = {b"#": b"%d" % (element + 1), b"$": self.value(element, version)}
                yield [command, name, *map(filled.get, rest, rest, strict=False)], (self, (element,), version)
                if expires and element % self.members == 0:
                    yield self.renewal(key)

    def note(self, elements, version):
        for element in elements:
            self.versions[element] = version

    def note_all(self, version):
        self.versions = [version] * len(self.versions)

    def expected(self, key):
        return [self.value(each, self.versions[each]) for each in self.elements(key) if self.versions[each]]

    def found(self, client):
        """Each key's values at the server. It reads in pages, which cost the server little memory."""
        names = map(self.name, range(self.count))
        if self.type != "string":
            yield from (self._members(client, name) for name in names)
            return
        while page := list(islice(names, MB // self.value_bytes + 1)):
            yield from ([value] if value else [] for value in client.mget(page))

    def _members(self, client, name):
        if self.type == "hash":
            return sorted(dict(client.hscan_iter(name, count=PAGE)).values())
        if self.type == "set":
            return sorted(set(client.sscan_iter(name, count=PAGE)))
        if self.type == "stream":
            values, after = [], b"0"
            while page := client.xrange(name, b"(" + after, count=PAGE):
                values += [fields[b"field"] for _, fields in page]
                after = page[-1][0]
            return values
        read = client.lrange if self.type == "list" else client.zrange
        return [each for at in range(0, self.members + 1, PAGE) for each in read(name, at, at + PAGE - 1)]

    def check(self, client, may_evict):
        for key, found in enumerate(self.found(client)):
            expected = self.expected(key)
            assert set(found) <= set(expected) if may_evict else found == expected, (
                f"{self.name(key)} has {_described(found)}, and should have {_described(expected)}"
            )


def _described(values):
    return f"{len(values)} elements of the versions {sorted({int(value[8:12]) for value in values})}"


def draw_data(shape, size_mb, chance):
    shapes = chance.sample(SHAPES[:-1], 3) if shape == "mixed" else [shape]
    return [Keys(each, size_mb / len(shapes), chance) for each in shapes]
