"""What the clients of `grapevine bench shapes` ask: single commands, and the mixes of applications.

The applications are written after the descriptions of the "playbook" suites in
github.com/redis/redis-benchmarks-specification, with fewer keys. The rate limiter there only reads a bitmap;
ours counts requests in a window. The mixes named twitter have the mean sizes, operations, TTLs and skew that
github.com/twitter/cache-trace gives for the clusters with these numbers in March 2020.
"""

import hashlib
import json
import random
import struct
from array import array
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate, count, islice
from pathlib import Path
from typing import Final

from client.resp import encode_command
from foundation.slots import slot_of

NUMBER: Final = "__rand_int__"  # the probe and redis-benchmark put a key's number here, in twelve digits
KEY: Final = "KEY"  # stands for the key in a request
VARIANTS: Final = 1_000  # requests that are drawn for a mix; the probe combines them with the keys
DRAWS: Final = 400_000  # key numbers that are drawn for a skewed mix
HOUR_S: Final = 3_600
PLAYERS: Final = 100
LIMITER: Final = """
local used = redis.call('INCR', KEYS[1])
if used == 1 then redis.call('EXPIRE', KEYS[1], ARGV[2]) end
if used > tonumber(ARGV[1]) then return {0, redis.call('PTTL', KEYS[1])} end
return {1, ARGV[1] - used}
"""

Request = Callable[[random.Random], Sequence[str]]


@dataclass(frozen=True, slots=True)
class Mix:
    """Requests, and the keys that they find.

    Attributes:
        create: makes one key.
        shares: each kind of request, after its share in percent.
        held: so many keys, the most popular, exist at the start.
        spread: a server that evicts is asked for so many times more keys than it holds.
        skew: the exponent of Zipf's law; 0 makes all keys equally popular.
        needs: the name and a command of a feature that a server may lack.
        reconnects: each request has a connection of its own.
    """

    title: str
    about: str
    create: Request
    shares: Sequence[tuple[int, Request]]
    held: int
    spread: int = 2
    skew: float = 0.0
    key_bytes: int = 16
    script: str = ""
    needs: tuple[str, bytes] | None = None
    reconnects: bool = False

    @property
    def prefix(self) -> str:
        return "key:".ljust(self.key_bytes - len(NUMBER), "k")

    def words(self, request: Request, chance: random.Random) -> list[str]:
        """One request, with NUMBER in its key."""
        return [self.prefix + NUMBER if word == KEY else word for word in request(chance)]


