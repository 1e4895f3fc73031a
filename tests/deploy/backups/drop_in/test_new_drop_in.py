"""A new drop-in among other files."""

from dataclasses import replace
from pathlib import Path

import pytest

from client.errors import Failed
from deploy.backups.dump_at_start import DumpAtStart
from deploy.backups.start_data import for_new_drop_in
from deploy.local.first_start import mark_opened
from deploy.local.life import Stage
from deploy.local.plan import PlanError
from deploy.local.wanted_cluster import UpOptions
from node.config.config import Config
from router.dump.history import DataHistory, read_history, write_history
from router.dump.record import DumpRecord, Stamp, stamp_of, write_dump_record
from tests.deploy.backups.drop_in.launcher import PORTS, stopped_on_monday
from tests.support.dump_files import NAME, fetched_rdb, rdb


def choice_for_new(drop_in, *settings, is_retry=False, **options):
    redis = Config.load(None, [f"dir={drop_in.home}", *settings])
    return for_new_drop_in(UpOptions(drop_in.directory, **options), redis, is_retry=is_retry).choice


def test_a_directory_of_redis_that_is_missing_does_not_pass_for_an_empty_one(new):
    with pytest.raises(PlanError, match="cannot look for Redis's data"):
        choice_for_new(new, f"dir={new.home}/unmounted")
    assert choice_for_new(new, f"dir={new.home}/unmounted", restore=(Path("backup"),)).takes_restore


def test_without_a_dbfilename_the_folder_of_the_dump_is_no_data(drop_in):
    assert choice_for_new(drop_in, "dbfilename=", is_retry=True).load is None


def test_a_first_start_that_is_repeated_may_write_over_its_own_files(drop_in):
    assert choice_for_new(drop_in, is_retry=True).load.path == drop_in.dump


@pytest.mark.parametrize("record", ["lost", "of another dump", "of a save that was killed"])
def test_a_dump_in_our_directory_counts_unless_the_record_calls_it_a_copy(tmp_path, record):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    is_copy = record == "of a save that was killed"
    drop_in.change_record(own=(Stamp("another", 0), *drop_in.record.own * is_copy))
    if record == "lost":
        (drop_in.directory / "redis-dump.json").unlink()
    load = choice_for_new(drop_in, is_retry=True).load
    assert (load and load.path) == (None if is_copy else drop_in.dump)


def test_the_owner_chooses_between_such_a_dump_and_the_data_of_redis(new):
    new.put(ours := new.directory / "for-redis" / NAME, fetched_rdb("ours", a=1))
    new.put(new.dump, rdb("redis"))
    with pytest.raises(Failed, match=f"To start with the dump, add --restore {ours}$"):
        choice_for_new(new)


@pytest.mark.parametrize("is_trial", [True, False])
def test_a_new_cluster_takes_nothing_over_from_the_records_of_an_earlier_one(drop_in, is_trial):
    for port in PORTS:
        drop_in.snapshot(port).unlink()
    write_history(drop_in.directory, DataHistory(has_dump=False))
    drop_in.start(Stage.CREATING, drop_in.port + is_trial)
    record = drop_in.record
    assert (record.own, record.node_files, record.original) == ((), {}, stamp_of(drop_in.dump))
    assert record.keeps_path != is_trial


def test_a_new_cluster_does_not_delete_the_dump_that_it_is_about_to_load(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    for port in PORTS:
        drop_in.snapshot(port).unlink()
    mark_opened(drop_in.directory, "")
    assert drop_in.start(Stage.CREATING, has_dump=False).data.choice.load.path == drop_in.dump
    assert drop_in.dump.exists()


@pytest.mark.parametrize("origin", [Stage.CREATING, Stage.STARTING])
def test_without_a_file_or_a_recorded_path_redis_has_saved_in_the_present_directory(new, monkeypatch, origin):
    monkeypatch.chdir(new.home)
    recorded = f"{new.home}/earlier/{NAME}" * (origin is Stage.CREATING)
    for drop_in, path in ((False, recorded), (True, str(new.dump))):
        write_dump_record(new.directory, DumpRecord(NAME, recorded))
        new.start(origin, config_file=None, drop_in=drop_in, keeps_dump_path=False)
        assert (new.record.redis_path, read_history(new.directory).restored) == (path, {})


@pytest.mark.parametrize("options", [{"keeps_dump_path": True}, {"has_dump": True}])
def test_only_a_drop_in_with_a_dbfilename_has_a_dump(new, options):
    new.settings = ("dbfilename=",)
    option = "--dump" if "has_dump" in options else "--keep-dump-path"
    with pytest.raises(Failed, match=f"^{option} needs --drop-in"):
        new.start(Stage.STARTING, **options)


def test_another_cluster_reads_no_file_of_a_drop_in_and_holds_no_clients(drop_in):
    (drop_in.directory / "redis-dump.json").write_text("nonsense")
    options = UpOptions(drop_in.directory, config_file=drop_in.home / "missing", restore=(Path("backup"),))
    plan = replace(drop_in.known(), settings=()).plan(drop_in.directory)
    start = DumpAtStart(options, plan, Config.load(None, ()), Stage.CREATING)
    start.examine(None, None)
    assert (start.data.choice.takes_restore, start.holds_clients) == (True, False)
