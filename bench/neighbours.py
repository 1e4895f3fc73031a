"""The latency of a drop-in beside its routine work, and that of Redis with a replica. Part of `bench pauses`.

GETs of 200 bytes follow a schedule, so each request that falls into a pause counts. The server also has idle
clients. A neighbour repeats its work once a second, or as fast as it ends, until the phase is over.
"""

import resource
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final

from bench.harness.client import Client
from bench.harness.load import LoadFailed
from bench.harness.measure import family_cpu_ns, written_bytes
from bench.harness.probe import Probe
from bench.harness.servers import Kind, running
from bench.small_drop_in import PORTS, drop_in, family
from client.ports import free_ports
from client.resp import encode_command

VALUE_BYTES: Final = 200
KEYS_PER_MB: Final = 4_000
RATE_PER_S: Final = 2_000
WAIT_S_MAX: Final = 300
POLL_S: Final = 0.25
NEVER: Final = "86400 1"  # a `save` rule that does not fall due
EXPORTER: Final = (
    "CONFIG GET *",
    "INFO ALL",
    "LATENCY LATEST",
    "LATENCY HISTOGRAM",
    "SLOWLOG LEN",
    "SLOWLOG GET 1",
)


@dataclass(frozen=True, slots=True)
class Plan:
    sizes_mb: tuple[int, ...] = (400, 1000)
    connections: tuple[int, ...] = (1, 50)
    phase_s: float = 4.0
    idle_clients: int = 500
    workers: int = 2_000


QUICK: Final = Plan((2,), (1,), 0.3, 10, 20)


@dataclass(frozen=True, slots=True)
class Site:
    """A running server.

    Attributes:
        pids: whose costs count: all of a drop-in, but only the primary of Redis.
        replica: gets the `save` rules too. A drop-in passes them on itself.
        console_port: 0 for Redis.
    """

    port: int
    client: Client
    pids: list[int]
    replica: Client | None = None
    console_port: int = 0

    def ask(self, *lines: str) -> None:
        for line in lines:
            self.client.ask([encode_command(*line.split())])

    def set_rules(self, rules: str) -> None:
        for client in filter(None, (self.client, self.replica)):
            client.ask([encode_command("CONFIG", "SET", "save", rules)])

    def wait_for(self, section: str, is_done: Callable[[dict[str, str]], bool]) -> None:
        ends_s = time.monotonic() + WAIT_S_MAX
        while not is_done(self.client.info(section)):
            if time.monotonic() > ends_s:
                raise LoadFailed(f"INFO {section} did not show the end of the work within {WAIT_S_MAX} s")
            time.sleep(POLL_S)


