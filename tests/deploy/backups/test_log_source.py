"""Logs of changes as something to restore: up to a moment, and without a change to them."""

from __future__ import annotations

import errno
import socket
import tempfile
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import BinaryIO
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.errors import Failed, NotYet
from client.ports import free_port
from client.resp import encode_command
from deploy.backups import log_source
from deploy.backups.backup_files import BackupSource, files_with, find_source
from deploy.backups.decoding import read_aux
from deploy.backups.log_source import PartlyRestored, copy_log, open_source
from deploy.backups.verify import read_through
from deploy.container import PROCESS_BYTES
from node.backups.primaries import Primary
from node.backups.saved_layout import NAMES_FIELD, STORED_NAMES
from node.config.s3_url import S3Url
from node.engine.data.hidden_databases import ARRIVED, ARRIVING
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from node.persistence.file_keys import MAGIC
from node.persistence.loading import LoadError
from node.server import Node, build_parser, load_config
from tests.deploy.backups.parts import Progress, key_file, seal, snapshot

LINES = "file appendonly.aof.1.incr.aof seq 1 type i\nfile appendonly.aof.2.incr.aof seq 2 type i\n"


def stamped(moment_s: int, *names: bytes) -> bytes:
    """What a redis-server with aof-timestamp-enabled writes; each value looks like a later stamp."""
    return b"#TS:%d\r\n" % moment_s + b"".join(
        encode_command(b"SET", name, b"#TS:9999\r\n") for name in names
    )


@pytest.fixture
def log(tmp_path: Path) -> Path:
    directory = tmp_path / "appendonlydir"
    directory.mkdir()
    (directory / "appendonly.aof.manifest").write_text(LINES)
    first = encode_command(b"SELECT", b"0") + stamped(1000, b"a", b"b") + stamped(1010, b"c")
    (directory / "appendonly.aof.1.incr.aof").write_bytes(first)
    (directory / "appendonly.aof.2.incr.aof").write_bytes(stamped(1020, b"d") + stamped(1030, b"e"))
    return directory


@pytest.mark.parametrize(
    ("until_s", "names"),
    [(None, b"abcde"), (1000, b"ab"), (1009, b"ab"), (1010, b"abc"), (1029, b"abcd"), (5000, b"abcde")],
)
def test_a_log_copy_stops_at_the_requested_time(
    log: Path, tmp_path: Path, until_s: int | None, names: bytes
) -> None:
    before = {path: path.read_bytes() for path in log.iterdir()}
    assert copy_log(log, tmp_path / "copy", until_s, files_with("")) == "appendonly.aof"
    copied = b"".join(path.read_bytes() for path in sorted((tmp_path / "copy").glob("*.incr.aof")))
    assert [
        name for name in b"abcde" if encode_command(b"SET", bytes([name]), b"#TS:9999\r\n") in copied
    ] == [*names]
    assert {path: path.read_bytes() for path in log.iterdir()} == before


def test_a_moment_before_the_log_is_refused(log: Path, tmp_path: Path) -> None:
    with pytest.raises(Failed, match="it begins at 1970"):
        copy_log(log, tmp_path / "copy", 999, files_with(""))
    (log / "appendonly.aof.1.incr.aof").write_bytes(encode_command(b"SET", b"a", b"1"))
    (log / "appendonly.aof.2.incr.aof").write_bytes(b"")
    with pytest.raises(Failed, match="it has no timestamps"):
        copy_log(log, tmp_path / "other", 1000, files_with(""))


@pytest.mark.extended
def test_a_log_is_restored_as_a_snapshot_is(log: Path) -> None:
    with open_source([log], 1010, Progress()) as source:
        (part,) = source.parts
        decoder = Decoder(Keyspace(clock_ms=0), keep_expired=True)
        decoder.feed(part.path.read_bytes())
        assert decoder.done
        assert decoder.key_count == 3
    assert not part.path.exists()
    with (
        pytest.raises(Failed, match="no command begins there"),
        open_source([damaged(log)], None, Progress()),
    ):
        pass


