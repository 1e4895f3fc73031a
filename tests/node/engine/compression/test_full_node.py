"""A full node compresses before it evicts or refuses, and every copy of it holds the same keys."""

import random

import pytest

from client.inspection.node_view import parse_view
from client.topology import Address
from deploy.advice.compression import compression_in_use
from manage.cloudwatch_metrics import node_metrics
from node.config.config import SetError, StartError
from node.engine.compression import zstd
from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.rdb import Decoder, SnapshotWriter
from node.engine.forecast.forecast import set_forecast
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.memory.compression import info_fields, loaded_bytes
from node.monitoring.hit_ratio import node_fields
from tests.support.engines import Clocked, info
from tests.support.oracle import COLD
from tests.support.protocol import request
from tests.support.records import record, writes

LIMIT = 2 << 20
PLAIN_KEYS = LIMIT // 950  # about what fits without compression

pytestmark = pytest.mark.slow


def node_with(policy="allkeys-s3fifo", compression="yes"):
    node = Clocked(f"value-compression={compression}", f"maxmemory={LIMIT}", hash_key=b"h" * 16)
    node.engine.evictor.set_policy(policy)
    node.engine.evictor.set_limit(LIMIT)
    return node


def rest(node):
    keyspace = node.engine.keyspace
    node.advance(1_000)
    while keyspace.free_some(1 << 20) or node.engine.evictor.evict_some():
        pass
    while keyspace.compressor is not None and keyspace.compressor.work_some():
        pass


def used_bytes(node):
    return node.engine.keyspace.memory()["used_bytes"]


def figure(node, name):
    return dict(info_fields(node.engine))[f"compression_{name}"]


def filled(policy="allkeys-s3fifo", compression="yes"):
    node = node_with(policy, compression)
    node.pipeline(writes(range(5 * PLAIN_KEYS)))
    rest(node)
    return node


