"""MIGRATE from a whole node, while other things happen to the node and its keys."""

import random
import socketserver
import threading

import pytest
import trio
import trio.testing

from client.call import connect
from client.resp import ReplyParser
from client.topology import Address
from foundation.slots import slot_of
from node.engine.requests.request_limits import ARGUMENTS_ALWAYS_ACCEPTED
from node.network.background_jobs import BackgroundJobs, _SocketLine
from tests.node.cluster.parts import members
from tests.support.in_process import call, code_of, pipeline, start_node
from tests.support.waiting import until

pytestmark = pytest.mark.slow


class Target(socketserver.ThreadingTCPServer):
    """Accepts every command, and delays those named in `held`. It has threads, since a resend blocks trio."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)
        self.received, self.held = [], {}

    def finish_request(self, request, _address):
        parser = ReplyParser()
        while data := request.recv(1 << 16):
            for words in parser.feed(data):
                name = words[0].removesuffix(b"-ASKING")
                self.received.append([name, *words[1:]])
                if name in self.held:
                    self.held[name].wait(30)
                request.sendall(b"+OK\r\n")

    def restored(self, key):
        return [words[3:] for words in self.received if words[:2] == [b"RESTORE", key]]

    async def migrate(self, source, keys, **meanwhile):
        """MIGRATE's reply. `meanwhile`: by command name, what happens before the target answers it."""
        self.held, replies = {name.encode(): threading.Event() for name in meanwhile}, []

        async def ask():
            async with connect(source, 30_000) as client:
                replies.append(
                    await client.request("MIGRATE", *self.server_address, "", 0, 30_000, "KEYS", *keys)
                )

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            for (name, event), action in zip(self.held.items(), meanwhile.values(), strict=True):
                await until(lambda name=name: any(words[0] == name for words in self.received))
                await action()
                event.set()
        return replies[0]


@pytest.fixture
def target(monkeypatch):
    monkeypatch.setattr("node.commands.migrate._WAIT_MS", 30_000)
    with Target() as made:
        threading.Thread(target=made.serve_forever, args=(0.01,)).start()
        yield made
        made.shutdown()


@pytest.mark.parametrize(
    ("create", "change"),
    [
        ("SET k 1", "INCR k"),
        ("SET k 1", "TAG k red"),
        ("XADD k 1-1 a b", "XGROUP CREATE k readers 0"),
    ],
)
async def test_a_key_that_changes_is_sent_again_although_replies_wait_for_the_aof(
    nursery, tmp_path, target, create, change
):
    _, source = await start_node(nursery, tmp_path, "appendonly=yes", "appendfsync=always")
    await pipeline(source, "SET calm 1", create)
    assert await target.migrate(source, ["calm", "k"], RESTORE=lambda: call(source, change)) == b"OK"
    first, second = target.restored(b"k")
    assert first != [word for word in second if word != b"REPLACE"]
    assert (len(target.restored(b"calm")), await call(source, "DBSIZE")) == (1, 0)


async def test_a_key_that_has_moved_is_redirected_while_another_is_in_transit(tmp_path, target):
    async with members(tmp_path) as cluster:
        ours, other = await cluster.add(), await cluster.add()
        source, seen = Address("127.0.0.1", ours.port), []
        await cluster.acquainted()
        await other.call("CLUSTER", "ADDSLOTS", "0")
        await call(source, "CLUSTER ADDSLOTSRANGE 1 16383")
        await until(lambda: ours.cluster.health.ok and ours.cluster.topology.shard_led_by(other.id))
        mark = f"CLUSTER SETSLOT {slot_of(b'k')} MIGRATING {other.id}"
        assert await pipeline(source, "MSET k 41 {k}gone 1", mark) == [b"OK", b"OK"]

        async def use():
            seen.extend(map(code_of, await pipeline(source, "INCR k", "GET {k}gone")))

        await target.migrate(source, ["k", "{k}gone"], RESTORE=lambda: call(source, "DEL {k}gone"), DEL=use)
        assert seen == ["ASK", None]


@pytest.mark.parametrize(
    ("create", "change", "waits"),
    [
        ("SET k 1", "DEL k", True),
        ("SET k 1", "EXPIRE k 5000", True),
        ("SET k 1 EX 9000", "EXPIRE k 5000", True),
        ("SET k 1 EX 5000", "EXPIRE k 9000", False),
        ("SET k 1 EX 5000", "PERSIST k", False),
    ],
)
async def test_a_backup_waits_while_the_copy_of_a_key_outlives_it(
    nursery, tmp_path, target, create, change, waits
):
    _, source = await start_node(nursery, tmp_path)
    await call(source, create)
    replies = []

    async def back_up():
        replies.extend(await pipeline(source, change, "BACKUP PREPARE", "BACKUP HOLD 1"))

    assert await target.migrate(source, ["k"], RESTORE=back_up) == b"OK"
    assert code_of(replies[-1]) == ("TRYAGAIN" if waits else b"OK")


