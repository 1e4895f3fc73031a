"""The figures of `grapevine bench exchanges` as Markdown: their part of results.md."""

from collections.abc import Mapping
from typing import Any

from bench.exchanges import TITLES
from bench.harness.markdown import table
from bench.harness.paired import Ratio


def page_lines(data: Mapping[str, Any]) -> list[str]:
    rows = [
        [
            TITLES[name],
            str(Ratio(**row["ratios"]["both"])),
            f"{row['ratios']['router']['value']:.2f}",
            f"{row['redis_us']:.1f}",
        ]
        for name, row in data["rows"].items()
    ]
    return [
        "Processor time for each exchange, divided by that of one Redis, with the 95% interval. A semicolon"
        " marks a round trip. The cluster has three shards, a password and no replicas. GET and MGET use a"
        " spread database, and the others a whole one. Values have 200 bytes.",
        "",
        *table(["", "router and nodes", "router alone", "Redis, us"], rows),
    ]
