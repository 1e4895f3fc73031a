"""What the clients of a drop-in learn of its dump. A job copies the file when these replies say so."""

import errno
from contextlib import ExitStack
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.call import call_ok
from client.errors import Failed, NotYet
from client.topology import parse_fields
from node.backups.dump_label import LABEL_FIELD
from node.config.config import Config
from node.config.siblings import LAUNCHER_LOCK
from node.engine.requests.reply import POLL_NAME, CommandError
from node.persistence.manager import FLUSHALL_MS, IN_PROGRESS
from router.dump import sync
from router.dump.commands import DumpCommands
from router.dump.history import DataHistory, write_history
from router.dump.locks import DumpLocks, Lock
from router.dump.record import RECORD_FILE, DumpRecord
from tests.node.follow.clusters import LIBRARY
from tests.router.dump.running import RunningDropIn, day_in
from tests.support.dump_files import NAME, rdb
from tests.support.in_process import call, code_of, pipeline
from tests.support.views import topology_of
from tests.support.waiting import until


@pytest.fixture
async def drop_in(nursery, tmp_path, monkeypatch):
    """Its router begins no save by itself, which would race with those of the test."""
    monkeypatch.setattr("router.dump.saver.next_beat_ms", lambda now_ms, _: now_ms + 3_600_000)
    made = await RunningDropIn(tmp_path).start(nursery)
    made.address = await made.start_router(nursery)
    return made


async def info(drop_in, section="persistence"):
    """As our tools see it."""
    _, reply = await pipeline(drop_in.address, f"CLIENT SETNAME {POLL_NAME.decode()}", f"INFO {section}")
    return parse_fields(reply)


async def progress(drop_in):
    fields = await info(drop_in)
    names = ("rdb_bgsave_in_progress", "rdb_current_bgsave_time_sec", "rdb_saves", "rdb_last_bgsave_status")
    return [fields[each] for each in names]


async def test_save_and_flushall_answer_when_the_dump_has_their_data(drop_in, monkeypatch):
    monkeypatch.setattr("router.dump.commands.FLUSHALL_MS", 30_000)
    assert await call(drop_in.address, "SAVE") == b"OK"
    assert (day_in(drop_in.dump), await progress(drop_in)) == ("monday", ["0", "-1", "1", "ok"])
    drop_in.change_record(saved_s=5000)
    assert await call(drop_in.address, "LASTSAVE") == 5000
    assert await pipeline(drop_in.address, "CONFIG GET dir", "DBSIZE") == [[b"dir", bytes(drop_in.home)], 2]

    assert await call(drop_in.address, "FLUSHALL") == b"OK"
    assert (drop_in.dump.exists(), day_in(drop_in.dump)) == (True, "")


async def test_bgsave_answers_when_its_moment_is_taken_and_is_in_progress_until_the_dump_is_there(drop_in):
    locks = DumpLocks(drop_in.directory)

    async def begin(last_step):
        """Keeps the save from finishing."""
        async with trio.open_nursery() as nursery:
            with ExitStack() as other_router:
                assert locks.try_take(Lock.WRITING, other_router)
                nursery.start_soon(call_ok, drop_in.address, "BGSAVE", "SCHEDULE")
                await until(lambda: locks.is_held(Lock.REQUESTED))
                assert locks.try_take(Lock.FINISHING, last_step)

    assert "syntax" in (await call(drop_in.address, "BGSAVE NOW")).text
    with ExitStack() as last_step:
        await begin(last_step)
        await until(lambda: drop_in.save_counts() == [1])
        assert await call(drop_in.address, "BGSAVE CANCEL") == b"Background saving cancelled"
    assert "not in progress" in (await call(drop_in.address, "BGSAVE CANCEL")).text

    with ExitStack() as last_step:
        await begin(last_step)
        await drop_in.write("tuesday")
        in_progress, running_s, *_ = await progress(drop_in)
        assert (in_progress, int(running_s) >= 0) == ("1", True)
    await until(lambda: drop_in.record.saves)
    assert day_in(drop_in.dump) == "monday"


