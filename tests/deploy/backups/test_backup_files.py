"""What `grapevine restore` is given: whole, or one line that names the file, the place and the way out."""

from __future__ import annotations

import errno
import json
import os
import re
import time
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from client.errors import Failed
from deploy.backups.backup_directory import describe_backup
from deploy.backups.backup_files import check_sum, find_source
from deploy.backups.verify import verify
from node.backups.manifest import MANIFEST, parse_manifest
from node.persistence.sealed_files import SealedFiles
from node.snapshots.disk import Files
from tests.deploy.backups.parts import Progress, partial
from tests.node.persistence.bad_disks import small_disk
from tests.support.manifests import WHOLE

pytestmark = pytest.mark.usefixtures("descriptors_are_closed")


def refusal(*paths: Path) -> str:
    """The one line that `--verify` says."""
    reported = Progress()
    assert verify(paths, None, reported) == 1  # type: ignore[arg-type]
    (text,) = reported.failures
    assert "\n" not in text
    return text


def test_a_whole_backup_can_be_restored(saved: Path) -> None:
    reported = Progress()
    assert verify([saved], None, reported) == 0  # type: ignore[arg-type]
    assert reported.notes[-1] == f"{saved} can be restored"
    assert re.fullmatch(r"shard-1.rdb: \d+ keys, [^,]*, RDB \d+", reported.notes[0])
    assert 0 < reported.parts[0] < reported.parts[-1] == 1
    assert sum(part.known.keys for part in find_source([saved]).parts if part.known) == 1_000


def test_files_of_others_need_no_manifest(saved: Path) -> None:
    (saved / MANIFEST).rename(saved / "notes.txt")
    reported = Progress()
    assert verify([saved], None, reported) == 0  # type: ignore[arg-type]
    assert verify([saved / "shard-1.rdb", saved / "shard-2.rdb"], None, reported) == 0  # type: ignore[arg-type]
    part = find_source([saved]).parts[0]
    assert (part.ranges, part.stray_ranges) == (((0, 16383),), ())


def test_a_file_of_ours_has_its_slots_and_may_have_strays_of_the_others(saved: Path) -> None:
    part = find_source([saved]).parts[0]
    assert (part.ranges, part.stray_ranges) == (((0, 8191),), ((8192, 16383),))


def test_a_backup_with_a_missing_shard_is_rejected(saved: Path) -> None:
    (saved / "shard-2.rdb").unlink()
    assert "shard-2.rdb is missing, with slots 8192-16383: copy the whole backup" in refusal(saved)


def test_a_manifest_that_omits_a_shard_is_rejected(saved: Path) -> None:
    reported = json.loads((saved / MANIFEST).read_text())
    reported["shards"].pop()
    (saved / MANIFEST).write_text(json.dumps(reported))
    assert f"{saved / MANIFEST}: it was changed since it was written" in refusal(saved)


def test_a_truncated_backup_is_rejected(saved: Path) -> None:
    path = saved / "shard-1.rdb"
    path.write_bytes(path.read_bytes()[:-1])
    assert f"{path} has " in refusal(saved)
    assert "copy it again" in refusal(saved)
    (saved / MANIFEST).unlink()
    assert "in the middle of its data" in refusal(path)


@pytest.mark.parametrize("place", [0, 8, 100, -9, -1])
def test_a_corrupted_backup_is_rejected(saved: Path, place: int) -> None:
    path = saved / "shard-1.rdb"
    data = bytearray(path.read_bytes())
    data[place] ^= 16
    path.write_bytes(data)
    with pytest.raises(Failed, match="its checksum differs"):
        check_sum(find_source([saved]).parts[0])
    assert f"{path} was changed since it was written" in refusal(saved)
    (saved / MANIFEST).unlink()
    assert str(path) in refusal(path)


def test_an_unfinished_backup_or_other_directory_is_rejected(saved: Path, tmp_path: Path) -> None:
    with partial(tmp_path / "new") as target:
        (target.beside / "shard-1.rdb").write_bytes((saved / "shard-1.rdb").read_bytes())
        assert "was never finished" in refusal(target.beside)
        assert "No such file" in refusal(tmp_path / "new")
        with pytest.raises(Failed, match="another backup is being written"), partial(tmp_path / "new"):
            pass
    assert sorted(path.name for path in tmp_path.iterdir()) == ["saved"]
    (tmp_path / "empty").mkdir()
    assert "holds no backup" in refusal(tmp_path / "empty")
    (tmp_path / "text.rdb").write_text("dear diary")
    assert "this is no RDB snapshot" in refusal(tmp_path / "text.rdb")


def test_a_backup_is_never_written_over(saved: Path, tmp_path: Path) -> None:
    before = (saved / MANIFEST).read_bytes()
    with pytest.raises(Failed, match="already exists"), partial(saved):
        pass
    assert (saved / MANIFEST).read_bytes() == before
    left = tmp_path / "left.partial"  # of one that was killed
    left.mkdir()
    (left / "shard-7.rdb").write_text("x")
    with partial(tmp_path / "left") as target:
        assert list(target.beside.iterdir()) == []


@pytest.mark.parametrize("name", [".", "../link"])
def test_a_directory_that_cannot_be_replaced_is_refused_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "link").symlink_to("empty")
    monkeypatch.chdir(tmp_path / "empty")
    with pytest.raises(Failed, match="inside it"), partial(Path(name)):
        pass


