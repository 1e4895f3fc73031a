"""With raised limits, a small encoding holds thousands of elements. No command may then be quadratic alone.

Each command of the collections runs on two sizes, with as many arguments as elements where it takes them.
"""

import math
import random
import re
import time
from collections.abc import Callable, Iterator
from functools import cache

import pytest

from bench.harness.calls import Size, left_out, make_calls, model_key, value_requests
from bench.harness.samples import rows
from client.resp import encode_command
from node.command_table import CommandSpec
from node.engine.memory.checkpoints import in_steps
from tests.support.oracle import Ours, RedisServer, Wire, decoded
from tests.support.peers import needs
from tests.support.protocol import split_replies

PEER = "redis-8.8"
COUNTS = 250, 4_000  # a linear cost grows 16 times, and a quadratic one 256 times
GROWTH_MAX = 64
BEYOND_PEER_MAX = 3
TRIES = 5

LIMITS = dict.fromkeys(
    (
        *("set-max-intset-entries", "set-max-listpack-entries", "hash-max-listpack-entries"),
        *("zset-max-listpack-entries", "list-max-listpack-size", "stream-node-max-entries"),
        *("stream-node-max-bytes", "hll-sparse-max-bytes"),
    ),
    1_000_000,
)
GROUPS = "set", "hash", "sorted-set", "list", "stream", "geo", "hyperloglog"

# The calls that a number or a list of ids makes long, in place of those of the sweep.
LONG_CALLS = {
    "set": "SPOP KEY MOST; SRANDMEMBER KEY MOST; SRANDMEMBER KEY -MOST; SSCAN KEY 0; SORT KEY ALPHA",
    "hash": "HRANDFIELD KEY MOST; HRANDFIELD KEY -MOST WITHVALUES",
    "sorted-set": (
        "ZPOPMIN KEY MOST; ZPOPMAX KEY MOST; ZRANDMEMBER KEY MOST; ZRANDMEMBER KEY -MOST; SORT KEY ALPHA;"
        " ZRANGESTORE NEW KEY 0 -1 REV; ZREVRANGEBYSCORE KEY +inf -inf;"
        " ZINTER 2 KEY KEY; ZDIFF 2 KEY KEY"
    ),
    "list": "LPOP KEY MOST; RPOP KEY MOST; LPOS KEY none RANK -1; LREM KEY -1 none; SORT KEY ALPHA STORE NEW",
    "stream": "XDEL KEY IDS; XACK KEY x IDS; XCLAIM KEY x y 0 IDS FORCE; XREADGROUP GROUP x x STREAMS KEY >",
    "geo": "GEOSEARCHSTORE NEW KEY FROMLONLAT 1 1 BYRADIUS 500 km DESC STOREDIST",
}
EVERY_TYPE = "COPY KEY NEW; DUMP KEY; RESTORE NEW 0 PAYLOAD; RESTORE NEW 0 PEERS_PAYLOAD"

type Requests = tuple[list[bytes], bytes]  # what prepares a call, and the call
type Case = Callable[[Size], Requests]


@cache
def size_of(kind: str, count: int) -> Size:
    numbers = random.Random(count).sample(range(10 * count), count - 1)
    members = ("x", *(f"m{each}" for each in numbers)) if kind == "texts" else ("-1", *map(str, numbers))
    return Size(kind, members, "1", count)


def raised_node() -> Ours:
    return Ours(*(f"{name}={value}" for name, value in LIMITS.items()))


@cache
def value_of(group: str, size: Size) -> list[bytes]:
    """One RESTORE, because the commands that make the value may be quadratic."""
    node = raised_node()
    sparse = size._replace(repeats=1)  # a sketch would get further elements
    node.feed(b"".join(value_requests(group, sparse, model_key(b""))))
    return [encode_command("RESTORE", model_key(b""), 0, dumped(node.call(b"DUMP", model_key(b""))))]


def dumped(reply: bytes) -> bytes:
    payload = decoded(reply)
    assert isinstance(payload, bytes)
    return payload


