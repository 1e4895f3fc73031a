"""Start-up time and idle cost of a local cluster, by its size.

    grapevine bench cluster_size --shards 3,12,20

For each size: `grapevine up` with one replica a shard, a time at rest, `grapevine status`, `down` and `up`
again, a killed primary and `grapevine scale` by one shard. Each result is printed as soon as it is known.
With `--peer valkey-server`, `redis-cli --cluster create` first forms the same topology from that server.
"""

from __future__ import annotations

import argparse
import os
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from chaos.launching import ServerFailed, ServerProcess, answers, grapevine
from chaos.peers import PeerOptions, peer_command
from client.ports import free_ports
from client.topology import Address
from deploy.local.record import read_record
from deploy.processes import send_signal
from foundation.slots import SLOT_COUNT, slot_of

STEPS: Final = ("rest", "status", "restart", "kill", "scale")
FAILOVER_LIMIT_S: Final = 15


def timed(*words: object, limit_s: float) -> float:
    """Seconds that `grapevine WORDS` takes. Exits with its output when it fails."""
    began_s = time.monotonic()
    try:
        grapevine([str(word) for word in words], within_s=limit_s)
    except ServerFailed as error:
        is_late = time.monotonic() - began_s >= limit_s
        raise SystemExit(f"{error}: raise --limit-s" if is_late else str(error)) from None
    return time.monotonic() - began_s


@contextmanager
def killed_afterwards(directory: Path) -> Iterator[None]:
    """Ends the launcher and the processes of the cluster in `directory`, however busy they are."""
    try:
        yield
    finally:
        if record := read_record(directory):
            for key in (record.launcher, *(each.key for each in record.started)):
                if key is not None:
                    send_signal(key, signal.SIGKILL)


def connect(port: int) -> redis.Redis:
    return redis.Redis("127.0.0.1", port, socket_timeout=10, retry=Retry(NoBackoff(), 0))


def info(port: int, section: str, name: str) -> int:
    with connect(port) as client:
        fields: Any = client.info(section)
    return int(fields[name])


def processor_s(pid: int) -> float:
    """Of all its threads. The number is what clock_getcpuclockid(3) returns on Linux."""
    return time.clock_gettime(~pid << 3 | 2)


def memory_mb(pid: int, field: str) -> float:
    words = Path(f"/proc/{pid}/smaps_rollup").read_text().split()
    return int(words[words.index(f"{field}:") + 1]) / 1024


def settle(ports: Sequence[int]) -> None:
    """Lets the news of a start or a failover die down."""
    time.sleep(5 + len(ports) / 12)


def at_rest(ports: Sequence[int], rest_s: float) -> Iterator[tuple[str, list[float]]]:
    """Figures with one value for each node."""
    pids = [info(port, "server", "process_id") for port in ports]

    def sent() -> list[tuple[int, float]]:
        return [(info(port, "cluster", "grapevine_gossip_bytes_sent"), time.monotonic()) for port in ports]

    settle(ports)
    sent_before = sent()
    time.sleep(1)  # a node that has answered a command keeps a faster beat for a moment
    before_s = {pid: processor_s(pid) for pid in pids}
    time.sleep(rest_s)
    yield "% of a core", [100 * (processor_s(pid) - before_s[pid]) / rest_s for pid in pids]
    pairs = zip(sent_before, sent(), strict=True)
    yield "bytes/s in datagrams", [(new[0] - old[0]) / (new[1] - old[1]) for old, new in pairs]
    yield "MB resident", [memory_mb(pid, "Rss") for pid in pids]
    yield "MB proportional", [memory_mb(pid, "Pss") for pid in pids]


