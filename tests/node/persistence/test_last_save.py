"""In the stop of a cluster, a node does not write the same snapshot again."""

from contextlib import nullcontext

import pytest

from client.call import connect
from client.resp import ErrorReply
from node.lifecycle.stop_mark import mark_stopping
from tests.support.in_process import call, start_node
from tests.support.waiting import LIMIT_S

LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"
CHANGES = [
    ("SET", "b", "1"),
    ("PEXPIRE", "a", "100000"),
    ("SWAPDB", "0", "1"),
    ("INVALIDATE", "GONE", "tag"),
    ("FUNCTION", "LOAD", LIBRARY),
    ("FT.CREATE", "index", "SCHEMA", "name", "TAG"),
]


async def saved_node(nursery, tmp_path, in_stop=True):
    node, address = await start_node(nursery, tmp_path, "save=3600 1")
    node.engine.effects.activate()
    await call(address, "SET a 1")
    with mark_stopping(tmp_path) if in_stop else nullcontext():
        await call(address, "SAVE")
    (tmp_path / "first").hardlink_to(node.persistence.path)
    return node, address


@pytest.mark.parametrize("words", [("GET", "a"), *CHANGES], ids=lambda words: words[0])
async def test_it_saves_again_only_after_a_change(nursery, tmp_path, words):
    node, address = await saved_node(nursery, tmp_path)
    path = node.persistence.path
    saved_ns = path.stat().st_mtime_ns
    async with connect(address, LIMIT_S * 1000) as client:
        assert not isinstance(await client.request(*words), ErrorReply)

    with mark_stopping(tmp_path):
        assert await node.persistence.finish()
    assert path.samefile(tmp_path / "first") == (words not in CHANGES)
    assert path.stat().st_mtime_ns >= saved_ns


@pytest.mark.parametrize("content", [None, b"", b"no snapshot"])
async def test_it_saves_again_if_the_file_is_gone_or_replaced(nursery, tmp_path, content):
    node, _ = await saved_node(nursery, tmp_path)
    path = node.persistence.path
    path.unlink()
    if content is not None:
        path.write_bytes(content)

    with mark_stopping(tmp_path):
        assert await node.persistence.finish()
    assert path.stat().st_size == (tmp_path / "first").stat().st_size


async def test_it_does_not_trust_a_file_from_before_the_stop(nursery, tmp_path):
    node, _ = await saved_node(nursery, tmp_path, in_stop=False)
    with mark_stopping(tmp_path):
        assert await node.persistence.finish()
    assert not node.persistence.path.samefile(tmp_path / "first")