class Servers:
    def __init__(self, theirs: Wire) -> None:
        self.ours = raised_node()
        self.theirs = theirs

    def our_cost_s(self, requests: Requests) -> float:
        fill, call = requests
        self.ours.feed(b"".join([encode_command("FLUSHALL", "SYNC"), *fill]))
        before_s = time.thread_time()
        reply = self.ours.feed(call)
        cost_s = time.thread_time() - before_s
        assert not reply.startswith((b"-ERR syntax", b"-ERR wrong", b"-ERR DUMP", b"-WRONGTYPE")), reply
        return cost_s

    def their_cost_s(self, requests: Requests) -> float:
        fill, call = requests
        self._ask_peer([encode_command("FLUSHALL", "SYNC"), *fill, encode_command("CONFIG", "RESETSTAT")])
        _, figures = self._ask_peer([call, encode_command("INFO", "commandstats")])
        figures = re.sub(rb"cmdstat_config.*", b"", figures)
        return max(1, *map(int, re.findall(rb"usec=(\d+)", figures))) / 1e6

    def payload(self, fill: list[bytes], *, of_peer: bool) -> bytes:
        requests = [encode_command("FLUSHALL", "SYNC"), *fill, encode_command("DUMP", model_key(b""))]
        replies = self._ask_peer(requests) if of_peer else split_replies(self.ours.feed(b"".join(requests)))
        return dumped(replies[-1])

    def _ask_peer(self, requests: list[bytes]) -> list[bytes]:
        self.theirs.send(b"".join(requests))
        return [self.theirs.receive() for _ in requests]


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    options = [word for name, value in LIMITS.items() for word in (f"--{name}", str(value))]
    with RedisServer(*options, peer=PEER) as server, server.connect() as theirs:
        yield Servers(theirs)


def swept(spec: CommandSpec) -> Case:
    def requests(size: Size) -> Requests:
        made = make_calls(spec, 1, size=size)
        return [*value_of(spec.group, size), *made.copies], b"".join(made.calls[0])

    return requests


def written(servers: Servers, group: str, line: str) -> Case:
    def requests(size: Size) -> Requests:
        fill, most = value_of(group, size), size.repeats * 9 // 10
        meanings: dict[str, Callable[[], list[bytes | int | str]]] = {
            "KEY": lambda: [model_key(b"")],
            "MOST": lambda: [most],
            "-MOST": lambda: [-most],
            "IDS": lambda: [f"{number + 1}-1" for number in range(most)],
            "PAYLOAD": lambda: [servers.payload(fill, of_peer=False)],
            "PEERS_PAYLOAD": lambda: [servers.payload(fill, of_peer=True)],
        }
        words = [meanings[word]() if word in meanings else [word] for word in line.split()]
        return fill, encode_command(*(each for some in words for each in some))

    return requests


def growths(cost_s: Callable[[Requests], float], pair: list[Requests]) -> Iterator[float]:
    """The growth between the least costs so far, after each try. Whatever disturbs a try makes it dearer."""
    small_s = large_s = math.inf
    for _ in range(TRIES):
        small_s = min(small_s, cost_s(pair[0]), cost_s(pair[0]))
        large_s = min(large_s, cost_s(pair[1]))
        yield large_s / small_s


def is_quadratic_alone(servers: Servers, case: Case, kind: str) -> bool:
    pair = [case(size_of(kind, count)) for count in COUNTS]
    if any(each <= GROWTH_MAX for each in growths(servers.our_cost_s, pair)):
        return False

    tries = zip(growths(servers.our_cost_s, pair), growths(servers.their_cost_s, pair), strict=True)
    return all(ours > BEYOND_PEER_MAX * theirs for ours, theirs in tries)


@needs(PEER)
@pytest.mark.extended
@pytest.mark.parametrize(("group", "kind"), [*((each, "texts") for each in GROUPS), ("set", "integers")])
def test_no_command_is_quadratic_unless_it_is_in_redis(servers: Servers, group: str, kind: str) -> None:
    cases = {spec.name: swept(spec) for spec in rows() if spec.group == group and not left_out(spec)}
    assert cases
    lines = filter(None, f"{LONG_CALLS.get(group, '')};{EVERY_TYPE}".split(";"))
    cases |= {line: written(servers, group, line) for line in lines}

    assert [name for name, case in cases.items() if is_quadratic_alone(servers, case, kind)] == []


@pytest.mark.parametrize("name", ["sadd", "smismember", "srem", "hset", "hmget", "hdel", "zadd", "zmscore"])
def test_a_scan_of_a_long_run_counts_towards_a_halt(name: str) -> None:
    """These are quadratic in Redis too. They pass 2,000 times over at least 6 kB, and must keep the lease."""
    [spec] = [each for each in rows() if each.name == name]
    fill, call = swept(spec)(size_of("texts", 2_000))
    ours = raised_node()
    ours.feed(b"".join(fill))

    assert sum(1 for _ in in_steps(lambda: ours.feed(call))) > 20