def test_a_backup_is_not_written_beside_a_mount_point(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk") as disk, pytest.raises(Failed, match="inside it"), partial(disk):
        pass


def rewrite_manifest(saved: Path, *changes: dict) -> None:
    """Changes the fields of each shard, with a valid checksum."""
    manifest = parse_manifest((saved / MANIFEST).read_bytes())
    shards = (replace(shard, **fields) for shard, fields in zip(manifest.shards, changes, strict=False))
    (saved / MANIFEST).write_text(replace(manifest, shards=tuple(shards)).to_text())


def test_a_backup_must_have_a_file_for_every_slot(saved: Path) -> None:
    rewrite_manifest(saved, {}, {"slots": "8192-16382"})
    assert "slots 16383 are in no file" in refusal(saved)


def test_the_part_that_a_node_keeps_is_a_backup_only_if_it_is_the_only_one(saved: Path) -> None:
    rewrite_manifest(saved, {"place": "127.0.0.1:7000"}, {})
    assert "one shard's part of a backup" in refusal(saved)
    rewrite_manifest(saved, {"slots": "0-16383"})
    assert len(find_source([saved]).parts) == 1


def test_a_file_with_more_bytes_is_rejected_unread(saved: Path) -> None:
    with (saved / "shard-2.rdb").open("ab") as file:
        file.write(b"x")
    with pytest.raises(Failed, match="copy it again"):
        find_source([saved])


def test_no_place_is_passed_over_among_several(saved: Path) -> None:
    assert f"{saved} is a directory" in refusal(saved, saved / "shard-1.rdb")
    with pytest.raises(Failed, match=f"cannot read {saved}/shard-3.rdb: No such file"):
        find_source([saved / "shard-1.rdb", saved / "shard-3.rdb"])


def test_keys_that_a_restore_leaves_out_are_named(saved: Path) -> None:
    rewrite_manifest(saved, {}, {"unreachable_keys": 7})
    reported = Progress()
    assert verify([saved], None, reported) == 0  # type: ignore[arg-type]
    (warning,) = (each for each in reported.notes if each.startswith("warning"))
    assert "leaves out 7 keys of shard-2.rdb" in warning
    assert describe_backup(find_source([saved]).manifest, saved, "").endswith(f"\n{warning}")


def test_a_directory_with_the_name_of_a_partial_backup_keeps_its_other_files(tmp_path: Path) -> None:
    (left := tmp_path / "backup.partial").mkdir()
    for name in ("shard-1.rdb", "shard-1.rdb.mine"):
        (left / name).touch()
    with pytest.raises(Failed, match="holds other files"), partial(tmp_path / "backup"):
        pass
    assert len(list(left.iterdir())) == 2


def test_a_file_is_no_place_for_a_backup(saved: Path) -> None:
    with pytest.raises(Failed, match="already exists"), partial(saved / MANIFEST):
        pass


def test_a_finished_backup_leaves_the_next_one_of_its_name_alone(tmp_path: Path) -> None:
    with partial(tmp_path / "backup") as first:
        first.commit(WHOLE)
        (tmp_path / "backup").rename(tmp_path / "moved")
        first.beside.mkdir()
    assert first.beside.exists()


def test_a_backup_that_finishes_just_before_our_lock_is_not_ours_to_empty(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("fcntl.flock", lambda *_: (tmp_path / "backup.partial").rename(tmp_path / "backup"))
    with pytest.raises(Failed, match="another backup is being written"), partial(tmp_path / "backup"):
        pass


@pytest.mark.parametrize("unflushed", ["backup.partial", "."])
def test_a_backup_that_a_power_failure_could_lose_does_not_look_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, unflushed: str
) -> None:
    def sync_directory(_files: Files, folder: Path) -> None:
        if folder == tmp_path / unflushed:
            raise OSError(errno.EIO, "broken")

    with partial(tmp_path / "backup") as target:
        monkeypatch.setattr(Files, "sync_directory", sync_directory)
        with pytest.raises(OSError, match="broken"):
            target.commit(WHOLE)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("step", ["size", "read"])
@pytest.mark.parametrize("name", [None, "its-name"])
def test_a_file_that_cannot_be_read_is_not_verified(
    saved: Path, monkeypatch: pytest.MonkeyPatch, step: str, name: str | None
) -> None:
    monkeypatch.setattr(SealedFiles, step, Mock(side_effect=OSError(errno.EIO, "broken", name)))
    assert refusal(path := saved / "shard-1.rdb") == f"cannot read {name or path}: broken"


def test_a_manifest_that_the_disk_does_not_take_leaves_no_file_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with partial(tmp_path / "backup") as target:
        monkeypatch.setattr(Files, "sync", Mock(side_effect=OSError(errno.EIO, "broken")))
        with pytest.raises(OSError, match="broken"):
            target.commit(WHOLE)
        assert list(target.beside.iterdir()) == []


def test_remains_that_cannot_be_deleted_keep_the_name_of_a_partial_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch, partial(tmp_path / "backup"):
        patch.setattr(os, "rmdir", Mock(side_effect=OSError(errno.EIO, "broken")))
    assert os.listdir(tmp_path) == ["backup.partial"]


def test_the_summary_has_the_moment_of_the_backup(tmp_path: Path) -> None:
    moment = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(1_700_000_000))
    assert f"14 keys of 2 shards at {moment}, " in describe_backup(WHOLE, tmp_path, "")
