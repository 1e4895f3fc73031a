"""One large drop-in goes through its owner's routine, and Redis through the steps that it has."""

from __future__ import annotations

import argparse
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from bench.exchanges import compared_kinds, newest_redis
from bench.harness.client import Client, CommandRefused
from bench.harness.load import LoadFailed
from bench.harness.markdown import table
from bench.harness.result_files import write_figures
from bench.harness.servers import with_settings
from bench.harness.steady_client import SteadyClient
from chaos.launching import ServerFailed, ServerProcess, answers, grapevine
from client.inspection.discovery import discover, shards_at
from client.inspection.health import find_troubles
from client.ports import LOCAL_HOST, free_port, free_ports
from client.resp import encode_command
from client.topology import Address
from deploy.operations.database_kind import DatabaseChange
from node.config.persistence_parameters import DEFAULT_SAVE_RULES
from node.engine.data.database_layout import Place

KEYS: Final = 15_000_000
QUICK_KEYS: Final = 20_000
BATCH: Final = 1_000
SAMPLES: Final = 1_000
STEP_S_MAX: Final = 1_200.0
POLL_INTERVAL_S: Final = 0.1
COUNTER: Final = "count"
STEPS: Final = ("take-over", "stop", "start", "kill", "restart", "scale", "spread", "backup", "flush")
STARTS: Final = ("take-over", "start")

Steps = dict[str, dict[str, float]]


def _key(number: int) -> bytes:
    return b"key:%09d" % number


def _value(number: int) -> bytes:
    """200 bytes, which a snapshot compresses to about half."""
    return (random.Random(number % BATCH).randbytes(50).hex() * 2).encode()


def _until(holds: Callable[[], object], what: str) -> None:
    deadline_s = time.monotonic() + STEP_S_MAX
    while not holds():
        if time.monotonic() > deadline_s:
            raise LoadFailed(f"gave up waiting for {what}")
        time.sleep(POLL_INTERVAL_S)


def _info(port: int, section: str) -> dict[str, str]:
    with Client(port) as client:
        return client.info(section)


class Routine:
    """Times the steps of one server, and checks its data after each.

    Attributes:
        steps: for each, `seconds`, and the longest waits in databases 0 and 1: `own_wait_s`, `other_wait_s`.
    """

    def __init__(self, name: str, port: int, keys: int, stack: ExitStack) -> None:
        self.steps: Steps = {}
        self._name = name
        self._port = port
        self._keys = keys
        self._own = stack.enter_context(SteadyClient(port, 0, COUNTER))
        self._other = stack.enter_context(SteadyClient(port, 1, COUNTER))

    @contextmanager
    def step(self, name: str) -> Iterator[dict[str, float]]:
        """The block is the step. Raises LoadFailed if data is lost."""
        figures = self.steps[name] = {}
        lost_before = self._other.lost
        began_s = time.monotonic()
        yield figures
        ended_s = time.monotonic()

        figures["seconds"] = ended_s - began_s
        if name != "stop":
            figures["own_wait_s"] = self._own.longest_wait_s(began_s, ended_s, STEP_S_MAX)
            figures["other_wait_s"] = self._other.longest_wait_s(began_s, ended_s, STEP_S_MAX)
            self._check_keys(name, 0 if name == "flush" else self._keys)
        if name != "kill" and self._other.lost > lost_before:  # replication is asynchronous
            raise LoadFailed(f"{self._name} has lost acknowledged writes in the step {name}")

        text = ", ".join(f"{figure} {value:.2f}" for figure, value in figures.items())
        print(f"{self._name:10}{name:10}{text}", flush=True)

    def _check_keys(self, step: str, keys: int) -> None:
        numbers = random.Random(step).sample(range(keys), min(keys, SAMPLES))
        with Client(self._port) as client:
            found = client.integer(b"DBSIZE") - 1  # the counter
            values = client.ask([encode_command("GET", _key(each)) for each in numbers])

        if found != keys:
            raise LoadFailed(f"{self._name} has {found:,} of {keys:,} keys after the step {step}")
        if values != list(map(_value, numbers)):
            raise LoadFailed(f"{self._name} has wrong values after the step {step}")

    def flush(self) -> None:
        """The step lasts until the memory is free."""
        with self.step("flush"):
            with Client(self._port) as client:
                client.ask([encode_command("FLUSHDB", "ASYNC")])
            _until(lambda: _info(self._port, "memory")["lazyfree_pending_objects"] == "0", "free memory")


# --- Redis


def _fill(port: int, keys: int) -> None:
    values = list(map(_value, range(BATCH)))
    with Client(port) as client:
        for first in range(0, keys, BATCH):
            pairs = zip(map(_key, range(first, min(first + BATCH, keys))), values, strict=False)
            client.ask([encode_command("MSET", *(word for pair in pairs for word in pair))])


def _redis_steps(directory: Path, keys: int, dump: Path) -> Steps:
    """It also leaves a snapshot of the keys at `dump`."""
    port = free_port()
    argv = with_settings(newest_redis(), {"save": DEFAULT_SAVE_RULES}).argv(port, directory)

    with ExitStack() as stack:

        def start() -> ServerProcess:
            process = ServerProcess("redis", argv, directory / "server.log")
            stack.callback(process.kill_and_wait)
            process.wait_ready(partial(answers, port), STEP_S_MAX)
            return process

        redis = start()
        _fill(port, keys)
        redis.stop(STEP_S_MAX)
        os.link(directory / dump.name, dump)

        routine = Routine("redis", port, keys, stack)
        with routine.step("take-over"):
            redis = start()
        with routine.step("stop"):
            redis.stop(STEP_S_MAX)
        with routine.step("start"):
            start()

        with routine.step("backup"), Client(port) as client:
            client.ask([encode_command("BGSAVE")])
            _until(lambda: client.info("persistence")["rdb_bgsave_in_progress"] == "0", "BGSAVE")
        routine.flush()
    return routine.steps


