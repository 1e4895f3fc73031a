"""A stand-alone node never serves a member's keys under the names that a cluster stores."""

import shutil

import pytest

from node.config.config import StartError
from tests.support.in_process import call, pipeline, start_node
from tests.support.waiting import until


@pytest.fixture
async def files(nursery, tmp_path):
    """A directory with the snapshot and the AOF of a member, whose database 3 is whole."""
    node, address = await start_node(nursery, tmp_path, "cluster-enabled=yes", "appendonly=yes")
    await call(address, "CLUSTER ADDSLOTSRANGE 0 16383")
    await until(lambda: node.engine.own_slots() and node.replication.copy.is_leading)
    while await call(address, "SET a 1") != b"OK":
        pass
    assert await pipeline(address, "CLIENT PREFIX {db3}:", "SET b 2", "SAVE") == [b"OK"] * 3
    return shutil.copytree(
        node.config.text("dir"), tmp_path / "copy", ignore=shutil.ignore_patterns("grapevine*")
    )


async def test_its_snapshot_is_translated(nursery, tmp_path, files):
    _, address = await start_node(nursery, tmp_path, f"dir={files}")

    assert await pipeline(address, "KEYS *", "SELECT 3", "GET b") == [[b"a"], b"OK", b"2"]


@pytest.mark.parametrize(("has_log", "remedy"), [(True, "grapevine restore"), (False, "--appendonly no")])
async def test_no_aof_gets_the_stored_names(nursery, tmp_path, files, has_log, remedy):
    if not has_log:
        shutil.rmtree(files / "appendonlydir")
    before = {each: each.read_bytes() for each in files.rglob("*") if each.is_file()}

    with pytest.RaisesGroup(pytest.RaisesExc(StartError, match=remedy), flatten_subgroups=True):
        await start_node(nursery, tmp_path, f"dir={files}", "appendonly=yes")
    assert {each: each.read_bytes() for each in before} == before