def test_a_node_with_free_memory_compresses_nothing_and_knows_its_capacity():
    node = node_with()
    node.pipeline(writes(range(PLAIN_KEYS * 3 // 4)))
    rest(node)
    assert figure(node, "values") == 0
    assert figure(node, "capacity_bytes") > 2 * LIMIT


def test_the_tools_take_a_node_for_full_only_when_it_is():
    node, fullness = node_with(), []
    for count in (PLAIN_KEYS * 5 // 4, 4 * PLAIN_KEYS):
        node.pipeline(writes(range(count)))
        rest(node)
        fields = info(node)
        view = parse_view(Address("127.0.0.1", 1), fields, None, (), ())
        capacity_percent = node_metrics(fields, None, 1)["DatabaseCapacityUsagePercentage"]
        assert capacity_percent == pytest.approx(100 * view.fullness)
        assert view.quota_base_bytes == LIMIT
        fullness.append(view.fullness)
    assert fullness[0] < 0.6
    assert fullness[1] > 0.9
    assert compression_in_use([view]).factor == pytest.approx(float(fields["compression_ratio"]), abs=0.02)


@pytest.mark.parametrize("policy", ["allkeys-s3fifo", "volatile-lru", "noeviction"])
def test_it_holds_the_keys_that_the_trial_has_foreseen(policy):
    plain, node = filled(policy, "no"), filled(policy)
    _, plain_bytes, _, compressed_bytes = plain.value(b"MEMORY", b"COMPRESSION")
    factor = node.engine.keyspace.size(0) / plain.engine.keyspace.size(0)
    assert factor > 2
    assert plain_bytes / compressed_bytes == pytest.approx(factor, rel=0.2)
    assert used_bytes(node) <= LIMIT * 1.01
    assert audit(node.engine.keyspace) == []


@pytest.mark.extended
def test_reads_cost_no_key():
    node = filled()
    names = node.value(b"KEYS", b"*")
    for _ in range(2):
        values = [node.value(b"GET", name) for name in names]
        assert values == [record(int(name[1:])) for name in names]


def test_a_hot_value_becomes_plain():
    node = filled()
    names = node.value(b"KEYS", b"*")[:20]
    node.pipeline([[b"GET", name] for name in names] * 100)
    node.call(b"CONFIG", b"RESETSTAT")
    node.pipeline([[b"GET", name] for name in names] * 10)
    assert figure(node, "decompressions") < 40


def test_random_values_cost_no_keys():
    chance, counts = random.Random(1), []
    commands = [[b"SET", b"k%d" % number, chance.randbytes(900)] for number in range(3 * PLAIN_KEYS)]
    for node in (node_with(compression="no"), node_with()):
        node.pipeline(commands)
        rest(node)
        counts.append(node.engine.keyspace.size(0))
    assert counts[1] == pytest.approx(counts[0], rel=0.01)


def test_a_full_replica_stops_trying_random_values_and_notices_records():
    primary, replica, chance, offset = node_with("allkeys-lru"), node_with(), random.Random(1), 0
    effects = primary.engine.effects
    effects.resize(1 << 25)
    effects.activate()
    replica.engine.keyspace.replica_mode = True
    replica.session.start_applying(0)
    noise = [[b"SET", b"r%d" % number, chance.randbytes(900)] for number in range(3 * PLAIN_KEYS)]
    for commands in (noise, writes(range(3 * PLAIN_KEYS))):
        primary.pipeline(commands)
        replica.feed(effects.read(offset, 1 << 30))
        offset = effects.offset
        assert figure(replica, "failures") < 2 * PLAIN_KEYS or commands is not noise
        assert used_bytes(replica) <= LIMIT * 1.01
    assert float(figure(replica, "ratio")) > 1.5


def test_the_plain_size_stays_within_four_times_the_limit():
    node = node_with()
    node.pipeline([[b"SET", b"k%d" % number, bytes(10_000)] for number in range(2_000)])
    assert 3.5 * LIMIT < figure(node, "plain_bytes") < 4.05 * LIMIT


def test_a_few_large_strings_among_many_small_keys_are_found():
    node = node_with()
    node.engine.evictor.set_limit(4 * LIMIT)
    node.call(b"EVAL", b"for n = 1, 100000 do redis.call('SET', n, n) end", b"0")
    small_bytes, value = used_bytes(node), b"".join(map(record, range(10))) * 6
    for number in range(2 * (4 * LIMIT - small_bytes) // len(value)):
        node.call(b"SET", b"large%d" % number, value)
        node.engine.evictor.evict_some()
    assert node.engine.keyspace.evicted < 5_000


def test_the_forecast_knows_what_a_smaller_node_would_compress():
    node, chance = node_with(), random.Random(1)
    set_forecast(node.engine, True)
    for count in (PLAIN_KEYS // 4, PLAIN_KEYS * 9 // 10):
        node.pipeline(writes(range(count)))
        rest(node)
        node.engine.keyspace.forecast.work_some()
    node.pipeline([[b"GET", b"k%d" % chance.randrange(count)] for _ in range(20_000)])
    assert float(node_fields(node.engine.keyspace.forecast.report())["hit_ratio_at_50pct"]) > 0.9


def test_data_from_elsewhere_counts_with_a_quarter_of_its_plain_size():
    node = node_with()
    node.engine.keyspace.replica_mode = True
    node.session.start_applying(0)
    node.feed(b"".join(request([b"SET", b"k%d" % number, bytes(10_000)]) for number in range(2_000)))
    assert used_bytes(node) <= LIMIT * 1.01
    assert loaded_bytes(node.engine.keyspace) > 2 * LIMIT


def test_a_replica_and_a_loaded_snapshot_hold_what_the_primary_holds():
    primary, replica, restarted = node_with(), node_with(), node_with()
    primary.engine.effects.resize(1 << 25)
    primary.engine.effects.activate()
    primary.pipeline(writes(range(5 * PLAIN_KEYS)))
    replica.engine.keyspace.replica_mode = True
    replica.session.start_applying(0)
    replica.feed(primary.engine.effects.read(0, 1 << 30))
    decoder = Decoder(restarted.engine.keyspace, keep_expired=True)
    with SnapshotWriter(primary.engine.keyspace, {}, limit_bytes=1 << 30) as writer:
        while not decoder.done:
            writer.step(1 << 16)
            decoder.feed(writer.take())
    for copy in (replica, restarted):
        assert used_bytes(copy) <= LIMIT * 1.01
        assert digest(copy.engine.keyspace) == digest(primary.engine.keyspace)


def test_a_script_that_changes_every_value_stays_within_the_limit():
    node = filled()
    script = b"for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('APPEND', key, '') end"
    node.call(b"EVAL", script, b"0")
    assert used_bytes(node) <= LIMIT * 1.02


def test_keys_that_cannot_be_evicted_are_compressed_and_quotas_count_plain_sizes():
    node = node_with()
    set_namespaces(node.engine, [Limits("kept", 0, (b"k",), 0, False)])
    assert set(node.pipeline(writes(range(2 * PLAIN_KEYS)))) == {b"+OK\r\n"}
    assert node.engine.keyspace.namespaces.statistics()["kept"]["bytes"] > 1.7 * LIMIT
    assert audit(node.engine.keyspace) == []


def test_each_namespace_and_database_has_its_dictionary_until_it_is_flushed():
    node = Clocked("debug-compression=yes")
    set_namespaces(node.engine, [Limits("n", 0, (b"n:",), 0, True)])
    for prefix in (b"k", b"n:", b"{db3}:"):
        node.pipeline(writes(range(100), prefix))
    node.pipeline([[b"SELECT", b"1"], *writes(range(100))])
    rest(node)
    assert figure(node, "dictionaries") == 4
    node.call(b"FLUSHDB")
    for _ in range(2):
        rest(node)
    assert figure(node, "dictionaries") == 3
    node.call(b"FLUSHALL")
    rest(node)
    assert (figure(node, "dictionaries"), figure(node, "dictionary_bytes")) == (0, 0)


@pytest.mark.extended
def test_a_new_format_gets_a_new_dictionary():
    node = filled("allkeys-lru")
    count = node.engine.keyspace.size(0)
    node.pipeline(writes(range(6 * PLAIN_KEYS), b"new", kind=1))
    assert node.engine.keyspace.size(0) > 0.9 * count


def test_turning_it_off_is_refused_until_the_plain_data_fits():
    node = filled()
    keyspace, before = node.engine.keyspace, digest(node.engine.keyspace)
    with pytest.raises(SetError, match=r"about \d+ keys\) would not fit into maxmemory"):
        node.config.set_many([("value-compression", "no")])
    node.engine.evictor.set_limit(5 * LIMIT)
    node.config.set_many([("value-compression", "no"), ("maxmemory", str(5 * LIMIT))])
    for _ in range(2):
        rest(node)
    assert keyspace.compressor is None
    assert digest(keyspace) == before


def test_it_is_refused_without_the_library_and_with_tiering(monkeypatch):
    with pytest.raises(SetError, match="exclude each other"):
        Clocked(*COLD).config.set_many([("value-compression", "yes")])
    assert b"exclude each other" in Clocked(*COLD).call(b"MEMORY", b"COMPRESSION")
    monkeypatch.setattr(zstd, "LIBRARY", "libzstd-missing.so")
    with pytest.raises(StartError, match="apt-get install libzstd1"):
        Clocked("value-compression=yes")
    assert Clocked().call(b"MEMORY", b"COMPRESSION").startswith(b"-ERR compression needs")