async def test_a_save_that_has_not_happened_is_an_error(drop_in):
    with ExitStack() as other_router:
        assert DumpLocks(drop_in.directory).try_take(Lock.REQUESTED, other_router)
        assert (await call(drop_in.address, "SAVE")).text == IN_PROGRESS

    drop_in.file_of(0, ".new").mkdir()
    assert "cannot write its own snapshot" in (await call(drop_in.address, "SAVE")).text
    drop_in.file_of(0, ".new").rmdir()
    await call_ok(drop_in.addresses[0], "SAVE")
    assert (await info(drop_in))["rdb_last_bgsave_status"] == "err"
    assert "cannot write" in (await info(drop_in, "cluster"))["grapevine_dump_failure"]

    drop_in.change_record(failures=0, trouble="")
    assert "grapevine_dump_failure" not in await info(drop_in, "cluster")
    (drop_in.directory / RECORD_FILE).write_text("nonsense")
    assert RECORD_FILE in (await call(drop_in.address, "SAVE")).text
    assert (await info(drop_in))["rdb_last_bgsave_status"] == "err"
    assert RECORD_FILE in (await info(drop_in, "cluster"))["grapevine_dump_failure"]


async def test_info_names_the_files_that_a_job_must_not_take_for_the_dump(drop_in):
    assert not {"grapevine_kept_copies", "grapevine_abandoned_dump"} & set(await info(drop_in, "cluster"))
    drop_in.put(kept := drop_in.home / f"{NAME}.copied-in", rdb("backup"))
    drop_in.put(drop_in.dump, rdb("redis"))
    drop_in.change_record(keeps_path=False)
    fields = await info(drop_in, "cluster")
    assert fields["grapevine_kept_copies"].startswith(str(kept))
    assert fields["grapevine_abandoned_dump"] == str(drop_in.dump) != fields["grapevine_dump_path"]

    (drop_in.directory / RECORD_FILE).unlink()
    assert await call(drop_in.address, "SAVE") == b"OK"
    assert (drop_in.saved_days(), day_in(drop_in.dump)) == (["monday"], "redis")
    assert await progress(drop_in) == ["0", "-1", "1", "ok"]
    assert "grapevine_dump_path" not in await info(drop_in, "cluster")


async def test_a_restricted_member_lets_the_client_make_the_nodes_save(drop_in, monkeypatch):
    monkeypatch.setattr(drop_in.router.users, "member_may_run", lambda _: False)
    assert await call(drop_in.address, "SAVE") == b"OK"
    assert day_in(drop_in.dump) == "monday"

    with ExitStack() as other_router:  # the router would refuse a save of its own now
        await DumpLocks(drop_in.directory).take(Lock.REQUESTED, other_router)
        assert await call(drop_in.address, "BGSAVE") == b"Background saving started"
        await until(lambda: drop_in.save_counts() == [2])

    await drop_in.write("tuesday")
    drop_in.file_of(0, ".new").mkdir()
    assert code_of(await call(drop_in.address, "SAVE")) == "ERR"
    assert day_in(drop_in.dump) == "monday"


@pytest.mark.parametrize(
    ("is_saving", "may_ask_nodes", "shown"), [(True, False, 1), (False, True, 0), (False, False, None)]
)
def test_only_the_nodes_know_of_a_save_that_begins_without_the_router(is_saving, may_ask_nodes, shown):
    saver = Mock(may_ask_nodes=may_ask_nodes, is_saving=lambda: is_saving, record=lambda: DumpRecord(NAME))
    assert DumpCommands(saver, Mock()).persistence_fields().get("rdb_bgsave_in_progress") == shown


@pytest.mark.parametrize(("first", "reply"), [(b"-ERR\r\n", b"of the nodes"), (b":1\r\n", b":5000\r\n")])
async def test_in_a_transaction_only_an_error_of_the_nodes_stands(first, reply):
    saver = Mock(record=lambda: DumpRecord(NAME, saved_s=5000))
    commands = DumpCommands(saver, AsyncMock(return_value=b"of the nodes"))
    assert await commands.reply(SimpleNamespace(name="lastsave"), SimpleNamespace(reply=first)) == reply


async def test_flushall_does_not_wait_long_for_a_large_dump(autojump_clock):
    commands = DumpCommands(Mock(catch_up=trio.sleep_forever), AsyncMock(return_value=b"+OK\r\n"))
    assert await commands.reply(SimpleNamespace(name="flushall")) == b"+OK\r\n"
    assert autojump_clock.current_time() == FLUSHALL_MS / 1000


@pytest.mark.parametrize(("has_launcher", "hides_cluster"), [(True, "no"), (False, "yes")])
def test_other_routers_have_no_dump(tmp_path, has_launcher, hides_cluster):
    if has_launcher:
        (tmp_path / LAUNCHER_LOCK).touch()
    config = Config.load(None, [f"dir={tmp_path}/router", f"router-hide-cluster={hides_cluster}"])
    assert DumpCommands.of(Mock(config=config), Mock(), Mock()) is None


# ---- redis-cli --rdb


