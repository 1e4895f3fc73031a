"""Runs random command sequences beside Redis 8 and Valkey 9: all families, and the commands that 7.0 lacks.

    python -m tests.support.newer_oracle --sequences 200

It counts the differences that `known_reason` explains, and fails on any other.
"""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import groupby

from tests.support.collections_oracle import (
    Chooser,
    Family,
    Pair,
    Rolled,
    Step,
    decimal,
    equal,
    families,
    integer,
    mangled,
    paired,
    script,
)
from tests.support.families import bits, geo, sorted_sets, streams, strings
from tests.support.newer_differences import known_reason
from tests.support.oracle import decoded
from tests.support.strategies import Command

PEERS = ("redis-8", "redis-8.8", "valkey-9")
LENGTH = 50
_VALUES = (b"v", b"v", b"1", b"01", b"", b"EX", b"y" * 40_000)
_DIGESTS = (b"f7042be43fb80714", b"F7042BE43FB80714", b"2d06800538d394c2", b"z" * 16)  # of "v", "v" and ""


def _conditional(peer: str, chooser: Chooser) -> Step:
    redis = peer.startswith("redis")
    key, value = chooser.pick((b"a", b"a", b"b", b"list")), chooser.pick(_VALUES)
    word = chooser.pick((b"IFEQ", b"ifne", b"IFDEQ", b"IFDNE")) if redis else b"IFEQ"
    condition = [word, chooser.pick(_DIGESTS if b"D" in word else _VALUES)]
    options = chooser.pick(([], [], [b"GET"], [b"KEEPTTL"], [b"XX"], strings.lifetime(chooser)))
    if chooser.number(0, 3) == 0:
        return strings.FAMILY.command(chooser)
    commands = (
        [b"SET", key, value],
        [b"SET", key, value, *options, *condition],
        [b"SET", key, value, *condition, *chooser.pick(([], [b"GET"], [b"PX", b"50"]))],
        [b"DELEX", key, *chooser.pick(([], condition, condition))] if redis else [b"DELIFEQ", key, value],
        [b"DIGEST" if redis else b"GET", chooser.pick(strings.KEYS)],
        [b"MSETEX", b"2", key, value, b"c", value, *options],
    )
    return mangled(chooser, chooser.pick(commands))


def _bitop(chooser: Chooser) -> Step:
    if chooser.number(0, 2):
        return bits.FAMILY.command(chooser)
    keys = [chooser.pick(bits.KEYS) for _ in range(chooser.number(2, 5))]
    return [b"BITOP", chooser.pick((b"DIFF", b"diff1", b"ANDOR", b"ONE")), *keys]


def _polygon(chooser: Chooser) -> Step:
    def places(count: int) -> Command:
        return [b"%.5f" % (chooser.number(-300_000, 900_000) / 1e5) for _ in range(2 * count)]

    key, count = chooser.pick(geo.KEYS[:3]), chooser.number(2, 7)
    shape = [b"BYPOLYGON", b"%d" % count, *places(count), chooser.pick((b"ASC", b"DESC"))]
    commands = (
        *[[b"GEOADD", key, *places(1), b"%d" % chooser.number(0, 99)]] * 6,
        [b"GEOSEARCH", key, *shape, b"WITHDIST", *chooser.pick(([], [b"COUNT", b"2"], [b"WITHCOORD"]))],
        [b"GEOSEARCHSTORE", chooser.pick(geo.KEYS), key, *shape],
        [b"ZSCAN", key, b"0", b"NOSCORES", b"COUNT", b"1000"],
    )
    return mangled(chooser, chooser.pick(commands))


def _increx(chooser: Chooser) -> Step:
    if chooser.number(0, 3) == 0:
        return strings.FAMILY.command(chooser)
    by_float = chooser.number(0, 2) == 0
    number = partial(decimal if by_float else integer, chooser)
    options = (
        *([b"LBOUND", number()], [b"ubound", number()], [b"SATURATE"], [b"SATURATE"], [b"ENX"], [b"PERSIST"]),
        *([b"EX", b"1"], [b"PX", integer(chooser)], [b"EXAT", b"1"], [b"PXAT", b"4000000000000"]),
    )
    words = [b"INCREX", chooser.pick(strings.KEYS)]
    if by_float or chooser.number(0, 1):
        words += [b"BYFLOAT" if by_float else b"BYINT", number()]
    return mangled(
        chooser, words + [word for _ in range(chooser.number(0, 3)) for word in chooser.pick(options)]
    )


def _counting(chooser: Chooser) -> Step:
    if chooser.number(0, 2):
        return sorted_sets.FAMILY.command(chooser)
    keys = [chooser.pick(sorted_sets.KEYS) for _ in range(chooser.number(1, 3))]
    weights = [b"WEIGHTS", *(chooser.pick((b"2", b"-3", b"0.5", b"0", b"inf")) for _ in keys)]
    merge = [b"%d" % len(keys), *keys, *chooser.pick(([], weights)), b"AGGREGATE", b"count"]
    name = chooser.pick((b"ZUNION", b"ZINTER"))
    target = chooser.pick(sorted_sets.KEYS)
    return chooser.pick(([name, *merge, b"WITHSCORES"], [name + b"STORE", target, *merge]))


