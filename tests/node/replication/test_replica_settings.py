"""What a stand-alone replica announces, and whether it serves while its link is down."""

from pathlib import Path

import trio

from node.engine.data.tag_metadata import invalidated, learn_invalidated, sweep_tag_metadata
from tests.support.in_process import call, code_of, start_node
from tests.support.waiting import until


async def test_the_primary_lists_the_announced_address(tmp_path: Path, nursery: trio.Nursery) -> None:
    _, primary = await start_node(nursery, tmp_path)
    settings = ["replica-announce-ip=127.0.0.2", "slave-announce-port=1234", "replica-announced=no"]
    _, replica = await start_node(nursery, tmp_path, f"replicaof=127.0.0.1 {primary.port}", *settings)

    async def listed(port: int) -> bool:
        return b"ip=127.0.0.2,port=%d,state=online" % port in await call(primary, "INFO replication")

    await until(lambda: listed(1234))
    assert b"replica_announced:0" in await call(replica, "INFO replication")
    await call(replica, "CONFIG SET replica-announce-port 0")
    await call(primary, "CLIENT KILL TYPE replica")
    await until(lambda: listed(replica.port))


async def test_stale_data_is_served_only_if_allowed(tmp_path: Path, nursery: trio.Nursery) -> None:
    _, primary = await start_node(nursery, tmp_path)
    await call(primary, "SET k v")
    settings = [f"replicaof=127.0.0.1 {primary.port}", "replica-serve-stale-data=no"]
    _, replica = await start_node(nursery, tmp_path, *settings)

    async def reads(wanted: object) -> bool:
        return code_of(await call(replica, "GET k")) == wanted

    await until(lambda: reads(b"v"))
    await call(primary, "ACL SETUSER default -psync")
    await call(primary, "CLIENT KILL TYPE replica")
    await until(lambda: reads("MASTERDOWN"))
    for allowed, wanted in (("yes", b"v"), ("no", "MASTERDOWN")):
        await call(replica, f"CONFIG SET replica-serve-stale-data {allowed}")
        assert await reads(wanted)
    await call(primary, "ACL SETUSER default +psync")
    await until(lambda: reads(b"v"))
    await call(replica, "REPLICAOF NO ONE")
    assert await reads(b"v")


async def test_a_shorter_ping_period_applies_at_once(tmp_path: Path, nursery: trio.Nursery) -> None:
    node, primary = await start_node(nursery, tmp_path, "repl-ping-replica-period=600", "repl-timeout=900")
    await start_node(nursery, tmp_path, f"replicaof=127.0.0.1 {primary.port}")
    await until(lambda: node.replication.offset > 0)
    first = node.replication.offset
    await call(primary, "CONFIG SET repl-ping-replica-period 1")
    await until(lambda: node.replication.offset > first)


async def test_a_promoted_replica_frees_invalidated_keys(tmp_path: Path, nursery: trio.Nursery) -> None:
    source, primary = await start_node(nursery, tmp_path)
    node, replica = await start_node(nursery, tmp_path, f"replicaof=127.0.0.1 {primary.port}")
    await call(primary, "SET k v TAGS 1 t")
    await until(lambda: node.engine.keyspace.size(0) == 1)
    node.replication.stop_replicating()
    await call(primary, "INVALIDATE GONE t")
    learn_invalidated(node.engine.keyspace, invalidated(source.engine.keyspace))
    while sweep_tag_metadata(node.engine.keyspace, 100):
        continue
    assert node.engine.keyspace.size(0) == 1
    await call(replica, "REPLICAOF NO ONE")
    await until(lambda: node.engine.keyspace.size(0) == 0)
