"""What `grapevine restore` is given: whole, or one line that names the file, the place and the way out."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from client.errors import Failed
from deploy.backups.backup_files import check_sum, find_source
from deploy.backups.verify import verify
from node.backups.manifest import MANIFEST
from tests.deploy.backups.parts import Progress, partial
from tests.node.persistence.bad_disks import small_disk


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
    assert sum(part.known.keys for part in find_source([saved]).parts if part.known) == 1_000


def test_files_of_others_need_no_manifest(saved: Path) -> None:
    (saved / MANIFEST).unlink()
    reported = Progress()
    assert verify([saved], None, reported) == 0  # type: ignore[arg-type]
    assert verify([saved / "shard-1.rdb", saved / "shard-2.rdb"], None, reported) == 0  # type: ignore[arg-type]
    assert find_source([saved]).parts[0].ranges == ((0, 16383),)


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
    assert str(path) in refusal(saved)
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