@contextmanager
def _site(kind: Kind, directory: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        if kind.ours:
            ports, pages = free_ports(PORTS), free_ports(PORTS)
            options = ["--replicas", "1", f"--set=http-port={pages[0]}"]
            launcher = stack.enter_context(drop_in(directory, ports, options)).launcher
            assert launcher is not None
            client = stack.enter_context(Client(ports[0]))
            yield Site(ports[0], client, list(family(launcher.pid)), console_port=pages[2])
            client.ask([encode_command("FLUSHALL")])  # the stop then has nothing to save
            return

        primary, second = (stack.enter_context(running(kind, directory / name)) for name in ("a", "b"))
        client, replica = (stack.enter_context(Client(each.port)) for each in (primary, second))
        site = Site(primary.port, client, [primary.pid], replica)
        site.ask("CONFIG SET repl-diskless-sync-delay 0")
        replica.ask([encode_command("REPLICAOF", "127.0.0.1", primary.port)])
        site.wait_for("replication", lambda info: "online" in info.get("slave0", ""))
        yield site
        site.set_rules("")


# --- the neighbours ---------------------------------------------------------------------------------------


def _save(site: Site, line: str) -> None:
    saves = site.client.info("persistence")["rdb_saves"]
    site.ask(line)
    site.wait_for(
        "persistence", lambda info: info["rdb_saves"] != saves and info["rdb_bgsave_in_progress"] == "0"
    )


def _rewrite(site: Site) -> None:
    """Without writes, a rewrite does the same work whether the log is on or off."""
    site.ask("BGREWRITEAOF")
    site.wait_for("persistence", lambda info: info["aof_rewrite_in_progress"] == "0")


def _back_up(site: Site) -> None:
    words = ["redis-cli", "-p", str(site.port), "--rdb", "-"]
    done = subprocess.run(words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise LoadFailed(f"redis-cli --rdb has failed: {done.stderr.strip()}")


def _poll_console(site: Site) -> None:
    """Redis has no console, so it gets the question of a simple dashboard."""
    if not site.console_port:
        site.ask("INFO ALL")
        return

    with closing(HTTPConnection("127.0.0.1", site.console_port, timeout=WAIT_S_MAX)) as connection:
        connection.request("GET", "/console/state")
        reply = connection.getresponse()
        content = reply.read()
    if reply.status != 200:
        raise LoadFailed(f"the console answers with status {reply.status}: {content!r:.80}")


def _connect_all(site: Site, count: int) -> None:
    """Each sends INFO first, as ioredis does."""
    with ExitStack() as stack:
        workers = []
        for _ in range(count):
            workers.append(stack.enter_context(Client(site.port)))
            workers[-1].send([encode_command("INFO")])
        for each in workers:
            each.receive(1)


def _neighbours(site: Site, plan: Plan) -> dict[str, Callable[[], None]]:
    return {
        "nobody": site.ask,
        "an exporter": partial(site.ask, *EXPORTER),
        "COMMAND DOCS": partial(site.ask, "COMMAND DOCS"),
        "CLIENT LIST": partial(site.ask, "CLIENT LIST"),
        "the console": partial(_poll_console, site),
        "returning workers": partial(_connect_all, site, plan.workers),
        "a save by the rules": partial(_save, site, "INCR changes"),
        "BGSAVE": partial(_save, site, "BGSAVE"),
        "an AOF rewrite": partial(_rewrite, site),
        "a backup": partial(_back_up, site),
    }


def _repeat(work: Callable[[], None], phase_s: float) -> float:
    """Returns the seconds that the work took the last time."""
    ends_s = time.monotonic() + phase_s
    while (began_s := time.monotonic()) < ends_s:
        work()
        took_s = time.monotonic() - began_s
        time.sleep(max(0, min(1, phase_s) - took_s))
    return took_s


# --- measuring --------------------------------------------------------------------------------------------


def _cost(site: Site, work: Callable[[], None]) -> tuple[float, int]:
    """The seconds of processor time, and the bytes written to disk."""

    def used() -> tuple[int, int]:
        return sum(map(family_cpu_ns, site.pids)), sum(map(written_bytes, site.pids))

    before = used()
    work()
    after = used()
    return (after[0] - before[0]) / 1e9, after[1] - before[1]


def measure(kind: Kind, probe: Probe, directory: Path, size_mb: int, plan: Plan) -> dict[str, Any]:
    """The figures of one server with this much data. Raises LoadFailed, ServerFailed or CommandRefused."""
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    load = {"keys": size_mb * KEYS_PER_MB, "value_bytes": VALUE_BYTES}

    with _site(kind, directory) as site, ExitStack() as idle:
        site.set_rules(NEVER)
        probe.run(site.port, fill=True, pipeline=64, connections=4, **load)
        site.ask("INCR changes", "WAIT 1 0")
        for _ in range(plan.idle_clients):
            idle.enter_context(Client(site.port)).ask([encode_command("PING")])

        neighbours = _neighbours(site, plan)
        neighbours["BGSAVE"]()
        site.set_rules("1 1")  # only the neighbour that saves by the rules changes any data
        rows = []
        for count in plan.connections:
            with probe.start(site.port, rate=RATE_PER_S, connections=count, sets=0, **load) as clients:
                for name, work in neighbours.items():
                    time.sleep(POLL_S)
                    clients.end_phase("rest")
                    took_s = _repeat(work, plan.phase_s)
                    tail_us = clients.end_phase("work").gets.percentiles_us["99.9"]
                    rows.append({"beside": name, "connections": count, "p99.9_us": tail_us, "took_s": took_s})

        with probe.start(site.port, connections=1, sets=0, **load) as waiting:
            time.sleep(plan.phase_s)
            quiet = waiting.end_phase("quiet")
            neighbours["BGSAVE"]()  # it begins at once, so no quiet time flatters the rate
            saving = waiting.end_phase("save")

        save_cpu_s, save_bytes = _cost(site, neighbours["a save by the rules"])
        return {
            "server": kind.name,
            "size_mb": size_mb,
            "rows": rows,
            "rate_kept": saving.requests / saving.seconds / (quiet.requests / quiet.seconds),
            "save_cpu_s": save_cpu_s,
            "save_mb": save_bytes / (1 << 20),
            "workers_cpu_s": _cost(site, neighbours["returning workers"])[0],
        }