@pytest.mark.extended
def test_other_users_of_the_machine_cannot_read_the_temporary_node(log: Path, monkeypatch) -> None:
    port, replies = free_port(), set()
    monkeypatch.setattr("deploy.backups.log_source.free_port", lambda: port)

    class Neighbour(Progress):
        def progress(self, text: str, part: float | None = None) -> None:
            if text.startswith("saving"):
                with socket.create_connection(("127.0.0.1", port)) as connection:
                    connection.sendall(b"GET a\r\n")
                    replies.add(connection.recv(7))

    with open_source([log], None, Neighbour()):
        assert replies == {b"-NOAUTH"}


def damaged(log: Path) -> Path:
    (log / "appendonly.aof.1.incr.aof").write_bytes(
        encode_command(b"SET", b"a", b"1") + b"dear diary\r\n" * 9
    )
    return log


@pytest.mark.usefixtures("descriptors_are_closed")
def test_a_stamp_may_span_two_pieces(log: Path, tmp_path: Path, monkeypatch) -> None:
    whole = (log / "appendonly.aof.1.incr.aof").read_bytes()
    for piece_bytes in (1, 7, 40, 64):
        monkeypatch.setattr(log_source, "READ_BYTES", piece_bytes)
        copy_log(log, copy := tmp_path / str(piece_bytes), 1009, files_with(""))
        assert (copy / "appendonly.aof.1.incr.aof").read_bytes() == whole[: whole.index(b"#TS:1010")]
        assert not (copy / "appendonly.aof.2.incr.aof").exists()


def test_a_moment_is_refused_for_a_snapshot(log: Path, saved: Path) -> None:
    for paths in ([saved], [S3Url("bucket")], [log, saved / "shard-1.rdb"]):
        with pytest.raises(Failed, match="--until needs a log"), open_source(paths, 1010, Progress()):
            pass


@pytest.mark.parametrize(
    ("name", "content", "text"),
    [("manifest", "nonsense", "appendonly.aof.manifest: "), ("2.incr.aof", None, "cannot copy")],
)
def test_a_log_that_lacks_a_part_is_refused(log: Path, name: str, content: str | None, text: str) -> None:
    (log / f"appendonly.aof.{name}").unlink()
    if content:
        (log / f"appendonly.aof.{name}").write_text(content)
    with pytest.raises(Failed, match=text), open_source([log], None, Progress()):
        pass


# ---- with the temporary node in the test's process, which starts it in a tenth of the time


class NodeTask:
    """Stands in for the process of `grapevine node`."""

    returncode = None

    def __init__(self, words: list[str], output: BinaryIO) -> None:
        self._output = Path(output.name)
        self._node = Node(load_config(build_parser().parse_args(words[words.index("node") + 1 :])))
        self._running, self._ended = trio.CancelScope(), trio.Event()
        self.terminate, self.wait = self._running.cancel, self._ended.wait
        trio.lowlevel.spawn_system_task(self._run)

    async def _run(self) -> None:
        try:
            with self._running:
                await self._node.run()
        except* LoadError as errors:
            self._output.write_text(str(errors.exceptions[0]))
        self._node.pump.close_all()
        self.returncode = 0
        self._ended.set()


@pytest.fixture
def scratch(tmp_path: Path, monkeypatch) -> Iterator[Path]:
    """The directory for temporary files."""
    tasks = []

    async def open_process(words: list[str], stderr: BinaryIO, **_: object) -> NodeTask:
        tasks.append(NodeTask(words, stderr))
        return tasks[-1]

    monkeypatch.setattr(trio.lowlevel, "open_process", open_process)
    monkeypatch.setattr(log_source, "POLL_INTERVAL_S", 0.005)
    monkeypatch.setattr(log_source, "find_container", lambda: None)
    monkeypatch.setattr(tempfile, "tempdir", str(folder := tmp_path / "scratch"))
    folder.mkdir()
    yield folder
    assert all(each.returncode == 0 for each in tasks)


