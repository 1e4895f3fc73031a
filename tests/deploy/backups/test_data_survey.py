"""What a start reads from the files. It sets aside what is damaged, so a sound file must never seem so."""

import errno
import shutil
from unittest.mock import Mock

import pytest

from client.resp import encode_command
from deploy.backups import data_survey
from deploy.backups.backup_files import files_with
from deploy.backups.data_survey import NodeSurvey, examine_file
from deploy.local.record import ClusterRecord
from gossip.saved_state import SavedState
from gossip.state import STATE_FILE, encode_state
from node.config.config import Config
from node.engine.files.marks import Framer
from node.persistence.file_keys import HEAD_BYTES
from node.snapshots.disk import Files
from tests.deploy.backups.parts import key_file, seal
from tests.support.dump_files import FILES, HISTORY, NAME, node_rdb, point, rdb

MANIFEST = "appendonly.aof.manifest"


class StoppedNode:
    """It has a snapshot at offset 10 of the shard `a`."""

    def __init__(self, directory):
        self._plan = ClusterRecord(1, 0, 7000, 0).plan(directory)
        (self._process,) = self._plan.nodes()
        self.folder = self._plan.process_directory(self._process)
        self.snapshot, self.log = self.folder / NAME, self.folder / "appendonlydir"
        self.folder.mkdir()
        state = SavedState(False, "1" * 40, "c" * 40, registers={}, shard_id="a")
        (self.folder / STATE_FILE).write_bytes(encode_state(state.to_plain()))
        self.snapshot.write_bytes(node_rdb("monday", 10))

    def write_log(self, *increments, is_outdated=False):
        self.log.mkdir()
        (self.log / "base.rdb").write_bytes(node_rdb("monday", 20))
        lines = ["file base.rdb seq 1 type b\n"]
        for number, content in enumerate(increments, 1):
            (self.log / f"{number}.aof").write_bytes(content)
            lines.append(f"file {number}.aof seq {number} type i\n")
        (self.log / MANIFEST).write_text("".join(lines))
        if is_outdated:
            shutil.copy(self.log / MANIFEST, self.log / "appendonly.aof.outdated")

    def copies(self, *settings, files=FILES, is_log_switched=False):
        now, before = Config.load(None, ["appendonly=yes", *settings]), Config.load(None, ())
        return NodeSurvey(self._plan, files, now, before, is_log_switched, None).examine(self._process).copies


@pytest.fixture
def node(tmp_path):
    return StoppedNode(tmp_path)


def increment(*offsets):
    """A write of 28 bytes and a mark for each."""
    framer = Framer(HISTORY.encode())
    return b"".join(framer.add(encode_command("SET", "a", each)) + framer.mark(each) for each in offsets)


def test_a_log_of_redis_is_known_by_all_its_files(node):
    node.write_log(b"")
    (node.log / "folder").mkdir()
    before = examine_file(node.log, FILES)
    (node.log / "1.aof").write_bytes(increment(30))
    after = examine_file(node.log, FILES)
    assert (before.damage, after.damage, before.digest != after.digest) == ("", "", True)


def test_an_unreadable_dump_is_ours_only_if_it_is_encrypted(tmp_path):
    (path := tmp_path / NAME).write_bytes(b"nonsense")
    assert not examine_file(path, FILES).is_by_grapevine
    seal(path, key_file(tmp_path / "keys", "a"))
    found = examine_file(path, FILES)
    assert (found.is_by_grapevine, found.damage.startswith(f"cannot read {path}: ")) == (True, True)


def test_only_the_beginning_of_a_dump_is_examined(tmp_path, monkeypatch):
    monkeypatch.setattr(data_survey, "STEP_BYTES", 16)
    (path := tmp_path / NAME).write_bytes(rdb("monday")[:-1])
    found = examine_file(path, FILES)
    assert (found.damage, found.is_empty) == ("", False)


