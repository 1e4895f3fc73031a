"""Logs of changes as something to restore: up to a moment, and without a change to them."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from client.errors import Failed
from client.ports import free_port
from client.resp import encode_command
from deploy.backups.backup_files import files_with
from deploy.backups.log_source import copy_log, open_source
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from tests.deploy.backups.parts import Progress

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
