"""One client's random commands in spread and whole databases, while the layout changes.

The other clients share a cluster, so each sees only its own keys. This one is alone, so it also lists,
counts and flushes, uses the same names in all databases, and compares their whole contents with Redis's.
"""

from __future__ import annotations

from collections import Counter
from contextlib import ExitStack, closing
from random import Random

from client.resp import encode_command
from tests.cluster.proxy_differential.clients import Link
from tests.cluster.proxy_differential.dialects import DATABASES, Resp, Unit
from tests.support.protocol import parse_reply

NAMES = ("a", "b", "{t}a", "{t}b", *(f"{{db{number}}}:a" for number in DATABASES[:3]))
SELECTS = "redis.call('select',ARGV[1])return(redis.call('append',KEYS[1],'s'))"
ANYWHERE = (
    *("SET K V", "SET K V", "APPEND K V", "GET K", "DEL K K", "MSET K V K V", "MGET K K", "EXISTS K K"),
    *("KEYS *", "KEYS {db*", "DBSIZE", "SCAN", "RANDOMKEY", "FLUSHDB", "SELECT N", "SELECT N"),
    *("RENAME {t}a {t}b", "MULTI|APPEND {t}a V|GET {t}b|EXEC", "COPY {t}a {t}b DB N REPLACE", "MOVE K N"),
    f"EVAL {SELECTS} 1 K N",
)
IN_WHOLE = (
    *("RENAME K K", "COPY K K DB N", "MSETNX K V K V", "MULTI|DBSIZE|FLUSHDB|SET K V|SET K V|EXEC"),
    *("EVAL return(redis.call('flushdb')) 0", "EVAL return(redis.call('dbsize')) 0"),
)


class Explorer:
    """
    Args:
        ports: of the proxy and of Redis.
        changes_first: database 0 may become whole, because the cluster has no memcached port.
    """

    def __init__(self, seed: int, ports: tuple[int, int], *, changes_first: bool) -> None:
        self._chance, self._changes_first = Random(seed), changes_first
        self._stack = ExitStack()
        self._ours, self._theirs, self._our_data, self._their_data = (
            self._stack.enter_context(closing(Link(port, Resp(self._chance)))) for port in ports * 2
        )
        self._database, self._history = 0, []
        self.counts: Counter[str] = Counter()
        self._both("FLUSHALL")
        self.spread = {0}
        assert self._set(self.spread) == b"+OK\r\n"

    def close(self) -> None:
        self._stack.close()

    @staticmethod
    def _replies(link: Link, lines: list[str]) -> list[bytes]:
        requests = [encode_command(*line.split()) for line in lines]
        return link.ask([Unit(b"".join(requests), ["any"] * len(requests))])[0]

    def _ask(self, link: Link, lines: str) -> bytes:
        return self._replies(link, lines.split("|"))[-1]

    def _value(self, link: Link, lines: str):
        return parse_reply(self._ask(link, lines))[0]

    def _both(self, lines: str) -> None:
        ours, theirs = (self._ask(link, lines) for link in (self._ours, self._theirs))
        if lines.startswith("KEYS"):
            ours, theirs = (sorted(parse_reply(each)[0]) for each in (ours, theirs))
        assert ours == theirs, self._story()

    def _story(self) -> str:
        return f"in {self._database}, spread {self.spread}, after {self._history[-25:]}"

    def _set(self, spread: set[int]) -> bytes:
        words = ("CONFIG", "SET", "spread-databases", " ".join(map(str, spread)) or "none")
        return self._our_data.ask([Unit(encode_command(*words), ["config"])])[0][0]

    def _is_refused(self, words: list[str]) -> bool:
        """What Redis does, and a cluster says no to."""
        is_whole = self._database not in self.spread
        reserved = {f"{{db{number}}}:a" for number in DATABASES if number not in self.spread}
        if self._database == 0 and not is_whole and reserved.intersection(words):
            return True
        if words[0] == "MOVE" or "DB" in words or SELECTS in words:
            other = int(words[words.index("DB") + 1] if "DB" in words else words[-1])
            if other == self._database:
                return words[0] == "MOVE"  # both refuse it, in other words
            return is_whole or other not in self.spread or (other == 0 and bool(reserved.intersection(words)))
        return False

    def step(self) -> None:
        chance = self._chance
        if chance.random() < 0.02:
            return self._change_layout()
        template = chance.choice(ANYWHERE + IN_WHOLE * (self._database not in self.spread))
        choices = {"K": NAMES, "V": [f"v{len(self._history)}"], "N": [*map(str, DATABASES)]}
        lines = "|".join(
            " ".join(chance.choice(choices.get(word, [word])) for word in line.split())
            for line in template.split("|")
        )
        words = lines.split()
        self._history.append(lines)
        if self._is_refused(words):
            self.counts["refusals"] += 1
            assert self._ask(self._ours, lines).startswith(b"-ERR"), self._story()
        elif lines == "SCAN":
            assert self._scan() == set(self._value(self._theirs, "KEYS *")), self._story()
        elif lines == "RANDOMKEY":
            assert self._value(self._ours, lines) in (self._value(self._theirs, "KEYS *") or [None]), (
                self._story()
            )
        else:
            self._both(lines)
            self._database = int(words[1]) if words[0] == "SELECT" else self._database
        self.counts["requests"] += 1
        return self.compare_data() if chance.random() < 0.2 else None

    def _scan(self) -> set[bytes]:
        cursor, found = None, set()
        while cursor != b"0":
            cursor, names = self._value(self._ours, f"SCAN {int(cursor or 0)} COUNT 1000")
            found.update(names)
        return found

    def _contents(self, link: Link) -> dict[int, dict[bytes, bytes]]:
        found = {}
        for number in DATABASES:
            names = self._value(link, f"SELECT {number}|KEYS *")
            values = self._replies(link, [f"GET {name.decode()}" for name in names])
            found[number] = dict(zip(names, values, strict=True))
        return found

    def compare_data(self) -> None:
        assert self._contents(self._our_data) == self._contents(self._their_data), self._story()

    def _change_layout(self) -> None:
        """It must succeed exactly if no key would be hidden, or appear in another database."""
        number = self._chance.choice(DATABASES[not self._changes_first :])
        if self._chance.random() < 0.7:
            for link in (self._our_data, self._their_data):
                self._ask(link, f"SELECT {number}|FLUSHDB")
        held = self._contents(self._their_data)
        # In a spread database 0, this name would be taken for a key of that database once it is whole.
        collides = 0 in self.spread and number in self.spread and b"{db%d}:a" % number in held[0]
        self._history.append(f"change {number}")
        reply = self._set(self.spread ^ {number})
        assert (reply != b"+OK\r\n") == bool(held[number] or collides), f"{reply!r} {self._story()}"
        if reply == b"+OK\r\n":
            self.spread ^= {number}
        self.counts["changes" if reply == b"+OK\r\n" else "refused changes"] += 1
        self.compare_data()
