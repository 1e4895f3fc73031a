"""What an operator sees of compression: the advice, the setting, and every way that the data is copied."""

from contextlib import ExitStack

import pytest

from tests.cluster.local import grapevine, running_cluster, up
from tests.support.records import record
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]


def write(client, count):
    with client.pipeline(transaction=False) as pipeline:
        for number in range(count):
            pipeline.set(f"k{number}", record(number))
        pipeline.execute()


def has_all(client, count):
    with client.pipeline(transaction=False) as pipeline:
        for number in range(count):
            pipeline.get(f"k{number}")
        return pipeline.execute() == list(map(record, range(count)))


def command(*words):
    done = grapevine(*words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_from_the_advice_to_a_second_shard_and_back(tmp_path):
    settings = ("router-mode=proxy", "maxmemory=3mb", "maxmemory-policy=noeviction")
    with running_cluster(tmp_path, shards=1, settings=settings, secured=False) as cluster:
        proxy, port = cluster.node(cluster.router_port), ("--port", str(cluster.port))
        write(proxy, 2_000)
        assert "Compression would hold " in command("advise", *port)
        command("config", "set", *port, "value-compression=yes")
        write(proxy, 6_400)
        wait_until(lambda: proxy.info("compression")["compression_ratio"] > 1.8, "the ratio")
        assert proxy.execute_command("MEMORY", "COMPRESSION")[b"plain.bytes"] > 5 << 20
        assert proxy.execute_command("MEMORY", "COMPRESSION", "DETAILS")[b"saved.bytes.default"] > 2 << 20
        assert "these keys need maxmemory=" in command("advise", *port)
        assert "Compression holds " in command("status", *port)
        refused = grapevine("config", "set", *port, "value-compression=no")
        assert "would not fit" in refused.stdout + refused.stderr

        replica = cluster.node(cluster.ports[1])
        wait_until(lambda: replica.dbsize() == 6_400, "the replica")
        assert replica.info("memory")["used_memory"] < 1.02 * (3 << 20)
        replica.execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: replica.role()[0] == b"master", "the failover")
        cluster.whole()
        for shards in ("2", "1"):
            assert "do not fit" not in command("scale", "--dir", str(tmp_path), "--shards", shards)
            assert has_all(proxy, 6_400)


def test_a_restart_a_restore_and_a_following_cluster_hold_what_the_source_holds(tmp_path):
    settings = ("maxmemory=3mb", "maxmemory-policy=noeviction")
    with ExitStack() as stack:
        clusters = [
            stack.enter_context(
                running_cluster(tmp_path / name, shards=1, replicas=0, settings=settings, secured=False)
            )
            for name in ("source", "target")
        ]
        source, target = (each.node(each.port) for each in clusters)
        here, there = (("--port", str(each.port)) for each in clusters)
        for port in (here, there):
            command("config", "set", *port, "value-compression=yes")
        write(source, 6_000)
        command("backup", *here, "--to", str(tmp_path / "backup"))
        command("restore", *there, "--from", str(tmp_path / "backup"))
        assert has_all(target, 6_000)

        write(source, 6_400)
        command("follow", f"redis://127.0.0.1:{clusters[0].port}", *there, "--replace")
        wait_until(lambda: target.dbsize() == 6_400, "the following cluster")
        assert has_all(target, 6_400)

        command("down", "--dir", str(tmp_path / "source"))
        assert up(clusters[0]).returncode == 0
        source.connection_pool.disconnect()
        assert has_all(source, 6_400)
        assert source.info("memory")["used_memory_peak"] < 1.5 * (3 << 20)  # it compressed while it loaded
        for node in (source, target):
            assert node.info("memory")["used_memory_dataset"] < 1.02 * (3 << 20)
