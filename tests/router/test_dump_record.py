"""The dump takes the place of the last one, whatever the system refuses."""

import errno
import hashlib
import os

import pytest

from node.snapshots.disk import Files, FreshFile
from router.dump.record import DumpRecord, install, read_dump_record, stamp_of


class MountedFile(Files):
    def replace(self, _source, _target):
        raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))


@pytest.fixture
def dump(tmp_path):
    path = tmp_path / "dump.rdb"
    path.write_bytes(b"Redis's")
    return path


def save(dump, files, content):
    record = read_dump_record(dump.parent) or DumpRecord(dump.name, str(dump), keeps_path=True)
    file = FreshFile(files, dump)
    try:
        file.write([content])
        install(dump.parent, file, record, record)
    finally:
        file.discard()


@pytest.mark.parametrize("number", [errno.EPERM, errno.EINVAL])
@pytest.mark.parametrize(("before", "after"), [(0o644, 0o644), (0o660, 0o600)])
def test_others_keep_their_access_where_the_owner_cannot_be_set(dump, monkeypatch, number, before, after):
    def refuse(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "chown", refuse)  # root is never refused
    dump.chmod(before)
    save(dump, Files(), b"ours")
    assert dump.stat().st_mode & 0o777 == after


def test_failed_saves_leave_nothing_that_grows(dump):
    for attempt in range(5):
        with pytest.raises(OSError, match="busy"):
            save(dump, MountedFile(), b"%d" % attempt)
    assert [each.read_bytes() for each in dump.parent.glob("dump.rdb*")] == [b"Redis's"]
    assert len(read_dump_record(dump.parent).own) == 2


def test_the_kept_copy_stays_if_a_failed_save_has_lost_the_original(dump):
    class LosingFile(Files):
        def replace(self, _source, target):
            target.unlink()
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    with pytest.raises(OSError, match="Input/output"):
        save(dump, LosingFile(), b"ours")
    assert [each.read_bytes() for each in dump.parent.glob("dump.rdb*")] == [b"Redis's"]


@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_a_linked_backup_keeps_its_content(dump, link):
    backup = dump.rename(dump.with_name("monday.rdb"))
    link(backup, dump)
    save(dump, Files(), b"ours")
    assert (backup.read_bytes(), dump.read_bytes()) == (b"Redis's", b"ours")


def test_the_digest_of_a_small_file_is_the_one_that_records_have_stored(tmp_path):
    (path := tmp_path / "dump.rdb").write_bytes(b"REDIS")
    assert stamp_of(path).digest == hashlib.sha256(b"5 REDISREDIS").hexdigest()