async def exchange(drop_in, *commands):
    """All that the router sends until it closes the connection."""
    async with await trio.open_tcp_stream(*drop_in.address) as stream:
        await stream.send_all("".join(f"{each}\r\n" for each in commands).encode())
        return b"".join([bytes(piece) async for piece in stream])


async def fetch(drop_in, *commands):
    """Returns the file, and whether its end mark has come."""
    received = await exchange(drop_in, *commands, "SYNC")
    mark, _, content = received.partition(b"$EOF:")[2].partition(b"\r\n")
    return content.removesuffix(mark), len(mark) == 40 and content.endswith(mark)


async def test_sync_sends_a_whole_file_with_the_keys_or_only_the_functions(drop_in):
    await call_ok(drop_in.addresses[0], "FUNCTION", "LOAD", LIBRARY)
    write_history(drop_in.directory, DataHistory(replaces=("digest-of-redis",)))
    for options, has_keys in (("capa eof", True), ("rdb-filter-only FUNCTIONS", False)):
        content, is_marked = await fetch(drop_in, f"REPLCONF {options} RDB-ONLY 1")
        assert (content[:5], is_marked, b"lib" in content, LABEL_FIELD in content) == (b"REDIS", *[True] * 3)
        assert (content.count(b"<monday>"), b"digest-of-redis" in content) == (2 * has_keys, has_keys)


async def test_a_file_that_breaks_off_gets_no_end_mark(drop_in, monkeypatch):
    async def merge(_shards, write, **_):
        await write(b"REDIS")
        raise OSError(errno.EIO, "broken")

    with monkeypatch.context() as patch:
        patch.setattr(sync, "merge", merge)
        assert not (await fetch(drop_in, "REPLCONF rdb-only 1"))[1]
    monkeypatch.setattr(sync, "_drain", AsyncMock(side_effect=Failed("the client has stopped reading")))
    assert not (await fetch(drop_in, "REPLCONF rdb-only 1"))[1]


async def test_a_client_that_stops_reading_is_given_up(autojump_clock, monkeypatch):
    monkeypatch.setattr(sync, "process_of", lambda _: Mock(config=Config.load(None, ["repl-timeout=7"])))
    with pytest.raises(Failed, match="stopped reading"):
        await sync._drain(client := SimpleNamespace())
    assert (autojump_clock.current_time(), client.on_drained) == (7, None)


async def test_no_file_begins_while_a_slot_is_divided_and_the_client_is_kept_waiting(drop_in, monkeypatch):
    """This user may not send REPLCONF, and no launcher has started the router."""
    monkeypatch.setattr(sync, "check_undivided", Mock(side_effect=[NotYet("a slot is moving"), None]))
    monkeypatch.setattr("node.backups.attempts.RETRY_INTERVAL_S", 0)
    (drop_in.directory / LAUNCHER_LOCK).unlink()
    await call_ok(drop_in.address, "ACL", "SETUSER", "job", "on", ">pw", "+sync")
    assert (await exchange(drop_in, "AUTH job pw", "SYNC")).startswith(b"+OK\r\n\n$EOF:")


async def test_a_client_needs_no_replconf_where_that_is_renamed_away(monkeypatch):
    monkeypatch.setattr(sync, "process_of", Mock())
    monkeypatch.setattr(sync, "with_snapshots", AsyncMock(side_effect=Failed("it has asked the nodes")))
    with pytest.raises(CommandError, match="it has asked the nodes"):
        await sync.reply((Mock(notes=None, engine=Mock(registry={})), None, "sync", [b"SYNC"]))


def test_a_shard_without_a_primary_has_no_address():
    topology = topology_of({"s": "a", "t": "b"}, [(0, 99, "t"), (100, 16383, "s")])
    router = Mock(cluster=Mock(topology=topology))
    assert [each.host for each in sync.primary_addresses(router)] == ["b", "a"]
    router.cluster.topology = Mock(wraps=topology, shards=topology.shards, primary_of=lambda _: None)
    assert sync.primary_addresses(router) == []


async def test_a_replica_is_refused_because_no_stream_would_follow(drop_in):
    for commands, text in (
        (["SYNC"], "no replication stream"),
        (["REPLCONF rdb-only 1", "REPLCONF rdb-only 0", "SYNC"], "no replication stream"),
        (["REPLCONF listening-port 1"], "no replication stream"),
        (["REPLCONF capa eof other functions"], "no replication stream"),
        (["REPLCONF rdb-only"], "syntax"),
        (["REPLCONF rdb-only 2"], "range"),
        (["REPLCONF rdb-filter-only keys"], "Unsupported"),
    ):
        *accepted, refused = await pipeline(drop_in.address, *commands)
        assert (accepted, text in refused.text) == ([b"OK"] * len(accepted), True), commands
