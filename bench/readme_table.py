"""The README's table: a few wins and losses as plain ratios. results.md has their intervals."""

from collections.abc import Mapping
from typing import Any, Final

from bench.harness.markdown import table
from bench.harness.paired import to_better_peer
from bench.shape_rows import kept_costs

# Rows of `bench shapes`.
SHAPES: Final = {
    "shard/get/fifty": "GET, 50 clients",
    "shard/set/fifty": "SET, 50 clients",
    "shard/get/pipelined": "GET, 50 clients, pipelines of 16",
    "shard/set/pipelined": "SET, 50 clients, pipelines of 16",
    "aof/set/one": "SET with an append-only file, 1 client",
    "bare/info/batch": "INFO, 1 client, pipelines of 16",
}
# Rows of `bench cores` and of `bench exchanges`.
CORES: Final = {"get-50": "GET through the proxy, 50 clients", "get-1": "GET through the proxy, 1 client"}
EXCHANGES: Final = {"celery": "a Celery job through the proxy, 2 clients: a producer and a worker"}


def lines(shapes: Mapping[str, Any], cores: Mapping[str, Any], exchanges: Mapping[str, Any]) -> list[str]:
    """The table, from the result files of these three sections.

    Raises:
        ValueError: a row was not measured beside a peer. Leaving it out could hide a loss.
    """
    to_peer = {cost.name: to_better_peer(cost.cpu_us) for cost in kept_costs(shapes)}
    rows = []
    for name, title in SHAPES.items():
        ratio = to_peer.get(name)
        if ratio is None:
            raise ValueError(f"the README needs the row {name} of grapevine bench shapes, with a peer")
        rows.append([title, f"{ratio.value:.1f}"])

    for section, data, titles in (("cores", cores, CORES), ("exchanges", exchanges, EXCHANGES)):
        for name, title in titles.items():
            if name not in data["rows"]:
                raise ValueError(f"the README needs the row {name} of grapevine bench {section}")
            rows.append([title, f"{data['rows'][name]['ratios']['both']['value']:.1f}"])
    return table(["work", "CPU time"], rows)
