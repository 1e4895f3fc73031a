"""A backup in a store is checked like one in a directory. test_s3.py has the slow tests with a real store."""

import shutil

import pytest

from client.errors import Failed
from client.ports import free_port
from client.topology import Address
from deploy.backups import backup_directory, backup_files, kept_backups
from deploy.backups.backup import backup
from deploy.backups.backup_directory import check_place
from deploy.backups.backup_files import find_source
from deploy.backups.kept_backups import find_stored
from deploy.backups.verify import verify
from node.backups.manifest import MANIFEST
from node.backups.object_store import StoredObject
from node.config.s3_url import S3Url
from tests.deploy.backups.parts import Progress

URL = S3Url("bucket", "saved")


class FolderStore:
    """The reading half of ObjectStore, for the files below a directory."""

    def __init__(self, directory):
        self._directory = directory

    def find(self, url):
        path = self._directory / url.key
        return StoredObject(url, path.stat().st_size, 1) if path.is_file() else None

    def below(self, url):
        urls = [url / each.name for each in sorted((self._directory / url.key).glob("*"))]
        return list(filter(None, map(self.find, urls))), [each for each in urls if not self.find(each)]

    def read(self, url, _piece_bytes):
        yield (self._directory / url.key).read_bytes()


@pytest.fixture(autouse=True)
def _store(tmp_path, monkeypatch):
    for module in (backup_directory, backup_files, kept_backups):
        monkeypatch.setattr(module, "ObjectStore", lambda: FolderStore(tmp_path))


def refusal(*places):
    """'' if they can be restored."""
    reported = Progress()
    assert verify(places, None, reported) == len(reported.failures)
    return "".join(reported.failures)


@pytest.mark.parametrize(
    ("name", "harm", "text"),
    [
        ("shard-2.rdb", None, "is missing"),
        ("shard-2.rdb", lambda data: data[:-1], "copy it again"),
        ("shard-2.rdb", lambda data: data + b"x", "its checksum differs"),
        (MANIFEST, lambda data: data[:-9], "it is damaged"),
    ],
)
def test_a_damaged_backup_is_refused(saved, name, harm, text):
    assert (refusal(URL), find_source([URL]).manifest.keys) == ("", 1_000)
    if harm is None:
        (saved / name).unlink()
    else:
        (saved / name).write_bytes(harm((saved / name).read_bytes()))
    assert text in refusal(URL)


def test_files_without_a_manifest_are_taken_unless_they_are_the_remains_of_ours(saved):
    (saved / MANIFEST).unlink()
    first, second = URL / "shard-1.rdb", URL / "shard-2.rdb"
    for places, parts in (
        ([URL], [first, second]),
        ([second], [second]),
        ([first, saved / second.name], [saved / second.name, first]),
    ):
        assert (refusal(*places), [each.path for each in find_source(places).parts]) == ("", parts)

    (saved / "empty.rdb").touch()
    for places in ([URL / "empty.rdb"], [URL / "missing.rdb"], [URL, first]):
        with pytest.raises(Failed, match="neither a backup nor a snapshot"):
            find_source(places)
    (saved / "shard-1.0123456789ab.rdb").touch()
    assert "was never finished" in refusal(URL)


def test_a_listing_has_the_backups_at_and_below_a_prefix_by_age(saved, tmp_path):
    shutil.copytree(saved, tmp_path / "later")
    (tmp_path / "later" / MANIFEST).rename(tmp_path / "later/shard-1.0123456789ab.rdb")
    (tmp_path / "other").mkdir()
    found = find_stored(S3Url("bucket"), "")
    assert [(each.url.name, each.unfinished) for each in found] == [("saved", False), ("later", True)]
    assert find_stored(URL, "") == found[:1]


@pytest.mark.usefixtures("saved")
def test_only_the_store_knows_whether_a_prefix_is_in_use():
    check_place(URL)
    reported = Progress()
    assert backup(Address("127.0.0.1", free_port()), URL, reported, "") == 1
    assert reported.failures[0].startswith(f"{URL} already exists")