# --- the drop-in


def _kill_primary(proxy: Address) -> None:
    """Returns when both copies are back."""
    (primary,) = trio.run(shards_at, proxy)
    os.kill(primary.number("process_id"), signal.SIGKILL)

    def is_healed() -> bool:
        _, seen = trio.run(discover, proxy)
        successor = seen.get(primary.address, "")
        is_back = not isinstance(successor, str) and successor.info["run_id"] != primary.info["run_id"]
        return is_back and not find_troubles(seen)

    _until(is_healed, "both copies")


def _is_saving(proxy: Address) -> bool:
    """Whether a node or the router writes a file, or is about to."""
    _, seen = trio.run(discover, proxy)
    infos = [
        _info(proxy.port, "persistence"),
        *(each.info for each in seen.values() if not isinstance(each, str)),
    ]
    return any(
        each.get(name) == "1"
        for each in infos
        for name in ("rdb_bgsave_in_progress", "grapevine_rdb_save_due")
    )


def _foretold_pause_s(proxy: Address) -> float:
    plan = trio.run(DatabaseChange(proxy, Place(0, whole=False), lambda _: None).plan)
    if plan is None:
        raise LoadFailed("database 0 is spread already")
    return plan.pause_s


def _drop_in_steps(directory: Path, keys: int, dump: Path) -> Steps:
    first_node, *_, port = free_ports(5)
    proxy = Address(LOCAL_HOST, port)
    conf = directory / "redis.conf"
    conf.write_text(f'port {port}\ndir "{dump.parent}"\n')
    up = ("up", "--detach", "--drop-in", "--config", str(conf), "--port", str(first_node))

    def run(*words: str) -> None:
        grapevine([*words, "--dir", str(directory / "cluster")], within_s=STEP_S_MAX)

    def settle() -> None:
        """A step must not pay for the snapshots that an earlier one has left to do."""
        _until(lambda: not _is_saving(proxy), "the snapshots")

    with ExitStack() as stack:
        routine = Routine("grapevine", port, keys, stack)
        stack.callback(run, "down", "--force")
        with routine.step("take-over"):
            run(*up)
        with routine.step("stop"):
            run("down")
        with routine.step("start"):
            run(*up)

        with routine.step("kill"):
            _kill_primary(proxy)

        settle()
        with routine.step("restart"):
            run("restart", "--yes")

        settle()
        with routine.step("scale"):
            run("scale", "--shards", "2", "--yes")

        settle()
        foretold_s = _foretold_pause_s(proxy)
        with routine.step("spread") as figures:
            figures["foretold_s"] = foretold_s
            run("database", "spread", "0", "--watch", "0", "--yes")

        settle()
        with routine.step("backup"):
            run("backup", str(directory / "backup"))
        routine.flush()
    return routine.steps


def measure(directory: Path, keys: int = KEYS) -> dict[str, object]:
    """The figures of both servers. Its files are deleted afterwards. Raises LoadFailed or ServerFailed."""
    theirs = directory / "redis"
    dump = directory / "taken-over" / "dump.rdb"
    for each in (theirs, dump.parent):
        each.mkdir(parents=True)

    try:
        of_redis = _redis_steps(theirs, keys, dump)
        dump_bytes = dump.stat().st_size  # the drop-in renames it
        return {
            "keys": keys,
            "redis": of_redis,
            "grapevine": _drop_in_steps(directory, keys, dump),
            "dump_bytes": dump_bytes,
        }
    finally:
        shutil.rmtree(directory)


def page_lines(data: Mapping[str, Any]) -> list[str]:
    def cell(step: str, figure: str, digits: int) -> str:
        found = (data[server].get(step, {}) for server in ("grapevine", "redis"))
        return "/".join(f"{each[figure]:.{digits}f}" for each in found if figure in each) or "-"

    rows = [
        [
            step,
            cell(step, "seconds", 1),
            cell(step, "own_wait_s", 2),
            "-" if step in STARTS else cell(step, "other_wait_s", 2),
        ]
        for step in STEPS
    ]
    foretold_s = data["grapevine"]["spread"]["foretold_s"]
    return [
        f"Database 0 has {data['keys']:,} values of 200 bytes, in a dump of {data['dump_bytes'] / 1e9:.2f}"
        " GB. A client counts there, and another in database 1. In a start, the wait is that for the first"
        " reply. *Kill* lasts until both copies are back, *scale* adds a second shard, and *flush* includes"
        f" the freeing. `database spread` foretold a wait of {foretold_s:.0f} s.",
        "",
        *table(["", "seconds", "longest wait in database 0, s", "in database 1, s"], rows),
    ]


def main(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench large", description=__doc__)
    parser.add_argument(
        "--keys", type=int, default=KEYS, help="a million need 1.1 GB of memory (default: %(default)s)"
    )
    parser.add_argument("--out", type=Path, metavar="DIR", help="write the results to DIR/large.json")
    options = parser.parse_args(words)
    if options.keys < 1:
        parser.error("--keys must be at least 1")

    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as name:
            figures = measure(Path(name) / "large", options.keys)
    except (LoadFailed, ServerFailed, CommandRefused) as error:
        print(f"grapevine bench large: {error}", file=sys.stderr)
        return 1

    print("\n" + "\n".join(page_lines(figures)))
    if options.out is not None:
        write_figures(options.out / "large.json", figures, compared_kinds())
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
