"""Requests of any row of the command table, with results of a chosen size."""

from itertools import count

from node.commands.syntax import parse

MEMCACHED = (
    *(b"%b @ 0 0 #\r\n$\r\n" % verb for verb in (b"set", b"add", b"replace", b"append", b"prepend")),
    *(b"cas @ 0 0 # 1\r\n$\r\n", b"ms @ #\r\n$\r\n", b"ms @ # MA N9\r\n$\r\n", b"ma @ N9\r\n"),
    *(b"incr @ 1\r\n", b"decr @ 1\r\n", b"mg @ v N9\r\n", b"get @\r\n", b"gets @\r\n", b"gat 9 @\r\n"),
    *(b"touch @ 9\r\n", b"delete @\r\n", b"md @\r\n"),
)
WORDS = {
    **dict.fromkeys(("seconds", "milliseconds", "ttl"), b"99999"),
    "path": b"$",
    "id": b"*",
    "min": b"0",
    "max": b"-1",
    "error-rate": b"0.01",
    "encoding": b"u8",
}


class Drawing:
    """One request of a row, whose result has roughly `result_bytes` if the row allows that."""

    def __init__(self, chance, row, result_bytes, has_many, repeats=0):
        self.chance, self.row, self.result_bytes = chance, row, result_bytes
        self.repeats = repeats or max(result_bytes // 60 if has_many else chance.choice((1, 3, 100)), 1)
        self.text_bytes = 1 if self.repeats > 100 else max(result_bytes // self.repeats, 1)
        self.numbers = count()
        self.words = [*row.name.encode().split(b"|"), *self._all(parse(row.arguments), 1)]

    def _all(self, arguments, repeats):
        words = []
        for each in arguments:
            if each.optional and self.chance.random() > (0.9 if each.multiple else 0.15):
                continue
            times = self.repeats if each.multiple and repeats == 1 else 1
            if each.name in ("numkeys", "numfields"):
                words.append(b"%d" % self.repeats)
                continue
            for at in range(times):
                words += [each.token.encode()] if each.token and (at == 0 or each.multiple_token) else []
                words += self._one(each, repeats * times)
        return words

    def _one(self, argument, repeats):
        chance, name = self.chance, argument.name
        if argument.kind in ("block", "oneof"):
            children = argument.children
            return self._all(children if argument.kind == "block" else [chance.choice(children)], repeats)
        if argument.kind == "pure-token":
            return []
        if argument.kind == "key" and repeats > 3:
            return [b"n:%d" % next(self.numbers)]
        if argument.kind == "key":
            return [chance.choice((b"n:source", b"n:source", b"n:new", b"n:expired"))]
        if name in ("offset", "capacity"):
            return [b"%d" % (self.result_bytes * (8 if self.row.group == "bitmap" else 1))]
        if name in WORDS or argument.kind != "string":
            return [WORDS.get(name, b"1")]
        text = (b"%d" % next(self.numbers)).ljust(1 if name == "field" else self.text_bytes, b"x")
        return [b'"%b"' % text if name == "json" else text]
