"""Whatever waits for a hanging disk, other clients are served: at the node, and through the proxy."""

from contextlib import ExitStack, closing

import pytest

from client.resp import encode_command
from router.proxy.tiering_connections import LANES_MAX
from router.time_limits import IDLE_MS
from tests.cluster.access import open_socket
from tests.cluster.local import running_cluster
from tests.support.tiering import is_cold, tiering
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]
FOR_EVER_MS = 3_600_000
SETTINGS = (
    "tiering-dir=tier", "tiering-max-bytes=64mb", "maxmemory=16mb", "router-mode=proxy", "appendonly=no",
    "router-timeout-ms=60000", "router-hot-key-ms=1000",
)  # fmt: skip
TEXT = "cold" * 100

# Requests whose last reply needs the disk, and a part of that reply.
WAITS = {
    "get": ([["GET", "{a}text"]], TEXT),
    "write": ([["APPEND", "{a}text", "!"]], ":401"),
    "pipeline": ([["SET", "{a}new", "1"], ["GETDEL", "{a}text"], ["EXISTS", "{a}text", "{a}new"]], ":1"),
    "split by slot": ([["MGET", "{b}missing", "{a}text"]], TEXT),
    "transaction": ([["MULTI"], ["GET", "{a}text"], ["EXEC"]], TEXT),
    "script": ([["EVAL", "return redis.call('GET', KEYS[1])", "1", "{a}text"]], TEXT),
    "blocking": ([["BLPOP", "{a}list", "0"]], "text"),
    "pattern of sort": ([["SORT", "{a}names", "BY", "nosort", "GET", "{a}te*"]], TEXT),
    "weights of sort": ([["SORT_RO", "{a}names", "BY", "{a}te*->n"]], "xt"),
    "new index": ([["FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"], ["FT.SEARCH", "i", "@n:[7 7]"]], TEXT),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("waits"), shards=1, replicas=0, settings=SETTINGS) as made:
        yield made


@pytest.fixture
def node(cluster):
    """A client of the node, whose disk hangs."""
    client = cluster.node(cluster.port, socket_timeout=30)
    for name in client.execute_command("FT._LIST"):
        client.execute_command("FT.DROPINDEX", name)
    client.flushall()
    client.set("{a}text", TEXT)
    client.rpush("{a}list", "text" * 100)
    client.hset("{a}hash", mapping={"n": 7, "text": TEXT})
    client.config_set("debug-tiering", "yes")
    client.config_set("debug-tiering", "no")
    assert is_cold(client, "{a}text")
    client.rpush("{a}names", "xt")
    client.config_set("debug-tiering-delay-ms", FOR_EVER_MS)
    client.config_resetstat()
    yield client
    client.config_set("debug-tiering-delay-ms", 0)


def read_until_end(link):
    """The replies before that of `ECHO end`."""
    replies = b""
    while not replies.endswith(b"$3\r\nend\r\n"):
        replies += (more := link.recv(65536))
        assert more, replies
    return replies


def send(link, commands):
    link.sendall(b"".join(encode_command(*words) for words in [*commands, ["ECHO", "end"]]))


@pytest.mark.parametrize("entry", ["port", "router_port"])
@pytest.mark.parametrize("wait", WAITS)
def test_a_client_that_waits_for_the_disk_delays_no_other(cluster, node, wait, entry):
    commands, expected = WAITS[wait]
    if (wait, entry) == ("split by slot", "port"):
        commands = [["MGET", "{a}missing", "{a}text"]]
    other = cluster.node(getattr(cluster, entry), socket_timeout=30, retry=None)
    with closing(open_socket(getattr(cluster, entry))) as link:
        send(link, commands)
        wait_until(lambda: tiering(node)["reads"] > 0, "the read has begun")
        for count in range(1, 20):
            assert other.incr("{a}other") == count
        assert other.pipeline().incr("{a}other").get("{a}other").execute() == [20, b"20"]
        assert tiering(node)["state"] == "ok"  # so none of this has waited for the read's timeout
        node.config_set("debug-tiering-delay-ms", 0)
        replies = read_until_end(link)
    assert expected.encode() in replies
    assert not [line for line in replies.split(b"\r\n") if line.startswith(b"-")]


def test_many_waiting_clients_of_the_proxy_keep_their_own_order(cluster, node):
    with ExitStack() as stack:
        links = [stack.enter_context(open_socket(cluster.router_port)) for _ in range(20)]
        for number, link in enumerate(links):
            key = f"{{a}}order{number}"
            send(link, [["RPUSH", key, "before"], ["GETRANGE", "{a}text", "0", "3"], ["RPUSH", key, "after"]])
        wait_until(lambda: tiering(node)["commands_waited_for_reads"] == len(links), "all wait at once")
        other = cluster.node(cluster.router_port, socket_timeout=30)
        assert other.lrange("{a}order19", 0, -1) == [b"before"]
        node.config_set("debug-tiering-delay-ms", 0)
        for link in links:
            assert read_until_end(link) == b":1\r\n$4\r\ncold\r\n:2\r\n$3\r\nend\r\n"


def test_the_proxy_goes_on_after_its_lanes_were_closed(cluster, node):
    with ExitStack() as stack:
        links = [stack.enter_context(open_socket(cluster.router_port)) for _ in range(4)]
        for link in links:
            send(link, [["GETRANGE", "{a}text", "0", "3"]])
        wait_until(lambda: tiering(node)["commands_waited_for_reads"] == len(links), "all wait at once")
        assert node.client_kill_filter(_type="normal", skipme=True) >= len(links)
        node.config_set("debug-tiering-delay-ms", 0)
        for link in links:
            assert read_until_end(link) == b"$4\r\ncold\r\n$3\r\nend\r\n"


def test_a_write_that_was_overtaken_leaves_no_old_reply_in_the_proxy(cluster, node):
    node.set("{a}hot", "old")
    reader = cluster.node(cluster.router_port, socket_timeout=30, protocol=2)

    def cached_replies():
        assert reader.get("{a}hot") == b"old"
        return reader.info("cluster", "local")["grapevine_hot_key_answers"]

    with closing(open_socket(cluster.router_port)) as link:
        send(link, [["GETRANGE", "{a}text", "0", "3"], ["SET", "{a}hot", "new"]])
        wait_until(lambda: tiering(node)["reads"] > 0, "the read has begun")
        before = cached_replies()
        wait_until(lambda: max(cached_replies() for _ in range(20)) > before, "the old value is cached")
        node.config_set("debug-tiering-delay-ms", 0)
        read_until_end(link)
        send(link, [["GET", "{a}hot"]])
        assert read_until_end(link).startswith(b"$3\r\nnew")


@pytest.mark.long
@pytest.mark.alone
def test_more_waiting_clients_than_lanes_take_turns(cluster, node):
    """All lanes must open, one after the other, in the 10 s after which the node gives its disk up."""
    with ExitStack() as stack:
        links = [stack.enter_context(open_socket(cluster.router_port)) for _ in range(LANES_MAX + 10)]
        for link in links:
            link.sendall(b"GETRANGE {a}text 0 3\r\n")
        wait_until(lambda: tiering(node)["commands_waited_for_reads"] == LANES_MAX, "all lanes are held")
        for link in links:
            send(link, [["STRLEN", "{a}text"]])
        node.config_set("debug-tiering-delay-ms", 0)
        for link in links:
            assert read_until_end(link) == b"$4\r\ncold\r\n:400\r\n$3\r\nend\r\n"
    wait_until(lambda: len(node.client_list()) < 10, "unused lanes close", within_s=IDLE_MS / 1000 + 30)
