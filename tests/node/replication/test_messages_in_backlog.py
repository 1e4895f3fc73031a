"""A replica that resumes the stream gives its subscribers the messages of the time in which it was away."""

from contextlib import ExitStack

import pytest
import redis

from client.ports import free_port
from tests.support.oracle import NodeServer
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
        offset = node.info()["master_repl_offset"]
        node.publish("news", "hello")
        assert node.info()["master_repl_offset"] == offset > 0
