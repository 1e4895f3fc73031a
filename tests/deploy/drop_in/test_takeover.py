"""What a start does to the files, without processes. tests/cluster/test_drop_in_data.py has those."""

import json
import shutil
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
import trio

from client.errors import Failed
from client.ports import free_port
from deploy.drop_in import survey
from deploy.drop_in.former_data import put_back
from deploy.drop_in.preset import preset_beside
from deploy.drop_in.takeover import Takeover
from deploy.launch.read import read_given_file
from deploy.local.life import Stage
from deploy.local.record import ClusterRecord, read_record, write_record
from node.config.config import Config, StartError
from node.persistence.after_drop_in import LABEL_FIELD, check_after_drop_in
from node.persistence.redis_files import RedisFiles, digest_of, folder_digest
from node.snapshots.disk import Files
from tests.cluster.asking import last
from tests.support.dump_files import rdb
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs
from tests.support.specs import facts_of, settings

RECORD = ClusterRecord(1, 0, 7000, 6379, settings=preset_beside(settings()), formed=True)


class Home:
    """Redis's `dir` is `data`, with the dump of Monday."""

    def __init__(self, folder):
        self.data, self.directory, self.conf = folder / "data", folder / "cluster", folder / "redis.conf"
        self.data.mkdir()
        self.dump, self.log = self.data / "dump.rdb", self.data / "appendonlydir"
        self.dump.write_bytes(rdb("monday"))
        self.configure()
        self.notes = []
        self.cluster = SimpleNamespace(reporter=SimpleNamespace(note=self.notes.append))

    def configure(self, *lines):
        self.conf.write_text("\n".join([f"port {free_port()}", f"dir {self.data}", *lines, ""]))

    def write_log(self, name="appendonly.aof"):
        self.log.mkdir(exist_ok=True)
        (self.log / f"{name}.1.base.rdb").write_bytes(rdb("logged"))
        (self.log / f"{name}.manifest").write_text(f"file {name}.1.base.rdb seq 1 type b\n")

    def prepare(self, *restore):
        known = read_record(self.directory)
        options = {"drop_in": True, "file": read_given_file(self.conf, settings()), "restore": restore}
        facts = facts_of(known and known.plan(self.directory), directory=self.directory, **options)
        takeover = Takeover(facts, known, Stage.CREATING if known is None else Stage.STARTING)

        plan = RECORD.plan(self.directory)
        (self.directory / "node-7000").mkdir(parents=True, exist_ok=True)
        write_record(self.directory, RECORD)
        with ExitStack() as stack:
            takeover.open(plan, self.cluster.reporter, stack)
            takeover.prepare(plan, self.cluster.reporter)
        return takeover

    def start(self):
        takeover = self.prepare()
        takeover.on_open(self.cluster)
        trio.run(takeover.before_ready, self.cluster)
        return takeover

    def names(self):
        return {str(each.relative_to(self.data)) for each in self.data.rglob("*") if each.is_file()}

    def start_node(self):
        check_after_drop_in(RedisFiles.of(Config.load(self.conf)), Files())


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setattr(survey, "has_lost_members", lambda _: False)  # no process writes a state file
    return Home(tmp_path)


def test_the_same_file_is_a_rival_once_it_has_been_renamed(home):
    assert home.start().imported == home.dump
    assert home.names() == {"dump.rdb.before-grapevine", "dump.rdb.taken-over"}
    marker = json.loads((home.data / "dump.rdb.taken-over").read_text())
    assert marker == {"format": 1, "directory": str(home.directory)}

    shutil.copy(f"{home.dump}.before-grapevine", home.dump)
    with pytest.raises(Failed, match=f"add --restore {home.dump}"):
        home.start()


@pytest.mark.parametrize("others", [[], ["a.aof"]])
def test_a_first_start_that_no_client_has_used_gives_redis_its_files_back(home, others):
    for name in ("appendonly.aof", *others):
        home.write_log(name)
    home.configure("appendonly yes")
    before = home.names()

    takeover = home.start()
    assert takeover.imported == (home.log / "appendonly.aof.manifest" if others else home.log)
    assert home.names() & before == {each for each in before if "/a.aof" in each}
    takeover.undo_first_start(home.cluster)
    assert home.names() == before


@needs(SYSTEM)
def test_after_the_takeover_another_server_at_its_port_makes_no_trial(home):
    home.start()
    with RedisServer() as other:
        assert last(other.port, "CONFIG SET requirepass unknown") == "OK"
        home.configure(f"port {other.port}")
        assert list(home.start().describe()) == []

        home.dump.write_bytes(rdb("tuesday"))  # it may be that server's
        assert "trial" in "".join(home.start().describe())