def _text(chance: random.Random, size_bytes: int) -> str:
    return "v" + chance.randbytes(size_bytes // 2).hex()[: size_bytes - 1]


def _fixed(line: str) -> Request:
    return lambda _chance: line.split()


def _set(value_bytes: int, ttls_s: Sequence[int] = ()) -> Request:
    return lambda chance: [
        "SET", KEY, _text(chance, value_bytes), *(("EX", str(chance.choice(ttls_s))) if ttls_s else ()),
    ]  # fmt: skip


def _session(chance: random.Random) -> dict[str, str | int]:
    sizes = {"account": 12, "team": 12, "plan": 6, "address": 14, "browser": 60, "token": 32, "state": 250}
    times = {name: 1_800_000_000 + chance.randrange(HOUR_S) for name in ("opened", "seen", "ends")}
    return {**times, **{name: _text(chance, size) for name, size in sizes.items()}}


def _hash_session(chance: random.Random) -> list[str]:
    return ["HSET", KEY, *(str(word) for pair in _session(chance).items() for word in pair)]


def _json_session(chance: random.Random) -> list[str]:
    return ["JSON.SET", KEY, "$", json.dumps(_session(chance))]


def _board(chance: random.Random) -> list[str]:
    scores = ((str(chance.randrange(10_000)), f"player:{number}") for number in range(PLAYERS))
    return ["ZADD", KEY, *(word for pair in scores for word in pair)]


def _score(chance: random.Random) -> list[str]:
    return ["ZINCRBY", KEY, str(chance.randint(1, 100)), f"player:{chance.randrange(PLAYERS)}"]


def _rank(chance: random.Random) -> list[str]:
    return ["ZREVRANK", KEY, f"player:{chance.randrange(PLAYERS)}"]


def _features(chance: random.Random) -> list[str]:
    fields = ((f"signal:{number}", _text(chance, chance.randint(8, 24))) for number in range(50))
    return ["HSET", KEY, *(word for pair in fields for word in pair)]


_GET: Final = _fixed("GET KEY")
_HGETALL: Final = _fixed("HGETALL KEY")
_LIMIT: Final = _fixed(
    f"EVALSHA {hashlib.sha1(LIMITER.encode(), usedforsecurity=False).hexdigest()} 1 KEY 100 60"
)


def _strings(suffix: str, size: str, value_bytes: int, held: int) -> dict[str, Mix]:
    write = _set(value_bytes)
    return {
        f"set{suffix}": Mix(f"SET {size}", "", write, [(100, write)], held, spread=4),
        f"get{suffix}": Mix(f"GET {size}", "", write, [(100, _GET)], held, spread=1),
    }


def _twitter(
    cluster: int,
    key_bytes: int,
    value_bytes: int,
    *,
    sets: int,
    ttls_s: Sequence[int],
    skew: float,
    held: int,
) -> dict[str, Mix]:
    write = _set(value_bytes, ttls_s)
    about = (
        f"{100 - sets}% GET, {sets}% SET; keys of {key_bytes} and values of {value_bytes:,} bytes;"
        f" TTLs of up to {max(ttls_s) // 60} minutes"
    )
    shares = [(100 - sets, _GET), (sets, write)]
    mix = Mix(f"Twitter's cluster {cluster}", about, write, shares, held, skew=skew, key_bytes=key_bytes)
    return {f"twitter{cluster}": mix}


APPLICATIONS: Final = {
    "sessions": Mix(
        "sessions as hashes", "90% HGETALL, 10% HSET of ten fields, 470 bytes in all",
        _hash_session, [(90, _HGETALL), (10, _hash_session)], 30_000, skew=1.0,
    ),
    "json": Mix(
        "sessions as JSON", "90% JSON.GET, 10% JSON.SET of the same fields",
        _json_session, [(90, _fixed("JSON.GET KEY")), (10, _json_session)], 30_000, skew=1.0,
        needs=("JSON", b"JSON.GET"),
    ),
    "leaderboard": Mix(
        "leaderboards", f"60% ZINCRBY, 30% the best ten, 10% ZREVRANK; {PLAYERS} players on a board",
        _board, [(60, _score), (30, _fixed("ZRANGE KEY 0 9 REV WITHSCORES")), (10, _rank)], 6_000, skew=1.0,
    ),
    "limiter": Mix(
        "a rate limiter in Lua", "EVALSHA of a script that counts to 100 in a window of a minute",
        _fixed("SET KEY 1 EX 60"), [(100, _LIMIT)], 100_000, spread=4, skew=0.8, script=LIMITER,
    ),
    "features": Mix(
        "a feature store", "95% HGETALL, 5% HSET of 50 fields of 8 to 24 bytes",
        _features, [(95, _HGETALL), (5, _features)], 12_000, skew=1.0,
    ),
    **_twitter(12, 44, 1_030, sets=80, ttls_s=[300], skew=0.30, held=30_000),
    **_twitter(19, 42, 101, sets=25, ttls_s=range(23_760, 27_001, 360), skew=0.74, held=100_000),
    **_twitter(29, 36, 799, sets=13, ttls_s=[HOUR_S, HOUR_S, 2 * HOUR_S], skew=1.23, held=30_000),
}  # fmt: skip
MIXES: Final = {
    **_strings("", "256 B", 256, 100_000),
    **APPLICATIONS,
    **_strings("-64kb", "64 KB", 64 << 10, 1_000),
    **_strings("-1mb", "1 MB", 1 << 20, 100),
    "connect": Mix("connect, GET, close", "", _set(256), [(100, _GET)], 30_000, spread=1, reconnects=True),
    "info": Mix("INFO", "", _set(256), [(100, _fixed("INFO"))], 30_000, spread=1),
    "wait": Mix("WAIT 0 0", "", _set(256), [(100, _fixed("WAIT 0 0"))], 30_000, spread=1),
}


def write_mix(mix: Mix, key_count: int, slots: range | None, fill: Path, load: Path) -> None:
    """Writes two files for the probe's `--mix`. `fill` creates the held keys, and `load` is the mix.

    Args:
        key_count: how many keys the load asks for, at least `mix.held`.
        slots: all keys are in these; None: the keys are numbered without gaps, as redis-benchmark's are.
    """
    chance, numbers = random.Random(0), key_numbers(mix, key_count, slots)
    # In random order, so that what a server evicts first is neither the popular nor the unpopular end.
    write_requests(fill, [mix.words(mix.create, chance)], chance.sample(numbers[: mix.held], mix.held))
    numbers = drawn_numbers(mix, numbers, chance)
    variants = VARIANTS if len(mix.shares) > 1 else 1
    requests = (request for share, request in mix.shares for _ in range(share * variants // 100))
    write_requests(load, (mix.words(request, chance) for request in requests), numbers)


def key_numbers(mix: Mix, key_count: int, slots: range | None) -> list[int]:
    """The first numbers whose keys are in `slots`."""
    name = mix.prefix.encode() + b"%012d"
    return list(islice((at for at in count() if slots is None or slot_of(name % at) in slots), key_count))


def drawn_numbers(mix: Mix, numbers: list[int], chance: random.Random) -> list[int]:
    """The numbers, each as often as the mix asks for it. The first is the most popular."""
    if not mix.skew:
        return numbers
    weights = list(accumulate(rank**-mix.skew for rank in range(1, len(numbers) + 1)))
    return chance.choices(numbers, cum_weights=weights, k=DRAWS)


def write_requests(path: Path, requests: Iterable[Sequence[str | bytes]], numbers: Sequence[int]) -> None:
    """Writes a file for the probe's `--mix`."""
    encoded = [encode_command(*words) for words in requests]
    with path.open("wb") as file:
        file.write(struct.pack("II", len(numbers), len(encoded)) + array("I", numbers).tobytes())
        for each in encoded:
            file.write(struct.pack("I", len(each)) + each)