def key_counts(source: BackupSource) -> list[int]:
    return [read_through(each, lambda _: None).other_count for each in source.parts]


def test_a_log_counts_with_its_base_and_beside_other_files(log: Path, saved: Path, scratch: Path) -> None:
    (log / "base.rdb").write_bytes(snapshot([b"old"]))
    (log / "appendonly.aof.manifest").write_text(f"file base.rdb seq 1 type b\n{LINES}")
    (other := saved / "other.rdb").write_bytes(snapshot([b"other"]))
    with open_source([log, other], None, Progress()) as source:
        assert key_counts(source) == [1, 6]
        assert NAMES_FIELD not in read_aux(source.parts[1])
        assert not list(scratch.rglob("appendonlydir"))
    assert not list(scratch.iterdir())


def test_the_snapshot_of_a_log_stays_if_the_restore_may_have_replaced_that_log(
    log: Path, scratch: Path
) -> None:
    with pytest.raises(Failed, match="use --from") as caught, open_source([log], 1010, Progress()):
        raise PartlyRestored("a shard failed")
    (kept,) = scratch.glob("*/*.rdb")
    assert (str(caught.value).endswith(str(kept)), key_counts(find_source([kept]))) == (True, [3])


@pytest.mark.parametrize(
    ("damage", "text"),
    [(b"*3\r\n", "bytes cannot be loaded"), (b"dear diary\r\n", "no command begins there")],
)
def test_a_damaged_log_does_not_pass_for_whole(log: Path, scratch: Path, damage: bytes, text: str) -> None:
    with (log / "appendonly.aof.1.incr.aof").open("ab") as file:
        file.write(damage)
    with pytest.raises(Failed, match=text), open_source([log], None, Progress()):
        pass
    assert not list(scratch.iterdir())


@pytest.mark.parametrize(("count", "stage"), [(1, ARRIVING), (2, ARRIVING), (2, ARRIVED)])
def test_keys_of_slots_that_were_moving_are_left_to_their_owner(
    log: Path, scratch: Path, monkeypatch, count: int, stage: int
) -> None:
    def fill(database: int, value: str) -> bytes:
        return encode_command("SELECT", database) + encode_command("SET", value, value)

    monkeypatch.setattr(log_source, "DATABASES", 1)
    head, last = b"#cluster-databases %d\r\n" % count, count - 1
    increments = (fill(0, "first"), head + fill(last, "served") + fill(stage * count + last, "arrives"), b"")
    for number, content in enumerate(increments, 1):
        (log / f"appendonly.aof.{number}.incr.aof").write_bytes(content)
    (log / "appendonly.aof.manifest").write_text(f"{LINES}file appendonly.aof.3.incr.aof seq 3 type i\n")
    with (
        pytest.raises(Failed, match="slots change their owner") if stage == ARRIVED else nullcontext(),
        open_source([log], None, Progress()) as source,
    ):
        (file,) = scratch.rglob("*.rdb")
        assert [each in file.read_bytes() for each in (b"first", b"served", b"arrives")] == [
            True,
            True,
            False,
        ]
        assert read_aux(source.parts[0])[NAMES_FIELD] == STORED_NAMES


@pytest.mark.usefixtures("descriptors_are_closed")
def test_a_snapshot_that_cannot_be_marked_leaves_no_file(tmp_path: Path) -> None:
    (made := tmp_path / "made.rdb").write_bytes(snapshot([b"key"])[:-1])
    with pytest.raises(Failed, match="in the middle of its data"):
        log_source._keep(find_source([made]).parts[0], tmp_path / "kept.rdb", files_with(""), of_cluster=True)
    assert list(tmp_path.iterdir()) == [made]