def test_a_file_that_changes_during_the_start_stays(home):
    takeover = home.prepare()
    home.dump.write_bytes(rdb("tuesday"))
    with pytest.raises(Failed, match="has changed during this start"):
        takeover.on_open(home.cluster)
    assert home.names() == {"dump.rdb"}


def test_redis_must_have_data_that_can_be_read(home):
    home.configure("appendonly yes")
    (home.data / "appendonly.aof").touch()
    with pytest.raises(Failed, match="before version 7"):
        home.start()

    shutil.rmtree(home.data)
    with pytest.raises(Failed, match="cannot look for Redis's data"):
        home.start()


def test_the_marker_follows_dbfilename_but_not_dir(home):
    home.start()
    home.configure("dbfilename other.rdb")
    home.start()
    marker = home.data / "other.rdb.taken-over"
    assert list(home.data.glob("*.taken-over")) == [marker]

    home.data = home.data.with_name("second")
    home.data.mkdir()
    home.configure()
    with pytest.raises(Failed, match=f"delete {marker}"):
        home.start()
    marker.unlink()
    home.start()
    assert home.names() == {"dump.rdb.taken-over"}


def test_a_directory_may_move_but_its_copy_is_refused(home):
    home.start()
    first = home.directory
    home.directory = shutil.copytree(first, first.with_name("copy"))
    with pytest.raises(Failed, match=f"Start with --dir {first}"):
        home.start()

    shutil.rmtree(first)
    assert survey.marked_directory(Config.load(home.conf)) is None
    home.start()
    assert survey.marked_directory(Config.load(home.conf)) == home.directory

    shutil.rmtree(home.directory)
    with pytest.raises(Failed, match="which is gone"):
        home.start()


def test_a_copy_of_a_folder_with_both_directories_is_on_its_own(home):
    home.directory = home.data / ".cluster"
    home.start()
    home.data = shutil.copytree(home.data, home.data.with_name("copy"))
    home.configure()
    assert survey.marked_directory(Config.load(home.conf)) == home.data / ".cluster"


def test_an_unfinished_restore_gives_the_nodes_their_files_back(home):
    home.start()
    snapshot = home.directory / "node-7000/dump.rdb"
    snapshot.write_bytes(content := rdb("own"))

    [part] = home.prepare(snapshot).source.parts
    assert (snapshot.exists(), part.path.read_bytes()) == (False, content)
    snapshot.write_bytes(rdb("part"))
    snapshot.with_name("appendonlydir").mkdir()

    assert [put_back(RECORD, home.directory) for _ in range(2)] == [True, False]
    assert (list(snapshot.parent.iterdir()), snapshot.read_bytes()) == ([snapshot], content)
    assert list(home.directory.glob("former-*")) == []


def write_older_record(home, **fields):
    """As 0.11 did. tests/cluster/test_drop_in_upgrade.py has the records of the last release."""
    home.directory.mkdir()
    write_record(home.directory, RECORD)
    record = {"format": 1, "name": "dump.rdb", "redis_path": str(home.dump), "keeps_path": True}
    (home.directory / "redis-dump.json").write_text(json.dumps(record | fields))


def test_without_a_history_redis_log_counts_as_outdated(home):
    home.write_log()
    home.configure("appendonly yes")
    write_older_record(home, own=[[digest_of(home.dump), 0]])

    home.start()
    assert not any(each.exists() for each in (home.dump, home.log, home.directory / "redis-dump.json"))


def test_an_older_load_that_was_interrupted_must_be_repeated(home):
    write_older_record(home, own=[[digest_of(home.dump), 0]], loading="/backup.rdb")
    with pytest.raises(Failed, match=r"add --restore /backup\.rdb"):
        home.start()


def test_a_node_refuses_only_its_own_marker(home):
    home.start()
    with pytest.raises(StartError, match=f"grapevine backup --dir {home.directory} .* delete {home.dump}"):
        home.start_node()

    home.configure("dbfilename other.rdb")
    home.start_node()


def test_a_node_loads_no_log_that_a_drop_in_has_replaced(home):
    home.write_log()
    home.configure("appendonly yes")
    home.start_node()
    assert home.log.exists()

    def label(digest):
        return {LABEL_FIELD: json.dumps({"position": {}, "replaces": [digest]}).encode()}

    home.dump.write_bytes(rdb("later", label("of an earlier log")))
    with pytest.raises(StartError, match="Either may be the newer"):
        home.start_node()

    home.dump.write_bytes(rdb("later", label(folder_digest(home.log))))
    home.start_node()
    assert not home.log.exists()
