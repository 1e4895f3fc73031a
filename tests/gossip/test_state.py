"""The state file survives everything short of damage, and damage is refused by name."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from deploy.local.record import ClusterRecord, write_record
from foundation.durable_files import replace_file
from gossip.state import (
    FORMAT_VERSION,
    STATE_FILE,
    AlreadyRunning,
    StateDirectory,
    StateError,
    decode_state,
    encode_state,
)

STATE = {"member_id": "a" * 40, "incarnation": 7, "decided": {"slots": (3, ((0, 16383, "s"),))}, "none": None}


def test_saved_state_is_loaded(tmp_path: Path) -> None:
    with StateDirectory(tmp_path / "new" / "dir") as directory:
        assert directory.load() is None
        directory.save(STATE)
        assert directory.load() == STATE
        directory.save({**STATE, "incarnation": 8})
    with StateDirectory(tmp_path / "new" / "dir") as directory:
        assert directory.load() == {**STATE, "incarnation": 8}


@pytest.mark.parametrize("cut", range(len(encode_state(STATE))))
def test_file_torn_at_every_byte_is_refused(cut: int) -> None:
    with pytest.raises(StateError, match=r"/d/file.*damaged.*Move it away"):
        decode_state(encode_state(STATE)[:cut], "/d/file")


@pytest.mark.parametrize("at", range(len(encode_state(STATE))))
def test_every_flipped_byte_is_refused(at: int) -> None:
    content = bytearray(encode_state(STATE))
    content[at] ^= 0x41
    with pytest.raises(StateError, match="/d/file"):
        decode_state(bytes(content), "/d/file")


def test_foreign_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / STATE_FILE).write_bytes(b"REDIS0011 something else entirely, long enough")
    with (
        StateDirectory(tmp_path) as directory,
        pytest.raises(StateError, match="not a state file of Grapevine"),
    ):
        directory.load()


def test_newer_format_is_refused() -> None:
    content = bytearray(encode_state(STATE))
    content[8] = FORMAT_VERSION + 1
    with pytest.raises(StateError, match="Run the version that wrote it"):
        decode_state(bytes(content), "f")


def test_failed_write_keeps_the_old_file(tmp_path: Path) -> None:
    with StateDirectory(tmp_path) as directory:
        directory.save(STATE)
        directory.path.with_suffix(".tmp").unlink()
        directory.path.with_suffix(".tmp").mkdir()  # the file beside cannot be opened
        with pytest.raises(StateError, match="cannot write the state file"):
            directory.save({"member_id": "b" * 40})
        assert directory.load() == STATE


class Disk:
    """What of a directory survives a power loss: contents as last flushed, names as last flushed; and later
    names perhaps, for a file system writes those when it likes."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory
        self.contents: dict[int, bytes] = {}
        self.names: dict[str, int] = {}
        self._fsync, self._replace = os.fsync, os.replace
        monkeypatch.setattr(os, "fsync", self.fsync)
        monkeypatch.setattr(os, "replace", self.replace)

    def fsync(self, descriptor: int) -> None:
        self._fsync(descriptor)
        path = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
        if path == self.directory:
            self.names = {each.name: each.stat().st_ino for each in path.iterdir()}
        else:
            self.contents[path.stat().st_ino] = path.read_bytes()

    def replace(self, source: Path, target: Path) -> None:
        if target.suffix != ".tmp":  # a spare holds nothing
            flushed = self.contents.get(source.stat().st_ino)
            assert flushed == source.read_bytes(), (
                f"{target.name} gets a content that a power loss would take"
            )
        self._replace(source, target)

    def survived(self, name: str) -> bytes | None:
        return self.contents.get(self.names.get(name, -1))


def write_state(directory: Path, number: int) -> str:
    with StateDirectory(directory) as state:
        state.save({**STATE, "incarnation": number})
    return STATE_FILE


def write_cluster(directory: Path, number: int) -> str:
    write_record(directory, ClusterRecord(number + 1, 0, 7000, 0))
    return "cluster.json"


@pytest.mark.parametrize("write", [write_state, write_cluster])
def test_what_was_written_survives_a_power_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, write: Callable[[Path, int], str]
) -> None:
    disk = Disk(tmp_path, monkeypatch)
    for number in range(4):
        name = write(tmp_path, number)
        assert disk.survived(name) == (tmp_path / name).read_bytes()


