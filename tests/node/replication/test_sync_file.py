"""A full sync through a file. The old data stays until the file is whole, and then it is loaded."""

import errno
import itertools
import os
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from node.engine.data.digest import digest
from node.replication.copy_states import CopyState
from node.replication.link import LinkState
from node.replication.sync_file import BUFFER_BYTES, PIECE_BYTES, SyncFile
from tests.node.replication.parts import caught_up, clients, running
from tests.support.in_process import call, start_node
from tests.support.waiting import until


class Gate:
    """Makes a step of the file wait, like a slow disk. The first calls, as many as `passes`, do not."""

    def __init__(self, monkeypatch, step: str, passes: int = 0) -> None:
        self.reached, self.opened = trio.Event(), trio.Event()
        original, calls = getattr(SyncFile, step), itertools.count()

        async def wait(file):
            if next(calls) >= passes:
                self.reached.set()
                await self.opened.wait()
            return await original(file)

        monkeypatch.setattr(SyncFile, step, wait)


def open_files(directory: Path) -> list[Path]:
    """The descriptors of this process that lead to a file of a full sync."""
    descriptors = [each for each in Path("/proc/self/fd").iterdir() if each.is_symlink()]
    return [each for each in descriptors if each.resolve().is_relative_to(directory) and is_sync(each)]


def is_sync(descriptor: Path) -> bool:
    return descriptor.resolve().name.startswith("sync-in-")


