"""A drop-in and Redis with Sentinel meet the same faults, while redis-py writes to each.

A trial is one fault against a new pair of copies. Each write has its own key, so every loss shows.
"""

import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import asdict
from functools import partial
from itertools import count
from pathlib import Path
from socket import SOCK_STREAM
from tempfile import TemporaryDirectory
from typing import Any, Final

import redis

from bench.exchanges import newest_redis
from bench.harness.load import LoadFailed
from bench.harness.pairs import DEFAULT_DOWN_AFTER_MS, PORTS, Copy, Pair, drop_in, replicates, with_sentinels
from bench.sentinel_table import DROP_IN, Fault, Trial, cell, sentinel_name
from chaos.checkers.gaps import longest_gap, tally
from chaos.checkers.losses import missing_writes
from chaos.faults.processes import freeze, kill
from chaos.launching import READY_S
from chaos.workloads.history import History, Write
from client.connection import WriteOutcome
from client.ports import can_bind, free_ports
from client.topology import Address

DOWN_AFTER_MS: Final = (DEFAULT_DOWN_AFTER_MS, 5_000, 1_000)  # 5 s is a usual choice, and 1 s a hasty one
ROUNDS: Final = 3
WITHIN_S: Final = 60.0  # twice Sentinel's default
QUICK_WITHIN_S: Final = 30.0  # time for a second attempt of the tuned Sentinels
KEYS: Final = 10_000
BATCH: Final = 500
VALUE: Final = b"v" * 100
WRITES_BEFORE: Final = 50
WRITE_INTERVAL_S: Final = 0.02
POLL_INTERVAL_S: Final = 0.25
GARBAGE: Final = b"\xa5" * 4_096
NEW_HOSTS: Final = ("127.0.0.2", "127.0.0.3")

Setup = Callable[[Path, range], AbstractContextManager[Pair]]


def _now_ms() -> float:
    return time.monotonic() * 1000


def _holds_within(holds: Callable[[], object], within_s: float, interval_s: float = POLL_INTERVAL_S) -> bool:
    deadline_s = time.monotonic() + within_s
    while not holds():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(interval_s)
    return True


# --- the application


def _fill(pair: Pair, history: History) -> None:
    """Returns when both copies have the keys."""
    for first in range(0, KEYS, BATCH):
        keys = [b"old:%d" % number for number in range(first, first + BATCH)]
        began_ms = _now_ms()
        pair.client.mset(dict.fromkeys(keys, VALUE))
        for key in keys:
            history.add(Write(key, VALUE, 0, began_ms, _now_ms(), WriteOutcome.ACKNOWLEDGED))

    def has_all() -> bool:
        return bool(pair.replica.info("keyspace").get("db0", {}).get("keys") == KEYS)

    if not _holds_within(has_all, READY_S):
        raise LoadFailed(f"the replica at {pair.replica.address} does not get the keys")


@contextmanager
def _writing(client: redis.Redis, history: History) -> Iterator[None]:
    """Writes new keys while the block runs. After an error it goes on with the next one."""
    ended = threading.Event()

    def write() -> None:
        for number in count():
            key, began_ms = b"new:%d" % number, _now_ms()
            try:
                client.set(key, VALUE)
                outcome = WriteOutcome.ACKNOWLEDGED
            except redis.RedisError:
                outcome = WriteOutcome.UNKNOWN

            history.add(Write(key, VALUE, 0, began_ms, _now_ms(), outcome))
            if ended.wait(WRITE_INTERVAL_S):
                return

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            ended.set()
            writer.result()


def _lost_count(client: redis.Redis, writes: Sequence[Write]) -> int:
    found: dict[bytes, Any] = {}  # bytes or None, because the client decodes nothing
    for first in range(0, len(writes), BATCH):
        keys = [each.key for each in writes[first : first + BATCH]]
        found.update(zip(keys, client.mget(keys), strict=True))
    return len(missing_writes(writes, found))


# --- the faults


def _kill(*copies: Copy) -> None:
    """Kills them at one moment, and returns when their ports are free."""
    for target in [each.target() for each in copies]:
        kill(target)

    def are_gone() -> bool:
        return all(can_bind(each.address.port, SOCK_STREAM, each.address.host) for each in copies)

    if not _holds_within(are_gone, READY_S, WRITE_INTERVAL_S):
        raise LoadFailed("a killed process keeps its port")


def _delete_data(copy: Copy) -> None:
    shutil.rmtree(copy.directory / "appendonlydir")
    (copy.directory / "dump.rdb").unlink(missing_ok=True)


