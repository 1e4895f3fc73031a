"""What a tool reads from a snapshot file, and what it passes on to other servers."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from client.errors import Failed
from deploy.backups.backup_files import BackupSource, SnapshotFile, files_with, find_source
from deploy.backups.decoding import exported, marked_as_stored, read_aux
from deploy.backups.verify import read_source, read_through
from node.backups.cluster_state import ClusterState
from node.backups.saved_layout import NAMES_FIELD, OWN_NAMES, STORED_NAMES
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import SLOTS_ARRIVING, SnapshotWriter
from tests.deploy.backups.parts import Progress
from tests.support import foreign_formats
from tests.support.dump_files import rdb


@pytest.fixture
def file_with(tmp_path):
    def make(content):
        (path := tmp_path / "dump.rdb").write_bytes(content)
        return SnapshotFile(path, len(content), files_with(""))

    return make


def with_expired_key(aux):
    keyspace = Keyspace(clock_ms=0)
    keyspace.set(0, b"expired", b"value", expire_ms=1)
    with SnapshotWriter(keyspace, aux, limit_bytes=1 << 20) as writer:
        while writer.step(1 << 20):
            pass
        return writer.take()


def test_data_after_the_end_is_damage(file_with):
    with pytest.raises(Failed, match="unexpected data follows"):
        read_through(file_with(rdb("monday") + rdb("tuesday")), lambda _: None)


@pytest.mark.parametrize("more", [-1, 1])
def test_a_file_must_have_as_many_keys_as_its_manifest_lists(saved, more):
    part = find_source([saved]).parts[0]
    part = replace(part, known=replace(part.known, keys=part.known.keys + more))
    with pytest.raises(Failed, match="but the manifest lists"):
        read_source(BackupSource("backup", (part,)), Progress(), ())


def test_a_key_of_a_skipped_type_is_named(file_with):
    part = file_with(foreign_formats.snapshot(foreign_formats.module_value("unknown-1", 1)))
    with pytest.raises(Failed, match="unknown-1"):
        read_source(BackupSource("backup", (part,)), Progress(), ())
    read_source(BackupSource("backup", (part,)), reported := Progress(), ["unknown-1"])
    assert reported.notes[0].startswith("left behind: '")
    assert reported.notes[0].endswith("' (unknown-1, database 0)")


def test_the_functions_and_what_would_be_left_out_are_reported(file_with, monkeypatch):
    found = Mock(other_count=1, functions=[b"code"], left_out=["an index"], version=9)
    monkeypatch.setattr("deploy.backups.verify.read_through", Mock(return_value=found))
    read_source(BackupSource("backup", (file_with(b""),)), reported := Progress(), ())
    assert reported.notes[0].startswith("dump.rdb: 1 keys, 1 function libraries, ")
    assert reported.notes[1:] == ["  would be left out: an index"]


def test_the_fields_of_a_file_are_read_without_its_end(file_with):
    assert read_aux(file_with(rdb("monday", {b"field": b"value"})[:-9]))[b"field"] == b"value"


def test_an_export_has_all_keys_and_no_users(file_with):
    plain = rdb("monday")
    assert b"".join(exported(file_with(plain))) == plain

    private = ClusterState({"shop": "on #hash"}).to_aux() | {SLOTS_ARRIVING: b"1"}
    export = file_with(b"".join(exported(file_with(with_expired_key(private)))))
    assert (read_aux(export)[NAMES_FIELD], private.keys() & read_aux(export).keys()) == (OWN_NAMES, set())
    assert read_through(export, lambda _: None).other_count == 1


def test_the_snapshot_of_a_clusters_log_is_marked_and_keeps_all_keys(file_with):
    marked = file_with(b"".join(marked_as_stored(file_with(with_expired_key({})))))
    assert read_aux(marked)[NAMES_FIELD] == STORED_NAMES
    assert read_through(marked, lambda _: None).other_count == 1