@pytest.mark.parametrize("write", [write_state, write_cluster])
@pytest.mark.parametrize("later_writes", [1, 2, 3])
def test_a_slow_reader_gets_what_it_opened(tmp_path, write, later_writes):
    path = tmp_path / write(tmp_path, 0)
    content = path.read_bytes()
    with path.open("rb") as reader:
        for number in range(later_writes):
            write(tmp_path, number + 1)
        assert reader.read() == content


def test_a_crash_between_two_names_does_not_spoil_the_file_that_counts(tmp_path: Path) -> None:
    with StateDirectory(tmp_path) as directory:
        directory.save(STATE)
        beside = directory.path.with_suffix(".tmp")
        beside.unlink()
        os.link(directory.path, beside)
        os.link(directory.path, directory.path.with_suffix(".old"))
        before = os.open(directory.path, os.O_RDONLY)
        try:
            directory.save({"member_id": "b" * 40})
            found = os.pread(before, len(encode_state(STATE)), 0)
            assert found == encode_state(STATE), "it was written over in place"
        finally:
            os.close(before)
        assert directory.load() == {"member_id": "b" * 40}


FILL = """
import os, sys
from pathlib import Path
from deploy.local.record import ClusterRecord, write_record
from gossip.state import StateDirectory
place = Path(sys.argv[1])
write_record(place, ClusterRecord(2, 0, 7000, 0))
with StateDirectory(place / "member") as state:
    state.save({"n": 0})
    with (place / "filling").open("wb", buffering=0) as filling:
        try:
            while filling.write(bytes(4096)):
                pass
        except OSError as error:
            print(error.strerror)
    for n in range(1, 20):
        state.save({"n": n})
    print(state.load())
write_record(place, ClusterRecord(3, 0, 7000, 0))
with StateDirectory(place / "member"):  # a second life begins on the full disk, too
    print("again")
"""


@pytest.mark.slow
def test_a_full_disk_has_room_for_the_next_state(tmp_path: Path) -> None:
    own_disk = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-ec"]
    mount = 'mount -t tmpfs -o size=256k tmpfs "$1"'
    if subprocess.run([*own_disk, mount, "sh", str(tmp_path)], capture_output=True, check=False).returncode:
        pytest.skip("no file system of its own for a test here")
    done = subprocess.run(
        [*own_disk, f'{mount}; exec "$2" -c "$3" "$1"', "sh", str(tmp_path), sys.executable, FILL],
        capture_output=True, text=True, check=False, timeout=30,
    )  # fmt: skip
    assert done.stdout.splitlines() == ["No space left on device", "{'n': 19}", "again"], done.stderr


def test_leftover_of_a_crash_is_overwritten(tmp_path: Path) -> None:
    with StateDirectory(tmp_path) as directory:
        directory.path.with_suffix(".tmp").write_bytes(b"half a fi")
        directory.save(STATE)
        assert directory.load() == STATE


def test_directory_belongs_to_one_process(tmp_path: Path) -> None:
    program = (
        "import sys; from pathlib import Path; from gossip.state import StateDirectory\n"
        f"d = StateDirectory(Path({str(tmp_path)!r})); print('held', flush=True); sys.stdin.read()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=Path.cwd()
    ) as holder:
        assert holder.stdout is not None
        assert holder.stdin is not None
        assert holder.stdout.readline() == b"held\n"
        with pytest.raises(AlreadyRunning, match=rf"already running in .*process {holder.pid}\)"):
            StateDirectory(tmp_path)
        holder.stdin.close()
        assert holder.wait(30) == 0
    with StateDirectory(tmp_path) as directory:
        assert directory.load() is None


def test_same_process_cannot_share_it_either(tmp_path: Path) -> None:
    with StateDirectory(tmp_path), pytest.raises(AlreadyRunning, match=str(os.getpid())):
        StateDirectory(tmp_path)


def test_close_can_be_repeated(tmp_path: Path) -> None:
    directory = StateDirectory(tmp_path)
    directory.close()
    directory.close()
    StateDirectory(tmp_path).close()


def test_unusable_directory_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(StateError, match=r"cannot use the directory .*file/below"):
        StateDirectory(tmp_path / "file" / "below")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_file_that_root_replaces_stays_with_its_user(tmp_path):
    path = tmp_path / "record.json"
    path.write_bytes(b"old")
    os.chown(path, 12, 34)

    for content in (b"new", b"newer"):
        replace_file(path, content)
        assert {each.stat().st_uid for each in tmp_path.iterdir()} == {12}