def _damage_aof(copy: Copy) -> None:
    """Overwrites the middle of its commands, as a failing disk does."""
    path = max(copy.directory.glob("appendonlydir/*.incr.aof"), key=lambda each: each.stat().st_size)
    with path.open("r+b") as aof:
        aof.seek(path.stat().st_size // 2)
        aof.write(GARBAGE)


def _strike(fault: Fault, pair: Pair, stack: ExitStack) -> None:
    primary, replica = pair.primary, pair.replica
    match fault:
        case Fault.KILLED:
            _kill(primary)

        case Fault.FROZEN:
            target = primary.target()
            freeze(target)
            stack.callback(kill, target)

        case Fault.RESTARTED:
            _kill(primary)
            primary.start(stack)

        case Fault.EMPTIED:
            _kill(primary)
            _delete_data(primary)
            primary.start(stack)

        case Fault.MOVED:
            _kill(primary, replica)
            for copy, host in zip((primary, replica), NEW_HOSTS, strict=True):
                copy.address = Address(host, copy.address.port)
                copy.start(stack)

        case Fault.DAMAGED:
            _kill(primary, replica)
            _damage_aof(primary)
            primary.start(stack)
            replica.start(stack)


# --- trials


def _observe(name: str, fault: Fault, pair: Pair, stack: ExitStack, within_s: float) -> Trial:
    history = History()
    _fill(pair, history)

    with _writing(pair.client, history):
        if not _holds_within(lambda: history.outcomes.acknowledged >= KEYS + WRITES_BEFORE, READY_S):
            raise LoadFailed(f"{name} takes no writes before the fault")

        began_ms = _now_ms()
        _strike(fault, pair, stack)
        struck_ms = _now_ms()

        def serves() -> bool:
            return any(each.began_ms > struck_ms for each in history.acknowledged(struck_ms))

        # An empty primary takes writes at once. What it does to its replica shows only after their sync.
        def is_over() -> bool:
            return serves() and (fault.primary_stays_away or replicates(pair.primary, pair.replica))

        is_healed = _holds_within(is_over, within_s)
        ended_ms = _now_ms()
        is_served = serves()

    writes = list(history.since(0))
    outcomes = tally(writes)
    return Trial(
        name,
        fault.value,
        gap_s=longest_gap(writes, 0, began_ms, ended_ms).length_ms / 1000 if is_served else None,
        acknowledged=outcomes[WriteOutcome.ACKNOWLEDGED],
        failed=outcomes[WriteOutcome.UNKNOWN],
        lost=_lost_count(pair.client, writes) if is_served else None,
        is_healed=is_healed,
    )


def _trial(name: str, setup: Setup, fault: Fault, ports: range, directory: Path, within_s: float) -> Trial:
    with ExitStack() as stack:
        home = Path(stack.enter_context(TemporaryDirectory(dir=directory)))
        try:
            trial = _observe(name, fault, stack.enter_context(setup(home, ports)), stack, within_s)
        except redis.RedisError as error:
            raise LoadFailed(f"{name}, {fault.value}: {error}") from error

    print(f"{name:16}{fault.value:12}{cell([trial])}", flush=True)
    return trial


def _round(down_after_ms: Sequence[int], directory: Path, within_s: float) -> list[Trial]:
    """Sentinel's trials mostly wait, so they run all at once.

    Those of the drop-in run beside them, but one at a time, because each start keeps a core busy.
    """
    program = newest_redis().argv(0, directory)[0]
    peers = {sentinel_name(each): partial(with_sentinels, program, each) for each in down_after_ms}

    with ThreadPoolExecutor(len(peers) * len(Fault)) as pool:
        theirs = [
            pool.submit(_trial, name, setup, fault, free_ports(PORTS), directory, within_s)
            for name, setup in peers.items()
            for fault in Fault
        ]
        ours = [_trial(DROP_IN, drop_in, fault, free_ports(PORTS), directory, within_s) for fault in Fault]
        return [*ours, *(each.result() for each in theirs)]


def measure(directory: Path, *, quick: bool) -> dict[str, object]:
    """The figures of all trials. Raises LoadFailed or ServerFailed."""
    down_after_ms = DOWN_AFTER_MS[-1:] if quick else DOWN_AFTER_MS
    rounds = 1 if quick else ROUNDS
    within_s = QUICK_WITHIN_S if quick else WITHIN_S

    trials = [trial for _ in range(rounds) for trial in _round(down_after_ms, directory, within_s)]
    return {
        "client": f"redis-py {redis.__version__}",
        "keys": KEYS,
        "rounds": rounds,
        "load": os.getloadavg()[1],
        "within_s": within_s,
        "trials": [asdict(each) for each in trials],
    }
