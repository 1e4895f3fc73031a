"""The tables that the results and the README make from the figures of `bench.exchanges`."""

from collections.abc import Mapping
from typing import Any, Final

from bench.exchanges import TITLES
from bench.harness.markdown import table
from bench.harness.paired import Ratio

IN_README: Final = ("get", "multi", "pop", "celery", "bullmq")


def page_lines(data: Mapping[str, Any]) -> list[str]:
    rows = [
        [
            TITLES[name],
            *(str(Ratio(**ratio)) for ratio in row["ratios"].values()),
            f"{row['redis_us']:.1f}",
            "/".join(f"{rate:,.0f}" for rate in row["per_s"]),
        ]
        for name, row in data["rows"].items()
    ]
    return [
        "Processor time for each exchange, divided by that of one Redis, with the 95% interval. A semicolon"
        " marks a round trip. The cluster has three shards, a password and no replicas. GET and MGET use a"
        " spread database, and the others a whole one. Values have 200 bytes. The client limits the rates.",
        "",
        *table(["", "router", "nodes", "both", "Redis, us", "a second, Grapevine/Redis"], rows),
    ]


def readme_lines(data: Mapping[str, Any]) -> list[str]:
    rows = []
    for name, row in data["rows"].items():
        if name in IN_README:
            ratio = Ratio(**row["ratios"]["both"])
            rows.append([TITLES[name], f"**{ratio}**" if ratio.value > 1 else str(ratio)])
    return [
        "A plain client pays for the extra hop. This is the CPU time of the router and three nodes together,"
        f" divided by that of one Redis {data['versions']['redis']}:",
        "",
        *table(["work through the proxy", "ratio"], rows),
    ]
