"""A primary dies during a full sync, and the replica has the shard's last copy."""

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from node.replication.copy_states import CopyState
from node.replication.link import LinkState
from node.replication.sync_file import SyncFile
from tests.chaos.sim.scenes import BusyShard, process_of, write
from tests.support.seeds import seeds

VALUE = b"v" * 200_000  # so that a full sync takes many packets
SERVED_WITHIN_MS = 5_000


@pytest.mark.slow
@pytest.mark.parametrize("load", ["auto", "swapdb", "flush-before-load"])
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.extended
def test_the_old_copy_leads_again(seed: int, load: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Everything that was acknowledged is in the old primary, which has a tail that nobody else got, and so
    takes a full sync. What it had stays until that is complete, or there would be no copy left."""
    events = Events(str(seed))
    network = Network(events, Weather())
    settings = (f"repl-diskless-load={load}",)
    cluster = Cluster(events, network, nodes=6, shards=3, voters=5, settings=settings, durability="quorum")
    monkeypatch.setattr(cluster.terms, "begins", lambda *_, **__: None)  # our writes are told to nobody
    assert events.run_until(events.now_ms + 5_000, lambda: not cluster.trouble())
    first = cluster.primary_of("s0")
    assert first is not None
    (second,) = cluster.replicas_of(first)
    node = process_of(first).node
    assert events.run_until(events.now_ms + 2_000, lambda: len(node.cluster.election.shard.in_sync) == 2)
    keys = [key.name for key in cluster.keys if key.shard == "s0"]
    for key in keys:
        write(first, key, VALUE)
    events.run_until(events.now_ms + 500)
    assert process_of(second).node.digest == node.digest

    network.part([first.number], [second.number])
    write(first, keys[0], b"nobody else has this")
    cluster.pause(first)
    assert events.run_until(events.now_ms + 5_000, lambda: process_of(second).serves("s0"))
    network.heal()
    cluster.resume(first)
    assert events.run_until(events.now_ms + 5_000, lambda: node.replication.link.state is LinkState.LOADING)
    cluster.kill(second)

    served = events.run_until(events.now_ms + SERVED_WITHIN_MS, lambda: process_of(first).serves("s0"))
    assert served == (load != "flush-before-load")
    keyspace = node.engine.keyspace
    assert keyspace.size(0) == (len(keys) if served else 0)
    assert keyspace.get(0, keys[-1]) == (VALUE if served else None)


@pytest.mark.parametrize("durability", ["async", "quorum"])
@pytest.mark.parametrize("returns", [False, True], ids=["for good", "and returns empty"])
@pytest.mark.parametrize("state", [CopyState.KEPT, CopyState.UNPACKING], ids=lambda state: state.name)
@pytest.mark.extended
def test_the_primary_dies_during_a_sync_through_a_file(
    state: CopyState, returns: bool, durability: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    shard = BusyShard("save=", "write-quorum-timeout-ms=5000", durability=durability)
    cluster, (replica,) = shard.cluster, shard.replicas
    monkeypatch.setattr(cluster.terms, "begins", lambda *_, **__: None)  # our writes are told to nobody
    for key in cluster.keys:
        if key.shard == "s0":
            write(shard.primary, key.name, VALUE)
    primary, node = process_of(shard.primary).node, process_of(replica).node
    digest = primary.digest
    assert shard.within(2_000, lambda: node.digest == digest)

    read_some = SyncFile.read_some

    async def read_slowly(file: SyncFile) -> list[bytes]:
        """The load outlasts the search for a successor."""
        await file.pause(4_000)
        return await read_some(file)

    monkeypatch.setattr(SyncFile, "read_some", read_slowly)
    primary.replication.data.begin_restore(set_aside=lambda: lambda: None)
    primary.replication.data.end_restore(whole=True)  # the same keys, which only a full sync can follow
    process_of(shard.primary).settle()
    assert shard.within(5_000, lambda: node.replication.copy.state is state)

    cluster.kill(shard.primary)
    if returns:
        cluster.restart(shard.primary, lose_disk=False)
    assert shard.within(30_000, lambda: cluster.primary_of("s0") and process_of(replica).serves("s0"))
    assert node.digest == digest
    assert not [path for path in replica.data.names if path.name.startswith("sync-")]


@pytest.mark.extended
def test_a_primary_that_returns_with_more_outranks_the_kept_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    shard = BusyShard("appendonly=yes", "appendfsync=always")
    cluster, (replica,) = shard.cluster, shard.replicas
    monkeypatch.setattr(cluster.terms, "begins", lambda *_, **__: None)  # our writes are told to nobody
    old_key, new_key, *_ = (key.name for key in cluster.keys if key.shard == "s0")
    write(shard.primary, old_key, VALUE)
    primary, node = process_of(shard.primary).node, process_of(replica).node
    assert shard.within(2_000, lambda: node.digest == primary.digest)

    write_some = SyncFile.write_some

    async def write_slowly(file: SyncFile) -> bool:
        await file.pause(3_000)
        return await write_some(file)

    monkeypatch.setattr(SyncFile, "write_some", write_slowly)
    primary.replication.data.begin_restore(set_aside=lambda: lambda: None)
    primary.replication.data.end_restore(whole=True)  # only a full sync can follow
    write(shard.primary, new_key, VALUE)
    assert shard.within(5_000, lambda: node.replication.copy.state is CopyState.KEPT)
    shard.within(1_000)
    assert node.cluster.election.announced_offset == -1  # so no reader is sent there

    cluster.kill(shard.primary)
    shard.within(1_000)
    cluster.restart(shard.primary, lose_disk=False)
    assert shard.within(30_000, lambda: process_of(shard.primary).serves("s0"))
    assert process_of(shard.primary).node.engine.keyspace.get(0, new_key) == VALUE