@pytest.mark.parametrize("status", [None, 1])
def test_a_node_that_does_not_end_is_killed_and_one_that_ends_silently_is_named(
    log: Path, monkeypatch, status: int | None
) -> None:
    process = Mock(returncode=status, wait=AsyncMock())
    monkeypatch.setattr(trio.lowlevel, "open_process", AsyncMock(return_value=process))
    monkeypatch.setattr(log_source, "find_container", lambda: None)
    monkeypatch.setattr(log_source, "open_all", AsyncMock(side_effect=Failed("refused")))
    with pytest.raises(Failed, match="exited" if status else "refused"), open_source([log], None, Progress()):
        pass
    assert process.kill.called == (status is None)


def test_remains_that_cannot_be_deleted_do_not_hide_the_failure(
    log: Path, scratch: Path, monkeypatch
) -> None:
    (log / "appendonly.aof.manifest").write_text("nonsense")
    monkeypatch.setattr("os.rmdir", Mock(side_effect=OSError(errno.EIO, "broken")))
    with pytest.raises(Failed, match="manifest"), open_source([log], None, Progress()):
        pass
    assert len(list(scratch.iterdir())) == 1


def test_a_snapshot_needs_no_second_name_after_a_failure(saved: Path) -> None:
    with pytest.raises(PartlyRestored, match=r"^a shard failed$"), open_source([saved], None, Progress()):
        raise PartlyRestored("a shard failed")


def test_a_hole_in_an_encrypted_log_is_left_to_the_node(log: Path, tmp_path: Path) -> None:
    seal(last := log / "appendonly.aof.2.incr.aof", keys := key_file(tmp_path / "keys", "a", "none"))
    last.write_bytes(last.read_bytes() + bytes(100))
    copy_log(log, tmp_path / "copy", 5000, files_with(keys))
    assert (tmp_path / "copy" / last.name).read_bytes() == last.read_bytes()


@pytest.mark.usefixtures("scratch")
def test_an_encrypted_log_stays_encrypted(log: Path, tmp_path: Path) -> None:
    keys = key_file(tmp_path / "keys", "a")
    for path in list(log.iterdir()):
        seal(path, keys)
    with open_source([log], 1010, Progress(), keys) as source:
        assert (key_counts(source), source.parts[0].path.read_bytes().startswith(MAGIC)) == ([3], True)


@pytest.mark.usefixtures("scratch")
def test_a_node_that_is_still_loading_is_not_saved_and_must_not_fill_the_memory(
    log: Path, monkeypatch
) -> None:
    async def ask(primary: Primary, *words: str, **options: float) -> object:
        if words == ("DBSIZE",):
            container.free_bytes -= 1
            raise NotYet("loading")
        return await real(primary, *words, **options)

    real, container = Primary.ask, Mock(free_bytes=1)
    monkeypatch.setattr(Primary, "ask", ask)
    monkeypatch.setattr(log_source, "is_guest", lambda: False)
    monkeypatch.setattr(log_source, "find_container", lambda: container)
    monkeypatch.setattr(log_source, "PROCESS_BYTES", 0)
    with pytest.raises(Failed, match="lacks the memory"), open_source([log], None, Progress()):
        pass
    assert container.free_bytes == -1


@pytest.mark.parametrize("is_guest", [False, True])
def test_a_log_is_not_loaded_at_the_cost_of_the_nodes_memory(log: Path, monkeypatch, is_guest: bool) -> None:
    (log / "base.rdb").write_bytes(bytes(100))
    (log / "appendonly.aof.manifest").write_text(f"file base.rdb seq 1 type b\n{LINES}")
    monkeypatch.setattr(log_source, "is_guest", lambda: is_guest)
    monkeypatch.setattr(log_source, "_save", AsyncMock(side_effect=Failed("it begins to load")))
    for lack_bytes, text in ((1, "lacks the memory"), (0, "it begins to load")):
        room_bytes = PROCESS_BYTES + 100 - lack_bytes
        container = Mock(
            free_bytes=room_bytes + 99 * is_guest, **{"spare_bytes.return_value": room_bytes * is_guest}
        )
        monkeypatch.setattr(log_source, "find_container", Mock(return_value=container))
        with pytest.raises(Failed, match=text), open_source([log], None, Progress()):
            pass