@pytest.fixture
async def nodes(tmp_path):
    """A replica with the key `old` of its former primary, and a primary whose data fills several buffers."""
    async with running(3, f"dir={tmp_path}") as (former, primary, replica):
        former.engine.keyspace.set(0, b"old", b"data")
        for number in range(80):
            primary.engine.keyspace.set(0, b"new:%d" % number, os.urandom(BUFFER_BYTES // 20))
        await replica.replicate(former)
        replica.replication.link.settings = replace(
            replica.replication.settings, unreadable_rest_first_ms=1, unreadable_rest_max_ms=1
        )
        yield former, primary, replica
        await until(lambda: not open_files(tmp_path), "the file's end")
    assert not list(tmp_path.iterdir())


def follow(replica, primary) -> None:
    replica.replication.replicate("127.0.0.1", primary.port)


@pytest.mark.parametrize("event", ["dies", "lead", "follow"])
async def test_the_old_data_stays_while_the_file_is_received(nodes, monkeypatch, tmp_path, event):
    former, primary, replica = nodes
    gate, replication = Gate(monkeypatch, "write_some"), replica.replication
    for number in range(16):  # more than the kernel's buffers take, so that the snapshot cannot arrive
        primary.engine.keyspace.set(0, b"large:%d" % number, os.urandom(BUFFER_BYTES))
    follow(replica, primary)
    await gate.reached.wait()
    await until(lambda: replication.replicator.loaded_bytes >= BUFFER_BYTES)
    async with clients(replica) as (client,):
        assert str(await client(b"GET", b"old")).startswith("LOADING")
    assert replication.replicator.loaded_bytes <= BUFFER_BYTES + PIECE_BYTES, "the queue has no limit"
    assert open_files(tmp_path)
    assert not list(tmp_path.iterdir()), "a killed process would leave it behind"
    assert replication.copy.is_current
    assert not replication.replicator.fills_memory

    if event == "dies":
        primary.kill()
    elif event == "lead":
        replication.become_primary()
    else:
        await replica.replicate(former)
    gate.opened.set()

    await until(lambda: not open_files(tmp_path))
    assert replica.digest == former.digest
    assert replication.copy.is_whole
    assert former.replication.feeder.full_sync_count == 1


@pytest.mark.parametrize("event", ["dies", "lead", "follow", "reconnect"])
async def test_the_file_is_loaded_to_its_end(nodes, monkeypatch, event):
    former, primary, replica = nodes
    gate, replication = Gate(monkeypatch, "read_some"), replica.replication
    follow(replica, primary)
    await gate.reached.wait()
    assert replica.engine.keyspace.size(0) == 0
    assert replication.copy.stored[1] == primary.replication.offset

    if event in ("dies", "lead"):
        primary.kill()
    if event == "lead":
        replication.become_primary()
    elif event == "follow":
        follow(replica, former)
    elif event == "reconnect":
        replication.stop_replicating()
        follow(replica, primary)
    assert replica.engine.loading
    gate.opened.set()

    await until(lambda: replication.copy.state is not CopyState.UNPACKING)
    if event in ("follow", "reconnect"):
        await until(lambda: replication.link_up)
    assert replica.digest == (former if event == "follow" else primary).digest
    assert replication.copy.is_current
    assert replication.copy.is_leading == (event == "lead")
    assert primary.replication.feeder.full_sync_count == 1


async def test_the_primary_hears_of_the_load_and_keeps_the_stream(nodes, monkeypatch):
    _, primary, replica = nodes
    writing, reading = Gate(monkeypatch, "write_some"), Gate(monkeypatch, "read_some", passes=1)
    follow(replica, primary)
    await writing.reached.wait()
    (attached,) = primary.replication.feeder.source.attached()
    session = primary.pump.sessions[attached.session_id]
    handshake_bytes = session.input_bytes

    writing.opened.set()
    await reading.reached.wait()
    await until(lambda: session.input_bytes > handshake_bytes, "a sign of life")
    async with clients(primary) as (client,):
        await client(b"SET", b"meanwhile", b"1")

    reading.opened.set()
    await until(lambda: replica.replication.link_up)
    await caught_up(primary, replica)
    assert primary.replication.feeder.full_sync_count == 1


@pytest.mark.parametrize("fault", ["create", "write", "sync", "read", "in memory", "hangs"])
async def test_a_disk_that_fails_does_not_keep_a_replica_from_syncing(nodes, monkeypatch, caplog, fault):
    _, primary, replica = nodes
    replication, gate = replica.replication, Gate(monkeypatch, "write_some")

    def fail(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    if fault == "in memory":
        replication.replicator.second_copy.fits_memory = False
        monkeypatch.setattr(replica.files, "is_in_memory", lambda _: True)
    elif fault != "hangs":
        monkeypatch.setattr(replica.files, fault, fail)

    follow(replica, primary)
    if fault == "hangs":
        await until(lambda: replication.replicator.loaded_bytes >= BUFFER_BYTES)
        replication.replicator.tick(replication.link.deadline_ms)
    gate.opened.set()

    await until(lambda: replication.link_up)
    assert replica.digest == primary.digest
    assert "the next attempt uses no file" in caplog.text
    assert primary.replication.feeder.full_sync_count == 2
    assert not replication.replicator.second_copy.file_failed


async def test_a_damaged_file_leaves_nothing_electable(nodes, monkeypatch):
    _, primary, replica = nodes
    gate, replication = Gate(monkeypatch, "read_some"), replica.replication
    monkeypatch.setattr(replica.files, "read", lambda *_: b"")
    follow(replica, primary)
    await gate.reached.wait()
    primary.kill()
    gate.opened.set()

    await until(lambda: replication.copy.state is CopyState.BROKEN)
    assert not replication.copy.has_data
    assert replication.link.position is None


async def test_the_stream_may_follow_a_snapshot_of_known_length_at_once(tmp_path):
    snapshot = b"REDIS0009\xfe\x00\x00\x01k\x01v\xff" + bytes(8)
    async with running(1, f"dir={tmp_path}", "repl-diskless-load=disabled") as (replica,):
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        replica.replication.replicate("127.0.0.1", listener.socket.getsockname()[1])
        async with listener, await listener.accept() as stream:
            await stream.receive_some()
            await stream.send_all(b"+PONG\r\n+OK\r\n+OK\r\n+OK\r\n-ERR unknown\r\n")
            await stream.receive_some()
            begin = b"+FULLRESYNC %s 100\r\n$%d\r\n" % (b"a" * 40, len(snapshot))
            await stream.send_all(begin + snapshot + b"*3\r\n$3\r\nSET\r\n$1\r\nl\r\n$1\r\nw\r\n")
            await until(lambda: replica.engine.keyspace.size(0) == 2)
            assert replica.replication.link.state is LinkState.ONLINE


async def test_the_file_is_encrypted_like_the_others(nursery, tmp_path, monkeypatch):
    (tmp_path / "key").write_text(os.urandom(32).hex())
    primary, address = await start_node(nursery, tmp_path, "rdbcompression=no")
    await call(address, "SET name confidential")
    gate = Gate(monkeypatch, "read_some")
    settings = (f"encryption-key-file={tmp_path / 'key'}", "repl-diskless-load=disabled")
    replica, _ = await start_node(nursery, tmp_path, *settings, f"replicaof=127.0.0.1 {address.port}")

    await gate.reached.wait()
    content = open_files(tmp_path)[0].read_bytes()
    assert len(content) > len(b"confidential")
    assert b"confidential" not in content
    assert b"REDIS" not in content

    gate.opened.set()
    await until(lambda: replica.replication.link_up)
    assert digest(replica.engine.keyspace) == digest(primary.engine.keyspace)