def failover_s(ports: Sequence[int], shards: int) -> float:
    """From SIGKILL of the first primary until its replica acknowledges a write."""
    key = next(key for number in count() if slot_of(key := b"%d" % number) < SLOT_COUNT // shards)
    with connect(ports[0]) as primary, connect(ports[shards]) as replica:
        primary.set(key, 0)
        os.kill(info(ports[0], "server", "process_id"), signal.SIGKILL)
        began_s = time.monotonic()
        while time.monotonic() - began_s < FAILOVER_LIMIT_S:
            with suppress(redis.ResponseError):  # MOVED, until it leads
                replica.set(key, 1)
                return time.monotonic() - began_s
            time.sleep(0.005)
    raise SystemExit(f"no failover within {FAILOVER_LIMIT_S} s")


def start(directory: Path, words: Sequence[object], limit_s: float) -> str:
    """Runs `grapevine up`, and tells its duration and the processor time that the members took for it."""
    took_s = timed("up", "--detach", "--dir", directory, "--set=save=", *words, limit_s=limit_s)
    record = read_record(directory)
    assert record is not None
    used_s = [processor_s(each.key.pid) for each in record.started]
    return f"{took_s:.1f} s, with {sum(used_s):.1f} s of processor time (one member: {max(used_s):.1f} s)"


def peer_start_s(program: str, shards: int, directory: Path, limit_s: float) -> float:
    """From the start of the peer's processes until all serve and each replica has its copy."""
    addresses = [Address("127.0.0.1", port) for port in free_ports(2 * shards)]
    began_s = time.monotonic()
    with ExitStack() as stack:
        servers = []
        for address in addresses:
            home = directory / f"peer-{address.port}"
            home.mkdir(parents=True)
            command = peer_command(program, address, home, PeerOptions())
            servers.append(ServerProcess(f"{program} on {address}", command, home / "log"))
            stack.callback(servers[-1].kill_and_wait)
        for server, address in zip(servers, addresses, strict=True):
            server.wait_ready(partial(answers, address.port), limit_s)

        create = ["redis-cli", "--cluster", "create", *map(str, addresses), "--cluster-replicas", "1"]
        subprocess.run([*create, "--cluster-yes"], check=True, capture_output=True, timeout=limit_s)

        for address in addresses:
            while not peer_is_ready(address.port):
                if time.monotonic() - began_s > limit_s:
                    raise SystemExit(f"{program} took more than {limit_s:.0f} s: raise --limit-s")
                time.sleep(0.1)
        return time.monotonic() - began_s


def peer_is_ready(port: int) -> bool:
    with connect(port) as client:
        replication: Any = client.info("replication")
        cluster: Any = client.cluster("info")
    has_copies = replication.get("master_link_status") == "up" or replication["connected_slaves"]
    return bool(has_copies) and cluster["cluster_state"] == "ok"


def measure(shards: int, directory: Path, options: argparse.Namespace) -> Iterator[str]:
    """One line for each figure."""
    steps, limit_s = options.then, options.limit_s
    if options.peer:
        took_s = peer_start_s(options.peer, shards, directory.parent, limit_s)
        yield f"{options.peer} is ready in {took_s:.1f} s"

    router, *free = free_ports(2 * shards + 3)
    ports = free[:-2]
    words = ("--shards", shards, "--port", ports[0], "--router-port", router)
    yield f"ready in {start(directory, words, limit_s)}"
    for name, values in at_rest(ports, options.rest_s) if "rest" in steps else ():
        yield f"at rest, {name}: median {statistics.median(values):.2f}, most {max(values):.2f}"
    if "status" in steps:
        yield f"status in {timed('status', '--port', ports[0], limit_s=limit_s):.2f} s"
    if "restart" in steps:
        yield f"down in {timed('down', '--dir', directory, limit_s=limit_s):.1f} s"
        yield f"ready again in {start(directory, words, limit_s)}"
    if "kill" in steps:
        if "restart" in steps:
            settle(ports)
        yield f"a killed primary is replaced in {failover_s(ports, shards):.2f} s"
    if "scale" not in steps:
        return
    if "kill" in steps:
        settle(ports)
    yield f"one more in {timed('scale', '--dir', directory, '--shards', shards + 1, limit_s=limit_s):.1f} s"


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench cluster_size", description=__doc__)
    parser.add_argument("--shards", default="3,12,20", help="sizes, separated by commas")
    parser.add_argument("--peer", metavar="PROGRAM", help="a redis-server or valkey-server to form first")
    parser.add_argument("--rest-s", type=float, default=20, help="time at rest")
    parser.add_argument("--then", nargs="*", choices=STEPS, default=STEPS, help="steps after the start (all)")
    parser.add_argument("--limit-s", type=float, default=300, help="for each command")
    parser.add_argument("--dir", type=Path, help="a new directory that keeps the clusters' logs")
    options = parser.parse_args(words)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the cluster is ended then, too
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        for number, shards in enumerate(map(int, options.shards.split(","))):
            directory = Path(options.dir or temporary) / str(number)
            with killed_afterwards(directory):
                for line in measure(shards, directory, options):
                    print(f"{shards} shards: {line}", flush=True)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