async def test_keys_leave_after_a_pause_and_a_refused_deletion_is_an_error(nursery, tmp_path, target):
    _, source = await start_node(nursery, tmp_path)
    await call(source, "MSET a 1 b 1")
    assert (
        await target.migrate(source, ["a"], RESTORE=lambda: call(source, "CLIENT PAUSE 200 WRITE")) == b"OK"
    )
    assert await call(source, "KEYS *") == [b"b"]
    target.received.clear()
    reply = await target.migrate(
        source, ["b"], RESTORE=lambda: call(source, "CONFIG SET min-replicas-to-write 1")
    )
    assert "refused DEL: NOREPLICAS" in reply.text


async def test_it_needs_no_permission_to_dump_or_delete(nursery, tmp_path, target):
    _, source = await start_node(nursery, tmp_path)
    await pipeline(source, "SET k 1", "ACL SETUSER default -dump -del")
    assert (await target.migrate(source, ["k"]), await call(source, "DBSIZE")) == (b"OK", 0)


async def test_the_empty_name_is_a_key(nursery, tmp_path, target):
    _, source = await start_node(nursery, tmp_path)
    async with connect(source) as client:
        await client.request("SET", "", 1)
        assert await client.request("MIGRATE", *target.server_address, "", 0, 30_000) == b"OK"


async def test_a_key_that_is_sent_to_its_own_node_stays(nursery, tmp_path):
    _, source = await start_node(nursery, tmp_path)
    replies = await pipeline(source, "SET k 1", f"MIGRATE 127.0.0.1 {source.port} k 0 9000 REPLACE", "GET k")
    assert list(map(code_of, replies)) == [b"OK", "IOERR", b"1"]


async def test_it_takes_more_keys_than_one_watch(nursery, tmp_path, target):
    _, source = await start_node(nursery, tmp_path)
    await call(source, "SET k 1")
    assert await target.migrate(source, ["k"] * (ARGUMENTS_ALWAYS_ACCEPTED + 1)) == b"OK"


async def test_other_tasks_run_between_the_resends_of_changed_keys(nursery, tmp_path, target):
    node, source = await start_node(nursery, tmp_path)
    await call(source, "MSET a 1 b 1 c 1")
    sizes = set()

    async def count_keys():
        while 0 not in sizes:
            sizes.add(node.engine.keyspace.size(0))
            await trio.lowlevel.checkpoint()

    nursery.start_soon(count_keys)
    assert await target.migrate(source, "abc", RESTORE=lambda: call(source, "MSET a 2 b 2 c 2")) == b"OK"
    assert sizes >= {1, 2, 3}


async def test_many_keys_are_dumped_a_batch_at_a_time(nursery, tmp_path, target, monkeypatch):
    monkeypatch.setattr("node.commands.migrate._BATCH_KEYS", 2)
    _, source = await start_node(nursery, tmp_path)
    await call(source, "MSET a old b old c old d old e old")
    reply = await target.migrate(source, "abcde", RESTORE=lambda: pipeline(source, "DEL c", "SET e new"))
    assert (reply, await call(source, "DBSIZE")) == (b"OK", 0)
    assert [words[1] for words in target.received if words[0] == b"RESTORE"] == [b"a", b"b", b"d", b"e"]
    assert b"new" in target.restored(b"e")[0][0]


async def test_a_key_that_a_full_sync_drops_here_stays_at_the_target(nursery, tmp_path, target):
    node, source = await start_node(nursery, tmp_path)
    _, primary = await start_node(nursery, tmp_path)
    await call(source, "SET k 1")

    async def become_replica():
        await call(source, f"REPLICAOF {primary.host} {primary.port}")
        await until(lambda: node.replication.link_up and not node.engine.keyspace.size(0))

    assert await target.migrate(source, ["k"], RESTORE=become_replica) == b"OK"
    assert [words[0] for words in target.received] == [b"SELECT", b"RESTORE"]


@pytest.mark.parametrize(("idle_ms", "expected"), [(1_500, b"+OK\r\n" * 3), (500, b"")])
async def test_the_timeout_limits_idle_time(nursery, autojump_clock, idle_ms, expected):
    ours, theirs = trio.testing.lockstep_stream_pair()

    async def serve_slowly():
        for _ in range(3):
            await theirs.receive_some(1 << 20)
            await trio.sleep(0.7)
        for _ in range(3):
            await theirs.send_all(b"+OK\r\n")
            await trio.sleep(1)

    nursery.start_soon(serve_slowly)
    assert await BackgroundJobs().ask_until_idle(_SocketLine(ours), bytes(3 << 20), 3, idle_ms) == expected


async def test_a_value_of_several_pieces_arrives_whole(nursery, tmp_path):
    (ours, source), (theirs, there) = [await start_node(nursery, tmp_path) for _ in range(2)]
    ours.engine.keyspace.set(0, b"k", value := random.Random(1).randbytes(3 << 20))
    assert await call(source, f"MIGRATE 127.0.0.1 {there.port} k 0 30000") == b"OK"
    assert theirs.engine.keyspace.get(0, b"k") == value
