"""A recipe in docs/operate is run by a test, or this file says why it is not."""

import re
from pathlib import Path

from tests.machines.recipes import PAGES, sections

ELSEWHERE = {
    ("backup", "One file for Redis"): "tests/cluster/test_redis_file.py runs both commands",
    ("elasticache-api", "In Kubernetes"): "tests/kubernetes takes the same steps with its own names",
    ("monitoring", "Alerts"): "it needs a Kubernetes with the Prometheus Operator",
    ("chaos", "Fault injection"): "it takes over ten minutes; tests/chaos runs short rounds",
    ("chaos", "In Kubernetes"): "tests/kubernetes/test_chaos.py takes the same steps with its own names",
    ("chaos", "Hiccups, beside Valkey"): "it takes ten minutes; tests/chaos runs a short round",
    ("compression", "See whether it pays"): "tests/cluster/test_compression.py runs `advise`",
    ("compression", "Turn it on"): "tests/cluster/test_compression.py runs this command",
    (
        "compression",
        "Turn it off",
    ): "its size depends on the data; test_full_node.py turns it off",
    ("failover", "Failover"): "an overview; test_one_machine.py runs both commands under other headings",
    ("failover", "Pauses and network partitions"): "one `config set`, which other sections run too",
    ("hit-ratio", "Hit ratio"): "an overview; test_tutorial.py runs `advise`",
    ("memory", "Memory"): "an overview; test_tutorial.py runs these commands with another size",
    ("monitoring", "Status"): "a synopsis",
    ("one-machine", "A cluster"): "a synopsis",
    ("one-machine", "Single processes"): "a synopsis",
    ("rate-limits", "Rate limits"): "tests/cluster/test_top.py runs both commands",
    ("systemd", "Install"): "it compiles the engine; test_apply.py installs a wheel in the same way",
    ("top", "Closing connections"): "tests/cluster/test_top.py runs it from the page",
    (
        "troubleshooting",
        "One application floods the cache",
    ): "tests/cluster/test_top.py runs it from the page",
    ("upgrading", "Rolling restart"): "a synopsis",
}


def test_each_section_with_commands_is_run():
    here = Path(__file__).parent
    files = [*here.glob("test_*.py"), here.parent / "kubernetes/test_guide.py"]
    code = "".join(path.read_text() for path in files)
    run = set(re.findall(r'\b(?:blocks|commands)\(\s*"([\w-]+)",\s*"([^"]+)"', code))
    written = {(page.stem, heading) for page in PAGES.glob("*.md") for heading in sections(page.stem)}
    assert written - run == ELSEWHERE.keys()
