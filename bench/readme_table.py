"""The README's table: a few wins and losses as plain ratios. results.md has their intervals."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from bench.failover import FAST_REDIS
from bench.harness.markdown import table
from bench.harness.paired import to_better_peer
from bench.shape_rows import kept_costs

type Data = Mapping[str, Any]
type Rows = Iterator[list[str]]

# The sections of `grapevine bench` that the table quotes.
SECTIONS: Final = ("shapes", "cores", "exchanges", "memory", "outages")

# The rows that it takes from each, and their titles in the README.
SHAPES: Final = {
    "shard/get/fifty": "GET, 50 clients",
    "shard/set/fifty": "SET, 50 clients",
    "shard/get/pipelined": "GET, 50 clients, pipelines of 16",
    "aof/set/one": "SET with an append-only file, 1 client",
}
CORES: Final = {"get-50": "GET through the proxy, 50 clients"}
EXCHANGES: Final = {"celery": "a Celery job through the proxy, 2 clients"}
MEMORY: Final = {
    "hash of 5 small fields": "a hash of five small fields",
    "16 B key, 16 B value": "a string of 16 bytes",
}
OUTAGES: Final = {
    "outages": {"kill-primary": "a primary is killed, on one machine"},
    "across_machines": {
        "kill-primary": "a primary is killed, on three machines",
        "lose-machine": "one of three machines is lost",
    },
}


def lines(sections: Mapping[str, Data]) -> list[str]:
    """The table, from the result file of each of SECTIONS.

    Raises:
        ValueError: a row was not measured beside a peer. Leaving it out could hide a loss.
    """
    rows = [
        *_node_rows(sections["shapes"]),
        *_proxy_rows("cores", sections["cores"], CORES),
        *_proxy_rows("exchanges", sections["exchanges"], EXCHANGES),
        *_memory_rows(sections["memory"]),
    ]
    for part, titles in OUTAGES.items():
        rows += _outage_rows(sections["outages"][part], titles)
    return table(["cost", "of", "ratio"], rows)


def _missing(name: str, section: str) -> ValueError:
    return ValueError(f"the README needs the row {name} of grapevine bench {section}, with a peer")


def _node_rows(shapes: Data) -> Rows:
    to_peer = {cost.name: to_better_peer(cost.cpu_us) for cost in kept_costs(shapes)}
    for name, title in SHAPES.items():
        ratio = to_peer.get(name)
        if ratio is None:
            raise _missing(name, "shapes")
        yield ["CPU time", title, f"{ratio.value:.1f}"]


def _proxy_rows(section: str, data: Data, titles: Mapping[str, str]) -> Rows:
    for name, title in titles.items():
        if name not in data["rows"]:
            raise _missing(name, section)
        yield ["CPU time", title, f"{data['rows'][name]['ratios']['both']['value']:.1f}"]


def _memory_rows(memory: Data) -> Rows:
    bytes_by_shape = {each["shape"]: each["bytes"] for each in memory["slopes"]}
    for name, title in MEMORY.items():
        sizes = bytes_by_shape.get(name, {})
        peers = [sizes[peer] for peer in ("redis", "valkey") if peer in sizes]
        if not peers:
            raise _missing(name, "memory")

        ours = sizes["grapevine"]
        yield ["memory", f"{title} ({ours:.0f} bytes with its key)", f"{ours / min(peers):.1f}"]


def _outage_rows(outages: Sequence[Data], titles: Mapping[str, str]) -> Rows:
    """The worst rounds. Across machines, a median would hide the rounds that wait for a lease."""
    gaps_ms = {(each["fault"], each["server"]): each["gap_worst_ms"] for each in outages}
    for name, title in titles.items():
        if (name, FAST_REDIS) not in gaps_ms:
            raise _missing(name, "outages")

        ours_ms = gaps_ms[name, "grapevine"]
        ratio = ours_ms / gaps_ms[name, FAST_REDIS]
        digits = 1 if ratio >= 0.1 else 2
        yield ["outage", f"writes after {title} ({ours_ms / 1000:.2g} s)", f"{ratio:.{digits}f}"]
