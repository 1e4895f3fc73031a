"""A node starts with every number that Redis or Valkey accepts, in every pair of the ranges' ends."""

import re
import subprocess

import pytest
import redis

from client.resp import ErrorReply
from node.config.config import Config
from tests.support.in_process import pipeline, start_node
from tests.support.oracle import RedisServer
from tests.support.peers import peers, program

pytestmark = pytest.mark.slow
UINT64_MAX = 2**64 - 1
BITS = 8  # enough to number the parameters
# Ports would be opened. The peers accept that many databases, and then have no memory for them.
LEFT_OUT = re.compile(r".*port|(cluster-)?databases|.*slave.*")
WORK = ("SET k 1", "HSET h a 1", "RPUSH l a", "XADD s * a 1", "SADD t 1", "ZADD z 1 a", "PFADD p a")


def refusal(peer: str, client: redis.Redis, name: str, value: int) -> str:
    """The peer's error for this value, or ''. It reads an immutable parameter, and stops at the next one."""
    before = client.config_get(name)[name]
    try:
        client.config_set(name, value)
        client.config_set(name, before)
    except redis.ResponseError as error:
        if "immutable" not in str(error):
            return str(error)
        words = [program(peer), f"--{name}", str(value), "--end-here", "1"]
        said = subprocess.run(words, capture_output=True, text=True, check=False).stderr
        return "" if "end-here" in said else said
    return ""


def ranges_of(peer: str) -> dict[str, tuple[int, int]]:
    found = {}
    with RedisServer(peer=peer) as server, redis.Redis(port=server.port, decode_responses=True) as client:
        for name, value in sorted(client.config_get("*").items()):
            if re.fullmatch(r"-?\d+", value) and not LEFT_OUT.fullmatch(name):
                said = " ".join(refusal(peer, client, name, each) for each in (-(2**62), 0, UINT64_MAX))
                if ends := re.search(r"between (-?\d+) and (-?\d+)", said):
                    found[name] = int(ends[1]), int(ends[2])
                elif "memory value" in said and not refusal(peer, client, name, UINT64_MAX):
                    found[name] = 0, UINT64_MAX
    return found


@pytest.mark.extended
@pytest.mark.parametrize("peer", peers("redis-8.8", "valkey-9"))
async def test_every_pair_of_ends_starts_and_serves(nursery, tmp_path, peer: str) -> None:
    """Two numbers differ in some bit, so choosing the ends by each bit gives every pair all four cases."""
    ranges = ranges_of(peer)
    assert 60 < len(ranges) < 1 << (BITS - 1)
    for bit in range(BITS):
        for flip in (0, 1):
            chosen = [f"{name}={ranges[name][at >> bit & 1 ^ flip]}" for at, name in enumerate(ranges)]
            node, address = await start_node(nursery, tmp_path, *chosen)
            replies = await pipeline(address, "CONFIG SET min-replicas-to-write 0", *WORK, "INFO everything")
            assert [each for each in replies if isinstance(each, ErrorReply)] == []
            node.stop(now=True)


@pytest.mark.parametrize("peer", peers("redis-8.8"))
def test_every_size_of_the_peer_takes_a_unit(peer: str) -> None:
    with RedisServer(peer=peer) as server, redis.Redis(port=server.port, decode_responses=True) as client:
        numbers = [name for name, value in client.config_get("*").items() if value.isdigit()]
        numbers = [name for name in numbers if not LEFT_OUT.fullmatch(name)]
        sizes = [name for name in numbers if "memory value" in refusal(peer, client, name, -(2**62))]
    config = Config.load(None, piped="\n".join(f"{name} 100mb" for name in sizes), defaults="redis")
    assert config.integer("hash-max-listpack-value") == 100 << 20


async def test_an_idle_link_outlasts_a_timeout_below_the_ping_period(nursery, tmp_path) -> None:
    primary, address = await start_node(nursery, tmp_path, "repl-timeout=1")
    settings = primary.replication.settings
    assert max(settings.ping_period_ms, settings.ack_period_ms) <= settings.timeout_ms / 2
    assert await pipeline(address, "CONFIG SET repl-ping-replica-period 3600") == [b"OK"]


async def test_without_a_file_name_no_snapshot_is_read_or_written(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path, "dbfilename=", "save=1 1")
    assert node.config.ignored() == ["save is ignored, because dbfilename is empty."]
    written, flushed, saved, again = await pipeline(address, "SET k 1", "FLUSHALL", "SAVE", "SET k 2")
    assert (written, flushed, again, isinstance(saved, ErrorReply)) == (b"OK", b"OK", b"OK", True)
    assert [path for path in tmp_path.rglob("*") if path.is_file() and path.suffix != ".lock"] == []


def test_a_bare_save_removes_the_rules() -> None:
    assert Config.load(None, piped="save 60 1\nsave ", defaults="redis").text("save") == ""
