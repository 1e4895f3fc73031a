"""A replica that resumes the stream gives its subscribers the messages of the time in which it was away."""

import socket
from contextlib import ExitStack

import pytest
import redis

from client.ports import free_port
from tests.support.oracle import NodeServer, Ours
from tests.support.protocol import request
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def start(stack, appendonly):
    node = stack.enter_context(NodeServer("--set", f"appendonly={appendonly}"))
    return stack.enter_context(redis.Redis(port=node.port))


def follow(replica, primary):
    replica.replicaof("127.0.0.1", primary.get_connection_kwargs()["port"])
    wait_until(lambda: replica.info()["master_link_status"] == "up", "the link is up")
    primary.incr("writes")
    wait_until(lambda: replica.get("writes") == primary.get("writes"), "the replica has caught up")


@pytest.mark.extended
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_messages_outlast_a_broken_link_and_a_promotion(appendonly):
    def publish_while_away(publisher):
        replica.replicaof("127.0.0.1", free_port())
        wait_until(lambda: publisher.info()["connected_slaves"] == 0, "no replica is attached")
        publisher.publish("news", "away")
        follow(replica, publisher)
        publisher.publish("news", "back")
        assert subscriber.get_message(timeout=30)["data"] == b"away"
        assert subscriber.get_message(timeout=30)["data"] == b"back"

    with ExitStack() as stack:
        first, second, replica = (start(stack, appendonly) for _ in range(3))
        follow(replica, first)
        subscriber = stack.enter_context(replica.pubsub())
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=30)["type"] == "subscribe"
        publish_while_away(first)

        follow(second, first)
        replica.replicaof("127.0.0.1", free_port())
        offset = replica.info()["slave_repl_offset"]
        wait_until(lambda: second.info()["slave_repl_offset"] >= offset, "the successor is not behind")
        second.replicaof("NO", "ONE")
        publish_while_away(second)
        assert second.info()["sync_full"] == 0


def test_the_log_of_a_node_without_replicas_has_no_messages():
    with ExitStack() as stack:
        node = start(stack, "yes")
        node.set("key", 1)
        with socket.create_connection(("127.0.0.1", node.get_connection_kwargs()["port"]), 30) as dump:
            dump.sendall(b"REPLCONF rdb-only 1 capa eof\r\n")  # as redis-cli --rdb
            with dump.makefile("rb") as replies:
                assert replies.readline() == b"+OK\r\n"
                dump.sendall(b"SYNC\r\n")
                assert next(line for line in replies if line.strip()).startswith(b"$EOF:")
        wait_until(lambda: node.info()["connected_slaves"] == 0, "the dump has ended")
        offset = node.info()["master_repl_offset"]
        node.publish("news", "hello")
        assert node.info()["master_repl_offset"] == offset > 0


@pytest.mark.parametrize("kind", [b"", b"S"])
def test_a_restart_does_not_repeat_the_messages_in_the_log(kind):
    ours = Ours()
    subscriber, log = ours.connect(), ours.connect()
    subscriber.feed(b"%bSUBSCRIBE news\r\n" % kind)
    log.start_applying(0, from_file=True)
    ours.engine.loading = True
    log.feed(request([kind + b"PUBLISH", b"news", b"old"]))
    assert (subscriber.take_output(), log.applied_failure) == (b"", "")


@pytest.mark.parametrize(
    "requests",
    [
        [[b"PUBLISH", b"news", b"m"]],
        [[b"MULTI"], [b"PUBLISH", b"news", b"m"], [b"EXEC"]],
        [[b"EVAL", b"return redis.call('PUBLISH', 'news', 'm')", b"0"]],
    ],
)
def test_with_quorum_no_read_waits_for_a_message_to_a_replica_that_is_away(requests):
    ours = Ours()
    effects = ours.engine.effects
    effects.activate()
    ours.engine.gate.close(effects.offset)
    ours.engine.gate.commit(effects.offset)
    ours.pipeline(requests)
    assert effects.read(0, 1000).endswith(request([b"PUBLISH", b"news", b"m"]))
    assert ours.engine.gate.settled
