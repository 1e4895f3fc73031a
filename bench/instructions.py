"""Counts the instructions of requests at a node and in the proxy with callgrind, without sockets.

    grapevine bench instructions [--check | --record] [PYTHON...]

GET and SET come in pipelines of 32.

Each PYTHON is the interpreter of another installation of Grapevine to compare with.
"""

import argparse
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from bench.harness.load import LoadFailed
from bench.harness.servers import built
from bench.timing import CALLGRIND_S_MAX, PIPELINE
from chaos.launching import ServerFailed
from deploy.local.spawn import last_words
from node.engine.requests import session

NAMES: Final = ("GET", "SET", "evicting SET", "proxy GET", "proxy transaction", "proxy pop")
RECORDED: Final = Path(__file__).with_suffix(".toml")
RECORD: Final = "grapevine bench instructions --record"
ALLOWED_PERCENT: Final = 5
ROUNDS: Final = 500
# It uses only what every release has. The hash key and the time of day are fixed, because they decide which
# keys collide and which are evicted.
AT_NODE: Final = f"""
import ctypes, os, secrets, sys, time
secrets.token_bytes = lambda size=32: bytes(range(size))
time.time_ns = lambda: 4 * 10**18
from client.resp import encode_command
from node.config.config import Config
from node.engine.requests.session import Session
from node.server import Node

node = Node(Config.load(None, ["maxmemory=2mb", "maxmemory-policy=allkeys-s3fifo"]))
while not node.engine.ticks_per_us:
    node.pump.run(0, 0)
    time.sleep(0.02)
node.engine.set_clock_ms(4 * 10**12)
node.engine.set_slow_us(10**9)
session = Session(node.engine)

def batch(first, name, *value):
    request = encode_command(name, b"key:" + b"#" * 12, *value).replace(b"#" * 12, b"%012d")
    return request * {PIPELINE} % tuple(range(first * {PIPELINE}, (first + 1) * {PIPELINE}))

def keys():
    return int(session.feed(encode_command("DBSIZE"))[1:])

def feed(batches, reply):
    replies = reply * {PIPELINE}
    for each in batches:
        assert (found := session.feed(each)) == replies, found[:100]

def count(batches, reply):
    callgrind.begin()
    feed(batches, reply)
    callgrind.end()

callgrind, value, ok = ctypes.CDLL(sys.argv[1]), b"v" * 64, b"+OK\\r\\n"
sets, *fresh = (batch(first, "SET", value) for first in range(4 * {ROUNDS} + 1))
feed([sets], ok)
count([batch(0, "GET")] * {ROUNDS}, b"$64\\r\\n" + value + b"\\r\\n")
count([sets] * {ROUNDS}, ok)
feed(fresh[:-{ROUNDS}], ok)
held = keys()
count(fresh[-{ROUNDS}:], ok)
assert abs(keys() - held) < {ROUNDS * PIPELINE // 20}, "a SET does not evict one key"
"""
# This pool has no Python to fall back on, so a request that leaves the compiled path fails.
IN_PROXY: Final = f"""
from node.commands import all_commands
from node.engine.compiled_commands import install_compiled
from node.engine.proxy.backends import Backend, Pool
from node.engine.proxy.forwarding import Client
from node.engine.requests.engine import Engine
from router.proxy.command_routing import routings_of

engine = Engine(cluster=True, databases=1, hash_key=bytes(16), clock_ms=1)
install_compiled(engine.registry)
for spec in all_commands():
    engine.add_command(spec)
engine.set_owners([b"node:1"])
engine.set_slot_range(0, 16383, 0)
pool = Pool(engine, routings_of(engine.registry, all_commands()))
client, shared, spare = Client(engine), Backend(engine), Backend(engine)
client.join(None, pool)
pool.connect([shared])
spare.idle_list = [spare]
pool.idle = [spare.idle_list]

def forward(backend, request, replies, times, receipt=b""):
    from_node = receipt + replies
    callgrind.begin()
    for _ in range(times):
        found = client.feed(request)
        backend.feed(from_node)
        assert (found := found + client.take_output()) == replies, found[:100]
    callgrind.end()

bulk = b"$64\\r\\n" + value + b"\\r\\n"
forward(shared, batch(0, "GET"), bulk * {PIPELINE}, {ROUNDS})
transaction = b"".join(encode_command(*line.split()) for line in ("MULTI", "INCR k", "EXPIRE k 60", "EXEC"))
forward(shared, transaction, ok + b"+QUEUED\\r\\n" * 2 + b"*2\\r\\n:1\\r\\n:1\\r\\n", {ROUNDS * PIPELINE})
job = b"*2\\r\\n$1\\r\\nq\\r\\n" + bulk
forward(spare, encode_command("BRPOP", "q", 1), job, {ROUNDS * PIPELINE}, b"+PONG\\r\\n")
os._exit(0)
"""
PROGRAM: Final = AT_NODE + IN_PROXY

Counts = Mapping[str, int]


