"""Random conversations with a real memcached and with us: the same answers, byte by byte."""

from __future__ import annotations

import random

import pytest

from router.proxy.memcached_stats import added_up
from tests.support.memcached import (
    END_ASKED,
    Cold,
    Ours,
    Routed,
    cas_in,
    comparable,
    needs_memcached,
    node,
    real_memcached,
)
from tests.support.seeds import seeds

pytestmark = [pytest.mark.oracle, pytest.mark.slow, needs_memcached]

KEYS = (b"a", b"b", b"key", b"k" * 250, b"k" * 251, b"\xc3\xa9")
COUNTERS = (b"n", b"m")  # decr may leave blanks behind a number in memcached, so nobody reads these with get
VALUES = (b"", b"x", b"17", b"value", b"a\r\nb", b"a b", b"18446744073709551615", b"0", b"-1", b"x" * 3000)
FLAGS = (b"0", b"0", b"1", b"65536", b"4294967295", b"-1", b"x", b"")
EXPIRIES = (b"0", b"0", b"100", b"-1", b"2000000000", b"4294967295", b"x", b"1.5")
NUMBERS = (b"1", b"0", b"5", b"18446744073709551615", b"-1", b"x", b"")
LINES = (
    """
| |x|get|gets|set|set a|set a 0 0|GET a|incr|incr n|delete|touch a|flush_all x|cas a 0 0 1|gat|gat 0|gat x a
mg|ms|ms a|ms a x|ms a -1|md|ma|me|mn|mz|delete a b c d|decr n 1 2 3|noreply|get  a   b | get a|set a 0 0 -1
delete a 5|delete a 0|delete a 0 noreply|delete a 0 noreply x|me missing|mg a v v|ms a 1 T30 T30
""".strip("\n")
    .replace("\n", "|")
    .encode()
    .split(b"|")
)
# No version knows the flag y. Newer ones have x, which we lack (docs/reference/compatibility.md).
META = {
    b"mg": b"N30 Nx T30 T0 N0 v k f s t c q u Oabc R10 y".split(),
    b"ms": b"c k q Oabc F5 T0 T50 MS ME MA MP MR MX I Fx M M12".split(),
    b"md": [*b"k q Oabc I T30 y".split(), b"O" * 40],
    b"ma": b"N60 T30 N0 J5 k q Oabc v c t D3 MI M+ M- MD MX Dx Jx".split(),
}


def _line(chance: random.Random) -> bytes:
    """One request; `CAS` stands for the last cas that the server has told."""
    key = chance.choice(KEYS) if chance.random() < 0.3 else chance.choice(KEYS[:3])
    quiet = chance.choice((b"", b"", b"", b" noreply", b" x"))
    kind = chance.randrange(12)
    if kind < 3:
        verb = chance.choice((b"set", b"add", b"replace", b"append", b"prepend", b"cas"))
        value = chance.choice(VALUES)
        length = len(value) + (0 if chance.random() < 0.95 else chance.choice((-1, 1)))
        if length != len(value) and b"\n" in value:
            length = len(value)
        words = [verb, key, _mostly(chance, FLAGS), _mostly(chance, EXPIRIES), b"%d" % length]
        if verb == b"cas":
            words.append(chance.choice((b"CAS", b"CAS", b"1", b"x")))
        return b" ".join(words) + quiet + b"\r\n" + value + b"\r\n"
    if kind < 6:
        verb = chance.choice((b"get", b"gets", b"get", b"gat 0", b"gats 100", b"gat -1"))
        if verb.startswith(b"gat"):  # memcached touches those that stand before a key that is too long
            key = key[:250]
        return b" ".join([verb, *chance.choices(KEYS[:4], k=chance.choice((1, 1, 2, 5, 30))), key]) + b"\r\n"
    if kind == 6:
        verb, key = chance.choice(((b"incr", b"a"), (b"incr", b"n"), (b"decr", b"n"), (b"decr", b"m")))
        return b" ".join([verb, key, _mostly(chance, NUMBERS)]) + quiet + b"\r\n"
    if kind == 7:
        return b"set %b 3 0 2%b\r\n10\r\n" % (chance.choice(COUNTERS), quiet)
    if kind == 8:
        verb = chance.choice(
            (b"delete %b" % key, b"touch %b %b" % (key, chance.choice(EXPIRIES)), b"flush_all")
        )
        return verb + quiet + b"\r\n"
    if kind == 9:
        return chance.choice(LINES) + b"\r\n"
    return _meta(chance, key)


