"""The README's table: a few wins and losses as plain ratios. results.md has their intervals."""

from collections.abc import Mapping
from typing import Any, Final

from bench.harness.markdown import table
from bench.harness.paired import to_better_peer
from bench.shape_rows import kept_costs

# Rows of `bench shapes`. None has TLS, which compares two versions of OpenSSL and not two servers.
SHAPES: Final = {
    "shard/get/fifty": "GET, 50 clients",
    "shard/set/fifty": "SET, 50 clients",
    "shard/get/pipelined": "GET, pipelined",
    "shard/set/pipelined": "SET, pipelined",
    "aof/set/one": "SET with an append-only file, one client",
    "bare/info/batch": "INFO",
}
# Rows of `bench exchanges`.
EXCHANGES: Final = {"get": "GET through the proxy", "celery": "a Celery job through the proxy"}


def lines(shapes: Mapping[str, Any], exchanges: Mapping[str, Any]) -> list[str]:
    """The table, from the result files of these two sections.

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
    for name, title in EXCHANGES.items():
        if name not in exchanges["rows"]:
            raise ValueError(f"the README needs the row {name} of grapevine bench exchanges")
        rows.append([title, f"{exchanges['rows'][name]['ratios']['both']['value']:.1f}"])
    return table(["work", "CPU time"], rows)
