"""SHUTDOWN ABORT leaves the node as it was before the shutdown."""

import trio

from client.resp import ErrorReply
from node.engine.memory.checkpoints import is_halted
from tests.node.follow.clusters import start_ours
from tests.support import waiting
from tests.support.in_process import call, start_node


async def test_all_clients_are_answered_and_the_next_shutdown_is_whole(nursery, tmp_path, monkeypatch):
    node, address = await start_node(nursery, tmp_path, "shutdown-timeout=600")
    steps, replies = [], []
    monkeypatch.setattr(type(node.replication.feeder.source), "behind", lambda *_: [Replica()])

    async def before_end() -> None:
        steps.append("protect the last copy")

    async def shut_down() -> None:
        replies.append(await call(address, "SHUTDOWN"))

    async def until(condition) -> None:
        with trio.fail_after(30):
            while not condition():
                await trio.lowlevel.checkpoint()

    node.before_end, sessions = before_end, node.pump.sessions
    for count in (1, 2):
        async with trio.open_nursery() as clients:
            clients.start_soon(shut_down)
            clients.start_soon(shut_down)
            await until(lambda: node.stops_in_ms and sum(each.blocked for each in sessions.values()) == 2)
            assert await call(address, "SHUTDOWN ABORT") == b"OK"
        assert (len(steps), [type(each) for each in replies]) == (count, [ErrorReply] * 2 * count)
        assert await call(address, "SET k 1") == b"OK"


async def test_a_signal_after_a_failed_shutdown_waits_for_replicas_again(nursery, tmp_path, monkeypatch):
    node, address = await start_node(nursery, tmp_path, "shutdown-timeout=600", "save=3600 1")
    node.persistence.path.mkdir()
    node.stop_at_signal("SIGTERM", False)
    await waiting.until(lambda: dict(node.persistence.info_fields())["grapevine_shutdown"] == "refused")
    monkeypatch.setattr(type(node.replication.feeder.source), "behind", lambda *_: [Replica()])
    node.stop_at_signal("SIGTERM", True)
    await waiting.until(lambda: node.stops_in_ms)
    assert await call(address, "SHUTDOWN ABORT") == b"OK"


async def waiting_for_a_replica(nursery, directory, monkeypatch):
    """A node whose shutdown has paused writes, and its address."""
    node, address = await start_node(nursery, directory, "shutdown-timeout=600", "enable-debug-command=yes")
    monkeypatch.setattr(type(node.replication.feeder.source), "behind", lambda *_: [Replica()])
    node.stop_at_signal("SIGTERM", False)
    await waiting.until(lambda: node.engine.paused)
    return node, address


async def test_the_end_of_a_reload_lets_no_write_into_a_shutdown(nursery, tmp_path, monkeypatch):
    node, address = await waiting_for_a_replica(nursery, tmp_path, monkeypatch)
    assert await call(address, "DEBUG RELOAD") == b"OK"
    assert node.engine.paused

    assert await call(address, "SHUTDOWN ABORT") == b"OK"
    assert not node.engine.paused


async def test_an_abort_lets_no_write_into_a_reload(nursery, tmp_path, monkeypatch):
    node, address = await waiting_for_a_replica(nursery, tmp_path, monkeypatch)
    load = node.persistence.stored._load
    has_saved = trio.Event()
    may_load = trio.Event()

    async def load_later(**options):
        has_saved.set()
        await may_load.wait()
        return await load(**options)

    monkeypatch.setattr(node.persistence.stored, "_load", load_later)
    async with trio.open_nursery() as clients:
        clients.start_soon(call, address, "DEBUG RELOAD")
        await waiting.until(has_saved.is_set)
        assert node.abort_stop()
        assert node.engine.paused, "the load would drop a write that the snapshot lacks"
        may_load.set()
    assert not node.engine.paused


async def test_an_abort_during_a_long_script_ends_the_pause_after_it(nursery, tmp_path, monkeypatch):
    node, address = await waiting_for_a_replica(nursery, tmp_path, monkeypatch)
    assert await call(address, "CONFIG SET busy-reply-threshold 1") == b"OK"
    replies = {}

    async def send(name, command) -> None:
        replies[name] = await call(address, command)

    async with trio.open_nursery() as clients:
        clients.start_soon(send, "script", "EVAL_RO while(true)do--[[]]end 0")
        await waiting.until(is_halted)
        clients.start_soon(send, "abort", "SHUTDOWN ABORT")
        await waiting.until(
            lambda: "abort" in replies or any(each.blocked for each in node.pump.sessions.values())
        )
        assert await call(address, "SCRIPT KILL") == b"OK"

    assert replies["abort"] == b"OK"
    assert await call(address, "SET k 1") == b"OK"


async def test_a_replica_that_has_asked_to_leave_its_quorum_follows_again(nursery, tmp_path, monkeypatch):
    cluster = await start_ours(nursery, tmp_path, 1, "write-durability=quorum", replica=True)
    replica = cluster.nodes[1]
    await waiting.until(lambda: replica.cluster.election.shard.quorum)
    replicator, has_aborted = replica.replication.replicator, trio.Event()
    ask_to_leave = replicator.ask_to_leave

    async def abort() -> None:
        assert replica.abort_stop()
        has_aborted.set()

    def ask_and_abort() -> None:
        ask_to_leave()
        nursery.start_soon(abort)  # before the primary can answer

    monkeypatch.setattr(replicator, "ask_to_leave", ask_and_abort)
    replica.stop_at_signal("SIGTERM", False)
    await has_aborted.wait()
    assert await call(cluster.addresses[1], "PING") == b"PONG"
    assert not replica.replication.ending

    async def has_written() -> bool:
        return await call(cluster.address, "SET k 1") == b"OK"

    await waiting.until(has_written)
    await waiting.until(replica.replication.copy.has_keys)


class Replica:
    """One that never catches up."""

    address, port, ack_offset = "127.0.0.1", 0, 0