def _mostly(chance: random.Random, words: tuple[bytes, ...]) -> bytes:
    return words[0] if chance.random() < 0.6 else chance.choice(words)


def _meta(chance: random.Random, key: bytes) -> bytes:
    verb = chance.choice(tuple(META))
    flags = chance.choices(META[verb], k=chance.randrange(5))
    if chance.random() < 0.8:
        flags = list({flag[:1]: flag for flag in flags}.values())
    # Memcached tells what it knows before it comes to the new expiry, where that stands behind the question.
    flags.sort(key=META[verb].index)
    if chance.random() < 0.2:
        flags.append(chance.choice((b"CCAS", b"C1", b"Cx")))
    if chance.random() < 0.1:
        # Memcached tells a key in base64 when the item was made so, we when it was asked so.
        key, flags = (
            chance.choice((b"eHk=", b"eg==", b"?")),
            [b"b", *(flag for flag in flags if flag != b"k")],
        )
    if verb == b"ma":
        key = chance.choice(COUNTERS)
    if verb != b"ms":
        return b" ".join([verb, key, *flags]) + b"\r\n"
    value = chance.choice(VALUES)
    return b" ".join([verb, key, b"%d" % len(value), *flags]) + b"\r\n" + value + b"\r\n"


@pytest.mark.extended
@pytest.mark.parametrize(
    ("make", "seed"), [*((Ours, seed) for seed in seeds(3)), (Routed, 3), (Routed, 4), (Cold, 5)]
)
def test_the_same_answers(make: type[Ours | Routed], seed: int) -> None:
    chance = random.Random(seed)
    with real_memcached() as server, server.connect() as theirs:
        for _ in range(60):
            ours = make()
            session = ours.connect()
            theirs.ask(b"flush_all\r\n")
            said: list[bytes] = []
            cas = {"ours": b"7", "theirs": b"7"}
            for _ in range(30):
                line = _line(chance)
                said.append(line)
                right = theirs.ask(line.replace(b"CAS", cas["theirs"]))
                got = session.feed(line.replace(b"CAS", cas["ours"]) + END_ASKED)
                assert comparable(got) == comparable(right), said[-6:]
                cas["ours"] = cas_in(got) or cas["ours"]
                cas["theirs"] = cas_in(right) or cas["theirs"]
            assert not ours.errors, said


STORING = (b"set", b"add", b"append")


def test_counts_by_prefix() -> None:
    chance = random.Random(7)
    keys = [b"user:1", b"user:2:a", b"page:x", b":", b"none", b"user", b"a:" + b"k" * 200]
    lines = [
        b"get %b %b",
        b"gets %b %b",
        b"gat 0 %b %b",
        b"delete %b",
        b"incr %b 1",
        b"touch %b 0",
        b"mg %b v",
    ]
    lines += [b"md %b", b"ma %b", b"ms %b 1\r\nx", *(b"%b %%b 0 0 1\r\nx" % verb for verb in STORING)]
    with node() as own, own.connect() as ours, real_memcached() as server, server.connect() as theirs:
        for words in (b"", b" x", b" on", b" dump", b" off", b" off", b" on", b" on"):
            line = b"stats detail%b\r\n" % words
            assert ours.ask(line) == theirs.ask(line)
        for _ in range(500):
            line = chance.choice(lines)
            line = line % tuple(chance.choices(keys, k=line.count(b"%b"))) + b"\r\n"
            assert comparable(ours.ask(line)) == comparable(theirs.ask(line))
        for _ in range(2):  # what was counted stays when it is off
            reported = [sorted(side.ask(b"stats detail dump\r\n").splitlines()) for side in (ours, theirs)]
            assert reported[0] == reported[1]
            assert len(reported[0]) > 4
            for side in (ours, theirs):
                side.ask(b"stats detail off\r\nget user:1\r\n")


def test_counts_of_several_nodes_add_up() -> None:
    one = b"PREFIX a get 3 hit 2 set 1 del 0\r\nPREFIX b get 0 hit 0 set 1 del 1\r\nEND\r\n"
    other = b"PREFIX a get 1 hit 1 set 1 del 1\r\nEND\r\n"
    nobody = b"END\r\n"
    said = added_up([one, other, nobody])
    assert said.splitlines() == [
        b"PREFIX a get 4 hit 3 set 2 del 1", b"PREFIX b get 0 hit 0 set 1 del 1", b"END",
    ]  # fmt: skip
