"""INFO through the proxy needs no task, and few Python calls."""

from pathlib import Path

import pytest

from tests.router.proxy.one_shard import proxy_for
from tests.support.in_process import pipeline, start_node
from tests.support.python_calls import python_calls

pytestmark = pytest.mark.slow

CALLS_MAX = 40  # it takes about 33
WITHOUT_TASK = (
    "INFO",
    "INFO server",
    "INFO memory keyspace",
    "INFO commandstats latencystats hitratio databases",
)


async def test_info_starts_no_task_and_makes_few_calls(nursery, tmp_path: Path, monkeypatch) -> None:
    _, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy):
        await pipeline(proxy, "SET k v", *WITHOUT_TASK)  # the first join of a section finds its rules
        tasks, answer = [], router.proxy._answer
        monkeypatch.setattr(router.proxy, "_answer", lambda *args: tasks.append(args) or answer(*args))
        for request in WITHOUT_TASK:
            before, text, after = await pipeline(proxy, "GET k", request, "GET k")
            assert (before, text[:2], after, tasks) == (b"v", b"# ", b"v", []), request

        # A beat or a datagram between two requests renews some lines, so the best of several counts.
        found = []
        for _ in range(20):
            with python_calls("_gather_info", "_join_info") as calls:  # all else runs in this process too
                await pipeline(proxy, "INFO")
            found.append(calls)
        assert 0 < len(fewest := min(found, key=len)) <= CALLS_MAX, fewest
