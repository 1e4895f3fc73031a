"""Vector sets beside Redis 8. test_peer_matrix.py covers files and replication."""

import platform
from collections.abc import Iterator
from random import Random

import pytest
import redis
from redis.commands.vectorset.commands import QuantizationOptions

from node.engine.data.audit import audit
from node.engine.data.rdb import SnapshotWriter
from tests.support.oracle import NodeServer, Ours, RedisServer, Wire, decoded
from tests.support.peers import needs
from tests.support.vector_sets import additions, attributes, blob, expression
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.oracle, needs("redis-8")]

# By key: the words before the vector, its dimensions, and the words after the element.
SETS = {
    b"q8": (b"", 7, b""),
    b"f32": (b"", 21, b"NOQUANT M 8"),
    b"bin": (b"", 70, b"bin"),
    b"reduced": (b"REDUCE 18", 37, b"NOQUANT"),
}
NAMES = (b"", b"a", b"ab", b"b", b"7", b"\xff\0")
JUNK = (b"", b"0", b"-1", b"3", b"x", b"1000001", b"EF", b"M", b"COUNT", b"Q8", b"+", b"-", b"text")


@pytest.fixture(scope="module")
def server() -> Iterator[RedisServer]:
    with RedisServer("--vset-force-single-threaded-execution", "yes", peer="redis-8") as started:
        yield started


@pytest.fixture
def peer(server: RedisServer) -> Iterator[Wire]:
    with server.connect() as wire:
        wire.call(b"FLUSHALL")
        yield wire


def random_command(chance: Random) -> list[bytes]:
    def some(*choices: bytes) -> list[bytes]:
        return b" ".join(chance.sample(choices, chance.randint(0, min(len(choices), 3)))).split()

    key, name = chance.choice(list(SETS)), chance.choice(NAMES)
    before, dimensions, after = (
        (SETS[key] if chance.random() < 0.95 else chance.choice(list(SETS.values())))[at] for at in range(3)
    )
    vector = [b"FP32", blob(chance, dimensions)]
    if chance.random() < 0.3:
        vector = [b"values", b"%d" % dimensions, *(b"%.3f" % chance.gauss(0, 3) for _ in range(dimensions))]
    add = [b"VADD", key, *before.split(), *vector, name, *after.split()]
    add += some(b"CAS", b"EF 50", b'SETATTR {"n":%d}' % chance.randrange(2))
    search = [b"VSIM", key, *chance.choice((vector, [b"ELE", name]))]
    search += some(
        *(b"WITHSCORES", b"WITHATTRIBS", b"COUNT 2", b"EPSILON 0.4321", b"EF 20", b"TRUTH", b"NOTHREAD"),
        *(b"FILTER .n", b"FILTER-EF 99"),
    )
    bounds = [chance.choice((end, b"[" + name, b"(" + chance.choice(NAMES))) for end in (b"-", b"+")]
    words = chance.choice((
        add, add, add, search, search, search,
        [chance.choice((b"VCARD", b"VDIM", b"VINFO", b"TYPE", b"DEL")), key],
        [chance.choice((b"VREM", b"VISMEMBER", b"VGETATTR")), key, name],
        [b"VSETATTR", key, name, chance.choice((b"", b'{"n":1}', b"no json"))],
        [b"VEMB", key, name, *some(b"RAW")],
        [b"VLINKS", key, name, *some(b"WITHSCORES")],
        [b"VRANDMEMBER", key, *some(b"%d" % chance.randint(-8, 8))],
        [b"VRANGE", key, *bounds, *some(b"%d" % chance.randint(-1, 3))],
    ))  # fmt: skip
    if chance.random() < 0.2:
        at = chance.choice((1, chance.randrange(1, len(words)), len(words) - 1, len(words)))
        if words[at - 1] not in (b"SETATTR", b"FILTER", b"REDUCE"):  # the manual lists the differences
            words[at : at + 1] = chance.sample(JUNK, chance.randrange(2))
    return words


def tokens(reply: bytes) -> list[bytes | float]:
    """The lines of a reply, with numbers as floats and without the lengths of strings."""
    found: list[bytes | float] = []
    for line in reply.split(b"\r\n"):
        try:
            found += [b"," * line.startswith(b","), float(line.removeprefix(b","))]
        except ValueError:
            found.append(b"$" if line[:1] == b"$" and line[1:].isdigit() else line)
    return found


