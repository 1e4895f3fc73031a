"""The figures of `grapevine bench exchanges` as Markdown: their part of results.md."""

from collections.abc import Mapping
from typing import Any, Final

from bench.exchanges import TITLES
from bench.harness.markdown import table
from bench.harness.paired import Ratio

# `bench cores` measures these too, beside their variants. The page gives each figure once, in that section.
SHOWN_BY_CORES: Final = frozenset({"get", "result", "scan"})


def page_lines(data: Mapping[str, Any]) -> list[str]:
    rows = [
        [
            TITLES[name],
            str(Ratio(**row["ratios"]["both"])),
            f"{row['ratios']['router']['value']:.2f}",
            f"{row['redis_us']:.1f}",
        ]
        for name, row in data["rows"].items()
        if name not in SHOWN_BY_CORES
    ]
    return [
        "Processor time for each exchange, divided by that of one Redis, with the 95% interval. A semicolon"
        " marks a round trip. One exchange runs at a time, and a job queue has one producer and one worker."
        " The cluster has three shards, a password and no replicas. MGET uses a sharded database, and the"
        " others an unsharded one unless the row says otherwise. Values have 200 bytes."
        " [The next section](#several-routers-and-the-cost-of-the-hop) has GET, SCAN and the delivery of a"
        " Celery result.",
        "",
        *table(["", "router and nodes", "router alone", "Redis, us"], rows),
    ]