def _releasing(chooser: Chooser) -> Step:
    ids = [b"%d" % chooser.number(1, 6) for _ in range(chooser.number(1, 3))]
    consumer, idle = chooser.pick((b"c", b"d", b"")), chooser.pick((b"0", b"1000"))
    release = [
        b"XNACK",
        b"s",
        b"g",
        chooser.pick((b"SILENT", b"fail", b"FATAL")),
        b"IDS",
        b"%d" % len(ids),
        *ids,
    ]
    read = [b"XREADGROUP", b"GROUP", b"g", consumer]
    steps: tuple[Step, ...] = (
        *[[b"XGROUP", b"CREATE", b"s", b"g", b"0", b"MKSTREAM"], [b"XADD", b"s", b"1-*", b"f", b"v"]],
        *[[b"XADD", b"s", ids[0], b"f", b"v"], [*read, b"STREAMS", b"s", b">"], release] * 2,
        mangled(chooser, release + chooser.pick(([b"FORCE"], [b"RETRYCOUNT", integer(chooser)]))),
        [*read, b"COUNT", b"1", b"CLAIM", b"1000000", b"STREAMS", b"s", b">"],
        [*read, b"STREAMS", b"s", b"0"],
        [b"XCLAIM", b"s", b"g", consumer, idle, *ids],
        [b"XAUTOCLAIM", b"s", b"g", consumer, idle, ids[0], b"COUNT", b"1"],
        chooser.pick(([b"XACK", b"s", b"g", ids[0]], [b"XDEL", b"s", ids[0]])),
        [b"XGROUP", b"DELCONSUMER", b"s", b"g", consumer],
        [b"XPENDING", b"s", b"g", b"IDLE", idle, b"-", b"+", b"9", *chooser.pick(([], [consumer]))],
        chooser.pick(([b"XINFO", b"GROUPS", b"s"], [b"XINFO", b"CONSUMERS", b"s", b"g"])),
        600,
    )
    return chooser.pick(steps)


REDIS_8_8 = (
    replace(strings.FAMILY, name="increx", command=_increx),
    replace(sorted_sets.FAMILY, name="counts", command=_counting),
    replace(streams.FAMILY, name="releases", command=_releasing),
)


def families_of(peer: str) -> list[Family]:
    """The families of Redis 7.0, and those that this peer adds. For Redis 8.8, only what it adds to 8.6."""
    if peer == "redis-8.8":
        return list(REDIS_8_8)
    return [
        *families().values(),
        replace(strings.FAMILY, name="conditions", command=partial(_conditional, peer)),
        replace(bits.FAMILY, name="bitop", command=_bitop)
        if peer.startswith("redis")
        else replace(geo.FAMILY, name="polygons", command=_polygon),
    ]


def differences(pair: Pair, family: Family, seed: int) -> Iterator[tuple[Command, bytes, bytes]]:
    """Runs one sequence. Yields each command whose replies differ, with ours and the peer's."""
    wanted = script(family, Rolled(seed), LENGTH, LENGTH)
    pair.begin(wanted)
    for waits, steps in groupby([*wanted.steps, *family.questions], lambda step: isinstance(step, int)):
        if waits:
            pair.advance(sum(steps))
            continue
        commands = list(steps)
        mine = pair.ours.pipeline(commands)
        swaps = [
            swap(words, decoded(own)) if (swap := family.instead.get(words[0].lower())) else None
            for words, own in zip(commands, mine, strict=True)
        ]
        sent = [swap[0] if swap else words for words, swap in zip(commands, swaps, strict=True)]
        for words, swap, own, its in zip(commands, swaps, mine, pair.theirs.ask_peer(sent), strict=True):
            if not (decoded(its) == swap[1] if swap else equal(words, own, its)):
                yield words, own, its


def run(peer: str, sequences: int) -> tuple[Counter[str], list[str]]:
    """So many sequences of each family. Returns the known differences by reason, and the others."""
    known: Counter[str] = Counter()
    unknown = []
    with paired(peer) as pair:
        for family in families_of(peer):
            pair.renew()
            for seed in range(sequences):
                for words, own, its in differences(pair, family, seed):
                    reason = known_reason(pair.theirs.version, words, own, its, equal)
                    if reason is None:
                        unknown.append(f"{family.name} {seed}: {words!r:.200} {own!r:.200} {its!r:.200}")
                        break
                    known[reason.text] += 1
                    if reason.ends_sequence(words):
                        break
    return known, unknown


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.newer_oracle")
    parser.add_argument("--sequences", type=int, default=200, help="of each family")
    sequences, failed = parser.parse_args().sequences, False
    for peer in PEERS:
        known, unknown = run(peer, sequences)
        print(f"{peer}: {sequences * len(families_of(peer)):,} sequences, {len(unknown)} unexplained")
        print(*(f"{count:6} {text}" for text, count in known.most_common()), *unknown, sep="\n")
        failed |= bool(unknown)
    return int(failed)


if __name__ == "__main__":
    raise SystemExit(main())
