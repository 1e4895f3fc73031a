"""A user floods three shards, with and without a rate limit, while another user's latency is measured."""

import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from statistics import median
from typing import Any, Final, NamedTuple

from bench.harness.client import Client
from bench.harness.load import PROGRAM, LoadFailed
from bench.harness.markdown import table
from bench.harness.probe import Probe
from chaos.launching import launched
from client.ports import free_ports
from client.resp import encode_command

SHARDS: Final = 3
LIMIT_PER_S: Final = 2_000
OTHER_PER_S: Final = 2_000
PIPELINE: Final = 100
ROUNDS: Final = 5
PHASE_S: Final = 1.0
SETTLE_S: Final = 0.15
START_S_MAX: Final = 30.0
USERS: Final = ("web", "batch", "free")
PASSWORD: Final = "bench"
PROBED_KEY: Final = "key:000000000000"


class Flood(NamedTuple):
    """`connections`: to each process that it uses."""

    title: str
    user: str
    connections: int


class Route(NamedTuple):
    """`processes`: how many a client connects to."""

    title: str
    port: int
    processes: int


FLOODS: Final = (
    Flood("none", "", 0),
    Flood("limited, 1 connection", "batch", 1),
    Flood("limited, 50 connections", "batch", 50),
    Flood("no limit, 50 connections", "free", 50),
)


def _writes(primaries: Sequence[Client]) -> int:
    """By the command's statistics, so that the users' counters do not judge themselves."""
    rows = (each.info("commandstats").get("cmdstat_set", "calls=0") for each in primaries)
    return sum(int(row.removeprefix("calls=").partition(",")[0]) for row in rows)


def _await_settings(port: int) -> None:
    """Returns when gossip has brought the users and the limit to this member. Raises LoadFailed."""
    logins = [encode_command("AUTH", user, PASSWORD) for user in USERS]
    deadline_s = time.monotonic() + START_S_MAX
    with Client(port) as member:
        while time.monotonic() < deadline_s:
            (figures,) = member.ask([encode_command("INFO", "local", "users")])
            if b"rate_limit=%d," % LIMIT_PER_S in (figures or b"") and set(member.lines(logins)) == {
                b"+OK\r\n"
            }:
                return
            time.sleep(0.01)
    raise LoadFailed(f"the member at port {port} does not learn the users and the limit")


@contextmanager
def _flooding(route: Route, flood: Flood, primaries: Sequence[Client]) -> Iterator[None]:
    words = [PROGRAM, "-p", str(route.port), "--user", flood.user, "-a", PASSWORD, "-q", "-t", "set"]
    words += [
        "-r",
        "1000",
        "-n",
        "1000000000",
        "-P",
        str(PIPELINE),
        "-c",
        str(flood.connections * route.processes),
    ]
    words += ["--cluster"] if route.processes > 1 else []
    before, deadline_s = _writes(primaries), time.monotonic() + START_S_MAX
    with subprocess.Popen(words, stdout=subprocess.DEVNULL) as load:
        try:
            while _writes(primaries) == before:
                if load.poll() is not None or time.monotonic() > deadline_s:
                    raise LoadFailed(f"{PROGRAM} does not begin its flood")
                time.sleep(0.01)
            yield
            if load.poll() is not None:  # it ends at the first error reply
                raise LoadFailed(f"{PROGRAM} has ended with status {load.returncode}")
        finally:
            load.kill()


def _phase(probe: Probe, route: Route, flood: Flood, primaries: Sequence[Client]) -> tuple[float, float]:
    """The flood's requests a second at each process, and the other user's p99 in us."""
    with _flooding(route, flood, primaries) if flood.user else nullcontext():
        time.sleep(SETTLE_S)
        began_s, before = time.monotonic(), _writes(primaries)
        other = probe.run(
            route.port, user="web", password=PASSWORD, connections=1, keys=1, rate=OTHER_PER_S,
            count=int(OTHER_PER_S * PHASE_S),
        )  # fmt: skip
        per_s = (_writes(primaries) - before) / (time.monotonic() - began_s)
    return per_s / route.processes, other.gets.percentiles_us["99"]


def measure(directory: Path, rounds: int = ROUNDS) -> list[dict[str, Any]]:
    """A row for each route and flood, with a figure of each round. Raises LoadFailed or ServerFailed."""
    *nodes, router, proxy = free_ports(SHARDS + 2)
    words = [
        "--port",
        str(nodes[0]),
        "--router-port",
        str(router),
        "--shards",
        str(SHARDS),
        "--replicas",
        "0",
    ]
    with (
        launched(directory, [*words, "--set=save=", f"--set=router-proxy-port={proxy}"]),
        ExitStack() as stack,
    ):
        probe, primaries = Probe(directory), [stack.enter_context(Client(port)) for port in nodes]
        for user in USERS:
            primaries[0].ask([encode_command("ACL", "SETUSER", user, "on", f">{PASSWORD}", "~*", "+@all")])
        primaries[0].ask(
            [encode_command("GRAPEVINE", "CONFIG", "SET", "user-rate-limits", f"batch={LIMIT_PER_S}")]
        )
        for port in (*nodes, router):
            _await_settings(port)
        stored = [each.lines([encode_command("SET", PROBED_KEY, "v" * 64)]) for each in primaries]
        owner = nodes[stored.index([b"+OK\r\n"])]
        routes = (Route("the proxy", proxy, 1), Route("a cluster client", owner, SHARDS))
        cases = [(route, flood) for route in routes for flood in FLOODS]
        found = [[_phase(probe, *case, primaries) for case in cases] for _ in range(rounds)]
    return [
        {
            "route": route.title,
            "flood": flood.title,
            "per_s": [round(per_s) for per_s, _ in phases],
            "p99_us": [p99_us for _, p99_us in phases],
        }
        for (route, flood), *phases in zip(cases, *found, strict=True)
    ]


def table_lines(rows: Sequence[Mapping[str, Any]]) -> list[str]:
    """The medians of the rounds."""
    calm_us = {row["route"]: median(row["p99_us"]) for row in rows if row["flood"] == FLOODS[0].title}
    cells = [
        [
            row["route"],
            row["flood"],
            f"{median(row['per_s']):,.0f}",
            f"{median(row['p99_us']):,.0f}",
            f"{median(row['p99_us']) / calm_us[row['route']]:.2f}",
        ]
        for row in rows
    ]
    return table(
        ["through", "flood", "its requests a second", "the other user's p99, us", "against no flood"], cells
    )


def page_lines(data: Mapping[str, Any]) -> list[str]:
    return [
        f"{PROGRAM} floods three shards with SET in pipelines of {PIPELINE}, as a user with a"
        f" [limit](../operate/rate-limits.md) of {LIMIT_PER_S:,}. Its rates and connections are those at each"
        f" process: the proxy, or each primary. Another user sends {OTHER_PER_S:,} GET a second at even"
        f" intervals. Figures are medians of {len(data['rows'][0]['per_s'])} rounds of {PHASE_S:g} s.",
        "",
        *table_lines(data["rows"]),
    ]
