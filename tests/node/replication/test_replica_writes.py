"""Whatever the command table calls a write, a replica takes from its primary and from nobody else."""

from __future__ import annotations

import pytest

from bench.harness.samples import rows, sample
from node.engine.data.digest import digest
from tests.node.replication.replica_engine import replica
from tests.support.oracle import Ours
from tests.support.protocol import request

WRITES = {spec.name: spec for spec in rows() if "write" in spec.flags}

# At any member it reaches the primaries, and by them the replicas.
SPREADS = {"invalidate"}


def state(ours: Ours) -> object:
    return digest(ours.engine.keyspace), ours.call(b"FUNCTION", b"LIST")


@pytest.fixture(scope="module", params=[True, False], ids=["in a cluster", "stand-alone"])
def shared(request: pytest.FixtureRequest) -> Ours:
    return replica(cluster=request.param)


@pytest.fixture
def ours(shared: Ours) -> Ours:
    """Each test checks that it has left the data as it was."""
    shared.session = shared.connect()
    return shared


def refused(reply: bytes, *, has_keys: bool, cluster: bool) -> bool:
    return reply.startswith(b"-MOVED" if has_keys and cluster else b"-READONLY")


@pytest.mark.parametrize("name", sorted(WRITES.keys() - SPREADS))
def test_a_replica_refuses_writes(ours: Ours, name: str) -> None:
    spec, cluster = WRITES[name], ours.engine.cluster
    words = sample(spec)
    has_keys = bool(spec.key_positions(words))
    before = state(ours)
    if cluster and "cluster_wide" in spec.internal_flags:  # the voters decide it, so any member may ask
        ours.call(*words)
        assert state(ours) == before
        return
    for asks in ([], [b"READONLY"]) if cluster else ([],):
        session = ours.connect()
        if asks:
            session.feed(request(asks))
        assert refused(session.feed(request(words)), has_keys=has_keys, cluster=cluster)
        session.feed(request([b"MULTI"]))
        if "no_multi" not in spec.flags:
            assert refused(session.feed(request(words)), has_keys=has_keys, cluster=cluster)
        assert session.feed(request([b"EXEC"])).startswith(
            b"-EXECABORT" if "no_multi" not in spec.flags else b"*0"
        )
        called = b",".join(b"'%b'" % word.replace(b"\n", b"\\n") for word in words)
        script = session.feed(request([b"EVAL", b"return redis.call(%b)" % called, b"0"]))
        assert script.startswith((b"-READONLY", b"-ERR This Redis command is not allowed from script"))
    assert state(ours) == before


@pytest.mark.parametrize("name", sorted(WRITES.keys() - SPREADS))
def test_what_was_queued_at_a_primary_is_not_run_by_a_replica(ours: Ours, name: str) -> None:
    cluster = ours.engine.cluster
    ours.engine.keyspace.replica_mode = ours.engine.read_only = False
    ours.engine.set_self_owner(0 if cluster else -1, True)
    words = sample(WRITES[name])
    before = state(ours)
    ours.call(b"MULTI")
    queued = ours.call(*words)
    assert queued == b"+QUEUED\r\n" or b"inside a transaction" in queued
    ours.engine.keyspace.replica_mode, ours.engine.read_only = True, not cluster
    ours.engine.set_self_owner(0 if cluster else -1, False)
    assert ours.call(b"EXEC").startswith((b"-MOVED", b"-EXECABORT"))
    assert state(ours) == before


def test_a_primary_without_a_lease_takes_no_write_that_names_no_key() -> None:
    ours = replica(cluster=True)
    ours.engine.keyspace.replica_mode = False
    ours.engine.set_self_owner(0, True)
    ours.engine.lease_until_ms = 1
    before = state(ours)
    for words in ([b"FLUSHALL"], [b"FUNCTION", b"FLUSH"], [b"EVAL", b"return redis.call('FLUSHALL')", b"0"]):
        assert ours.call(*words).startswith(b"-CLUSTERDOWN")
    assert state(ours) == before