def count(python: str) -> list[float]:
    """The instructions for each of NAMES in this interpreter's Grapevine.

    Two names can collide in Python's cache of attributes, by their addresses alone, which costs a request
    1,000 instructions. So this is the lower count of two layouts of the heap.

    Raises:
        LoadFailed, ServerFailed: valgrind or a C compiler is missing, or the requests failed.
    """
    shifted = "padding = [str(each) * (each % 9) for each in range(1000)]\n" + PROGRAM
    return list(map(min, _count_program(python, PROGRAM), _count_program(python, shifted), strict=True))


def _count_program(python: str, program: str) -> list[float]:
    if shutil.which("valgrind") is None:
        raise LoadFailed("valgrind is not installed (Debian, Ubuntu: apt-get install valgrind)")
    with tempfile.TemporaryDirectory() as directory:
        switch = built("callgrind_switch.c", Path(directory), "-shared", "-fPIC")
        tool = ["valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--callgrind-out-file=counts"]
        try:
            done = subprocess.run(
                [*tool, python, "-c", program, str(switch)], cwd=directory, capture_output=True, text=True,
                env={**os.environ, "PYTHONHASHSEED": "0"}, timeout=CALLGRIND_S_MAX, check=False,
            )  # fmt: skip
        except subprocess.TimeoutExpired:
            raise LoadFailed(f"callgrind took longer than {CALLGRIND_S_MAX:.0f} s") from None
        if done.returncode:
            raise LoadFailed(f"{python} failed under callgrind: {last_words(done.stderr)}")
        dumps = [path.read_text() for path in sorted(Path(directory).glob("counts.*"))]
    return [int(re.findall(r"(?m)^totals: (\d+)", dump)[0]) / ROUNDS / PIPELINE for dump in dumps]


def toolchain() -> str:
    """What counts depend on besides the source. The compiler is the one that left its name in the engine."""
    code = Path(session.__file__).read_bytes()
    # An engine by clang names GCC too, for the C library's start-up code.
    found = re.search(rb"(clang) version ([\d.]+)", code) or re.search(rb"(GCC): \([^\0]*?\) ([\d.]+)", code)
    compiler = b" ".join(found.groups()).decode() if found else "an unknown compiler"
    return f"{platform.machine()}, {compiler}, Python {sys.version_info.major}.{sys.version_info.minor}"


def recorded(path: Path) -> dict[str, Counts]:
    """The counts by toolchain."""
    return tomllib.loads(path.read_text()) if path.exists() else {}


def record(path: Path, tools: str, counts: Counts) -> None:
    """Keeps the counts of one toolchain, beside those of the others."""
    lines = [f"# Instructions for one request, written by `{RECORD}`."]
    for name, table in (recorded(path) | {tools: counts}).items():
        lines += ["", f"[{json.dumps(name)}]", *(f'"{each}" = {table[each]}' for each in NAMES)]
    path.write_text("\n".join(lines) + "\n")


def objections(path: Path, tools: str, counts: Counts) -> list[str]:
    """Why these counts fail the check; empty if they pass."""
    known = recorded(path)
    if tools not in known:
        return [
            f"nothing was checked: this build is for {tools}, and {path.name} has counts for"
            f" {' and for '.join(known) or 'no build'}. Run `{RECORD}` on the code before your change"
        ]
    return [
        f"{name} takes {counts[name]} instructions, {counts[name] / before - 1:.1%} more than the recorded"
        f" {before}. Make it cheaper, or accept the cost with `{RECORD}`"
        for name, before in known[tools].items()
        if counts[name] * 100 >= before * (100 + ALLOWED_PERCENT)
    ]


def _shown_counts(python: str) -> Counts:
    found = count(str(Path(python).absolute()))
    counts = dict(zip(NAMES, map(round, found), strict=True))
    print(*counts.values(), python, sep=" | ", flush=True)
    return counts


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="grapevine bench instructions", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("pythons", nargs="*", metavar="PYTHON", help="of other installations to compare with")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument(
        "--check", action="store_true",
        help=f"fail at {ALLOWED_PERCENT}%% above the recorded counts, or if this toolchain has none",
    )  # fmt: skip
    mode.add_argument("--record", action="store_true", help=f"write the counts to bench/{RECORDED.name}")
    options = parser.parse_args(words)
    print(*NAMES, "installation", sep=" | ")
    try:
        ours, *_ = (_shown_counts(each) for each in (sys.executable, *options.pythons))
        tools = toolchain()
        if options.record:
            record(RECORDED, tools, ours)
        if before := recorded(RECORDED).get(tools):
            print(*before.values(), f"recorded for {tools}", sep=" | ")
        troubles = objections(RECORDED, tools, ours) if options.check else []
    except (LoadFailed, ServerFailed, OSError) as error:
        troubles = [str(error)]
    for text in troubles:
        print(f"{parser.prog}: {text}", file=sys.stderr)
    return int(bool(troubles))


if __name__ == "__main__":
    raise SystemExit(main())