def comparable(words: list[bytes], reply: bytes, *, binary: bool) -> list[bytes | float]:
    """Leaves out what depends on chance, on the graph, or on the order of equal scores."""
    if reply.startswith(b"-"):
        return [reply.replace(b"'%b'" % words[0], b"'%b'" % words[0].lower())]
    lines = reply.split(b"\r\n")
    match words[0]:
        case b"VINFO":
            return [
                line for at, line in enumerate(lines) if lines[at - 1] not in (b"+max-level", b"+vset-uid")
            ]
        case b"VLINKS":
            return [line[:1] for line in lines[:2]]
        case b"VRANDMEMBER":
            return [*tokens(reply)[:1], len(lines)]
        case b"VSIM" if binary:
            return [lines[0], *(float(line.lstrip(b",")) for line in lines if b"." in line)]
        case b"VEMB" if len(words) > 3:  # the stored bytes are equal, unless the compiler fuses operations
            return tokens(reply) if platform.machine() == "x86_64" else [*lines[:3]]
        case b"VSIM" | b"VEMB":
            return tokens(reply)
    return [reply]


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.extended
def test_random_commands_get_the_replies_of_redis(ours: Ours, peer: Wire, resp: int) -> None:
    chance = Random(resp)
    for side in (ours, peer):
        side.pipeline([(b"HELLO", b"%d" % resp), (b"FLUSHALL",), (b"SET", b"text", b"x")])
    commands = [random_command(chance) for _ in range(3000)]
    for words, theirs in zip(commands, peer.pipeline(commands), strict=True):
        binary = words[0] == b"VSIM" and b"+bin" in ours.call(b"VINFO", words[1])
        mine, wanted = (comparable(words, each, binary=binary) for each in (ours.call(*words), theirs))
        if mine != wanted:
            assert mine == [x if isinstance(x, bytes) else pytest.approx(x, 1e-5, 1e-6) for x in wanted], (
                words
            )
    assert audit(ours.engine.keyspace) == []


def test_random_filters_select_the_same_elements(ours: Ours, peer: Wire) -> None:
    chance = Random(1)
    commands = [[*words, b"SETATTR", attributes(chance)] for words in additions(chance, 40)]
    search = b"VSIM k ELE 0 COUNT 99 TRUTH FILTER".split()
    commands += [[*search, expression(chance, chance.randrange(4)).encode()] for _ in range(1500)]
    for words, theirs in zip(commands, peer.pipeline(commands), strict=True):
        assert sorted(ours.call(*words).split()) == sorted(theirs.split()), words


def found_by_own_vector(side: Ours | Wire, count: int) -> int:
    searches = [(b"VSIM", b"k", b"ELE", b"%d" % n, b"COUNT", b"3", b"EF", b"20") for n in range(count)]
    return sum(b"%d" % n in decoded(reply) for n, reply in enumerate(side.pipeline(searches)))


@pytest.mark.parametrize("inwards", [True, False], ids=["to us", "from us"])
def test_a_restored_graph_leads_to_its_elements(ours: Ours, peer: Wire, inwards: bool) -> None:
    source, target = (peer, ours) if inwards else (ours, peer)
    source.pipeline(additions(Random(1), 800, b"CAS", b"M", b"8"))
    assert target.call(b"RESTORE", b"k", b"0", decoded(source.call(b"DUMP", b"k"))) == b"+OK\r\n"
    assert all(decoded(target.call(b"VLINKS", b"k", b"%d" % n))[-1] for n in range(0, 800, 17))
    assert found_by_own_vector(target, 800) > 780


def test_redis_loads_a_snapshot_of_a_set_that_changed_meanwhile(ours: Ours, tmp_path) -> None:
    chance = Random(1)
    ours.pipeline(additions(chance, 600, reduce=True))
    later, data = additions(chance, 900, reduce=True), b""
    with SnapshotWriter(ours.engine.keyspace, {}, limit_bytes=1 << 26) as writer:
        while writer.step(1):
            data += writer.take()
            ours.pipeline([*chance.sample(later, 3), (b"VREM", b"k", b"%d" % chance.randrange(600))])
        (tmp_path / "dump.rdb").write_bytes(data + writer.take())
    with RedisServer("--dir", str(tmp_path), peer="redis-8") as loaded, loaded.connect() as wire:
        wait_until(lambda: wire.call(b"VCARD", b"k") == b":600\r\n")
        assert found_by_own_vector(wire, 600) > 590
        assert set(wire.pipeline([(b"VREM", b"k", b"%d" % n) for n in range(600)])) == {b":1\r\n"}


@pytest.mark.parametrize("resp", [2, 3])
def test_redis_py_gets_the_same_results(server: RedisServer, node_server: NodeServer, resp: int) -> None:
    def results(port: int) -> list[object]:
        with redis.Redis("127.0.0.1", port, protocol=resp, decode_responses=True) as client:
            client.flushall()
            v = client.vset()
            return [
                v.vadd("k", [3, 0], "a", attributes={"year": 1999}, ef=50),
                v.vadd("k", [0, 2], "b"),
                v.vadd("r", bytes(16), "a", reduce_dim=2, cas=True, quantization=QuantizationOptions.BIN),
                v.vsim("k", [1, 0], with_scores=True, with_attribs=True),
                v.vsim("k", "b", filter=".year < 2000", filter_ef=9, truth=True, no_thread=True, epsilon=0.9),
                (v.vcard("k"), v.vdim("r"), v.vinfo("k")["size"], v.vrandmember("r", -2)),
                (v.vemb("k", "a"), v.vemb("k", "a", raw=True), v.vlinks("k", "a", with_scores=True)[-1]),
                (v.vsetattr("k", "b", {"x": 1}), v.vgetattr("k", "b"), v.vrange("k", "-", "+")),
                (v.vrem("r", "a"), client.delete("k", "r")),
            ]

    assert results(node_server.port) == results(server.port)
