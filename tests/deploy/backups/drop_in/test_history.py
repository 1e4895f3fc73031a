"""What a start remembers, also of earlier versions."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from deploy.backups import start_data
from deploy.backups.data_choice import Choice, DataFile
from deploy.backups.start_data import for_other_cluster
from deploy.local.first_start import mark_opened
from deploy.local.life import Stage
from deploy.local.wanted_cluster import UpOptions
from gossip.state import STATE_FILE
from node.backups.dump_label import NOWHERE
from router.dump.history import DataHistory, read_history, write_history
from router.dump.record import Stamp
from tests.deploy.backups.drop_in.launcher import digest_of, flipped, redis_with_log, stopped_on_monday
from tests.support.dump_files import NAME, rdb


def test_the_backup_of_the_first_start_is_not_loaded_again_at_the_next_boot(new):
    start = new.start(Stage.CREATING, restore=(new.home / "backup",))
    history = read_history(new.directory)
    assert (history.first_restore, history.restored) == (f"{new.home}/backup", {f"{new.home}/backup": ""})
    assert (start.holds_clients, start.record, new.record.is_outdated) == (True, new.record, False)
    assert (new.directory / "for-redis").is_dir()

    new.run_until("monday", 10)
    assert new.loads(restore=(new.home / "backup",)) == ""
    assert read_history(new.directory).first_restore == history.first_restore


@pytest.mark.parametrize(
    ("mark", "formed", "first"),
    [("first", True, "first"), ("first", False, "first"), (None, True, ""), (None, False, "named")],
)
def test_without_a_history_the_first_backup_is_that_of_the_mark_or_of_an_unfinished_start(
    drop_in, monkeypatch, mark, formed, first
):
    monkeypatch.setattr(start_data, "choose_data", lambda _: Choice())
    if mark:
        mark_opened(drop_in.directory, mark)
    options, known = UpOptions(drop_in.directory, restore=(Path("named"),)), drop_in.known()
    found = for_other_cluster(options, replace(known, formed=formed)).found
    assert (found.is_new, found.first_restore) == (False, first)
    assert for_other_cluster(options, None).found.is_new


@pytest.mark.parametrize("has_original", [True, False])
def test_a_mark_with_the_path_of_redis_stands_for_that_one_file(drop_in, has_original):
    mark_opened(drop_in.directory, "backup")
    found = drop_in.start().data.found
    assert (found.first_restore, found.restored) == ("backup", {})

    write_history(drop_in.directory, DataHistory())
    mark_opened(drop_in.directory, str(drop_in.dump))
    drop_in.change_record(original=Stamp("of-redis", 0) if has_original else None)
    found = drop_in.start().data.found
    assert (found.first_restore, found.restored) == ("", {str(drop_in.dump): "of-redis" * has_original})


def test_without_a_history_the_files_of_redis_count_as_replaced(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    lines, log = redis_with_log(drop_in)
    drop_in.put(tmp_path / NAME, rdb("changed"))
    drop_in.change_record(original=Stamp("of-redis", 0))
    assert drop_in.start(lines=lines).data.found.replaces == (digest_of(log), "of-redis")
    assert f"{tmp_path / NAME} has changed" in drop_in.said

    drop_in.put(log / "appendonly.aof.manifest", b"later")
    drop_in.start(lines=lines)
    assert f"{log} has changed" in drop_in.said


def test_a_restore_replaces_the_present_files_of_redis_that_we_can_read(drop_in):
    lines, log = redis_with_log(drop_in)
    write_history(drop_in.directory, DataHistory(replaces=("earlier",)))
    drop_in.put(backup := drop_in.home / "backup.rdb", rdb("backup"))
    data = drop_in.start(lines=lines, restore=(backup,)).data
    unreadable = replace(data.found, of_redis=(*data.found.of_redis, DataFile(log, damage="unreadable")))
    assert replace(data, found=unreadable).history().replaces == (digest_of(log),)
    assert start_data._replaced_before_history(drop_in.record, [None, DataFile(log)]) == ()


def test_a_shard_of_the_last_dump_is_known_by_its_node_after_its_files_are_lost(drop_in):
    write_history(drop_in.directory, DataHistory())
    drop_in.run_until("tuesday", 20)
    assert drop_in.start().data.found.dumped == {"a": NOWHERE}

    write_history(drop_in.directory, DataHistory())
    drop_in.change_record(node_files={"node-7000": Stamp("gone", 0)})
    drop_in.snapshot().with_name(STATE_FILE).unlink()
    assert drop_in.start().data.found.dumped == {}


def test_a_stop_that_has_found_no_files_has_written_no_final_dump(drop_in):
    drop_in.change_record(stopped_files={}, node_files={})
    assert not drop_in.start().data.found.is_dump_final


def test_a_router_elsewhere_serves_no_data(drop_in, monkeypatch):
    monkeypatch.setattr("deploy.local.member_states._outsiders", lambda _: [SimpleNamespace(kind="router")])
    assert not drop_in.start().data.found.has_other_members


def test_what_is_known_of_one_place_says_nothing_of_a_file_in_another(drop_in):
    drop_in.put(path := drop_in.home / "other" / NAME, rdb("other"))
    drop_in.change_record(is_disputed=True)
    assert drop_in.loads(lines=[f"port {drop_in.port}", f"dir {path.parent}"]) == f"other/{NAME}"


def test_the_file_of_redis_is_loaded_if_it_is_copied_into_the_place_of_our_dump(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    for path in (tmp_path / NAME, drop_in.dump):
        drop_in.put(path, rdb("redis"))
    assert drop_in.loads() == f"cluster/for-redis/{NAME}"


def test_a_dump_that_moves_to_the_path_does_not_load_what_redis_has_left_there(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    drop_in.dump.unlink()
    drop_in.put(tmp_path / NAME, rdb("redis"))
    assert drop_in.loads(keeps_dump_path=True) == ""


def test_a_restore_needs_no_dump(drop_in):
    drop_in.put(backup := drop_in.home / "backup.rdb", rdb("backup"))
    drop_in.dump.unlink()
    assert drop_in.loads(restore=(backup,)) == backup.name


def test_the_damage_of_the_dump_is_not_that_of_a_backup_which_was_restored_before(drop_in):
    drop_in.put(backup := drop_in.home / "backup.rdb", rdb("backup"))
    write_history(drop_in.directory, DataHistory(restored={"another name": digest_of(backup)}))
    drop_in.put(drop_in.dump, flipped(rdb("copied")))
    assert drop_in.refusal(restore=(backup,)).endswith("To start without it, move that file away")


@pytest.mark.parametrize("has_file", [True, False])
def test_a_refusal_gives_the_whole_command_that_loads_the_dump(drop_in, has_file):
    drop_in.put(drop_in.dump, rdb(""))
    text = drop_in.refusal(**{} if has_file else {"config_file": None})
    conf = f" --drop-in --config {drop_in.home}/redis.conf" * has_file
    assert text.endswith(f"run: grapevine up --dir {drop_in.directory} --restore {drop_in.dump}{conf}")

    drop_in.put(drop_in.dump, b"nonsense")
    assert drop_in.refusal().endswith("move that file away")


@pytest.mark.parametrize("has_file", [True, False])
def test_the_nodes_files_are_found_by_the_names_that_they_have_now(drop_in, has_file):
    """A start with --config renames them later. Any other one has done so already."""
    known = drop_in.known()
    plan = replace(known, settings=(*known.settings, "dbfilename=new.rdb")).plan(drop_in.directory)
    options = UpOptions(drop_in.directory, config_file=Path("redis.conf") if has_file else None)
    data = start_data.for_stopped_drop_in(
        options, known, plan, None, before=drop_in.record, now=drop_in.record
    )
    assert [bool(each.copies) for each in data.found.nodes] == [has_file] * 2