@pytest.mark.parametrize("name", [NAME, f"appendonlydir/{MANIFEST}", "appendonlydir/1.aof"])
@pytest.mark.parametrize(
    ("kept_bytes", "is_damaged"), [(None, False), (HEAD_BYTES, False), (HEAD_BYTES - 1, True)]
)
def test_a_file_whose_key_is_missing_is_not_damaged(node, tmp_path, name, kept_bytes, is_damaged):
    node.write_log(increment(30))
    seal(path := node.folder / name, key_file(tmp_path / "keys", "a"))
    path.write_bytes(path.read_bytes()[:kept_bytes])
    copy = node.copies()[name == NAME]
    assert (copy.point, bool(copy.damage)) == (None, is_damaged)


def test_an_altered_file_whose_key_we_have_is_damaged(node, tmp_path):
    seal(node.snapshot, keys := key_file(tmp_path / "keys", "a"))
    assert node.copies(files=files_with(keys))[0].point == point(10)
    content = node.snapshot.read_bytes()
    node.snapshot.write_bytes(content[:-30] + bytes(30))
    assert str(node.snapshot) in node.copies(files=files_with(keys))[0].damage


@pytest.mark.parametrize(("number", "is_damaged"), [(errno.EACCES, False), (errno.EIO, True)])
def test_a_file_that_we_may_not_read_is_not_damaged(node, number, is_damaged):
    files = Files()
    files.open = Mock(side_effect=OSError(number, "refused"))
    assert node.copies(files=files)[0].damage == f"cannot read {node.snapshot}: refused" * is_damaged


@pytest.mark.parametrize("piece_bytes", [5, 1 << 20])
@pytest.mark.parametrize(
    ("checksum", "is_damaged"), [(None, False), (bytes(8), False), (b"\1" + bytes(7), True)]
)
def test_only_a_checksum_of_zeros_means_that_there_is_none(
    node, monkeypatch, piece_bytes, checksum, is_damaged
):
    monkeypatch.setattr(data_survey, "READ_BYTES", piece_bytes)
    content = node.snapshot.read_bytes()
    node.snapshot.write_bytes(content[:-8] + (checksum or content[-8:]))
    assert bool(node.copies()[0].damage) == is_damaged


def test_a_log_counts_only_while_it_is_on_and_current(node):
    node.write_log(increment(30))
    assert [each.point for each in node.copies(is_log_switched=True)] == [point(30), point(10)]
    assert [each.path for each in node.copies("appendonly=no")] == [node.snapshot]
    (node.log / "base.rdb").unlink()
    assert node.copies()[0].damage.startswith(f"cannot read {node.log}/base.rdb: ")
    (node.log / MANIFEST).write_text("nonsense")
    assert node.copies()[0].damage.startswith(f"the manifest in {node.log} is damaged")


def test_an_outdated_log_does_not_give_way_to_a_damaged_snapshot(node):
    node.write_log(increment(30), is_outdated=True)
    node.snapshot.write_bytes(node.snapshot.read_bytes()[:-1])
    assert [each.damage for each in node.copies()] == ["", f"{node.snapshot} is cut off or damaged"]


@pytest.mark.parametrize("harm", ["cut", "damaged"])
def test_a_log_reaches_only_as_far_as_its_node_can_load_it(node, harm):
    first = increment(30, 58, 86)
    first = first[: first.index(b"86\r\n")] if harm == "cut" else first.replace(b"\n58\r", b"\n59\r")
    node.write_log(first, increment(114))
    log, _ = node.copies("aof-load-corrupt-tail-max-size=1000")
    assert (log.point, log.is_cut, log.damage) == (point(58 if harm == "cut" else 30), True, "")


def test_files_without_their_state_cannot_be_served(node):
    node.write_log(increment(30))
    (node.folder / STATE_FILE).unlink()
    assert [(each.is_log, "lost its state" in each.damage) for each in node.copies()] == [(False, True)] * 2


def test_a_snapshot_is_found_before_and_after_it_gets_a_new_name(node):
    assert [each.path for each in node.copies("dbfilename=new.rdb")] == [node.snapshot]
    renamed = node.snapshot.rename(node.folder / "new.rdb")
    assert [each.path for each in node.copies("dbfilename=new.rdb")] == [renamed]
