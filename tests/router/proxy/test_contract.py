"""The contract at the top of router/proxy/proxy.py stays true."""

import re
from pathlib import Path

import trio

from node.engine.requests.engine import PAUSE_OWNERS_BY_NAME
from router.proxy import proxy
from tests.router.proxy.scripted_nodes import Cluster
from tests.support.waiting import until

ROOT = Path(__file__).parents[3]
CONTRACT = proxy.__doc__
CITATION = re.compile(r"^ +(tests/\S+\.py)\n((?: +test_\w+\n)+)", re.MULTILINE)
SHORTEST_TIMEOUT_MS = 100


def test_each_invariant_names_tests_that_exist():
    invariants = re.findall(r"^\d\. .*?\n\n", CONTRACT, re.MULTILINE | re.DOTALL)
    assert len(invariants) == 6
    assert all(map(CITATION.search, invariants))

    cited = [(path, name) for path, names in CITATION.findall(CONTRACT) for name in names.split()]
    assert [name for path, name in cited if f"def {name}(" not in (ROOT / path).read_text()] == []


def test_each_pause_of_the_engine_is_among_the_holds():
    assert [each for each in PAUSE_OWNERS_BY_NAME if f'"{each}"' not in CONTRACT] == []


async def test_a_change_of_kind_holds_a_write_beyond_the_shortest_timeout(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    cluster = Cluster()
    await cluster.start(nursery, tmp_path)
    router = cluster.router
    await cluster.send("GET k")  # opens the node connection
    await cluster.outcome()

    def freeze(*numbers):
        router.engine.set_database_layout(router.engine.database_layout, frozenset(numbers))
        router.proxy.apply_settings()

    router.config.set_many([("router-timeout-ms", str(SHORTEST_TIMEOUT_MS))])
    freeze(0)
    await cluster.send("INCR k")
    await until(lambda: router.proxy.changing._held)
    await trio.sleep(4 * SHORTEST_TIMEOUT_MS / 1000)  # only time could end the hold
    assert cluster.commands["a"] == [b"GET"]

    router.config.set_many([("router-timeout-ms", "60000")])  # the machine may be busy
    freeze()
    assert await cluster.outcome() == 1
    assert cluster.commands["a"] == [b"GET", b"INCR"]

    await cluster.client.stream.aclose()
    router.pump.close_all()
