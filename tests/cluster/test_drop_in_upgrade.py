"""The directories that drop-ins of the last release have written, with their dump at Redis's path."""

import shlex
import shutil
import subprocess
from contextlib import ExitStack

import pytest

from client.ports import free_ports
from tests.cluster.asking import last
from tests.cluster.dumping import day_at, day_in, dump_of_redis, write_day
from tests.cluster.killed_start import killed_starts
from tests.cluster.two_versions import NEW, OLD, DropIn, needs_release
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs

pytestmark = [pytest.mark.slow, pytest.mark.long, needs_release, needs(SYSTEM)]

LOG = "appendonly yes"


class Older(DropIn):
    """It has taken over the day `move`, and written the day `later`."""

    def begin(self, *lines, options=(), old_options=("--keep-dump-path",)):
        self.port, self.dump = self.router[1], self.folder / "dump.rdb"
        logging = ("--appendonly", "yes" if LOG in lines else "no", "--appendfsync", "always")
        with RedisServer("--dir", str(self.folder), *logging) as redis:
            write_day(redis.port, "move")
            last(redis.port, "SAVE")

        self.old_options = old_options
        self.create(OLD, *lines, options=options)
        write_day(self.port, "later")

    def refusal(self, *options):
        words = ("up", "--drop-in", "--detach", "--config", self.conf, *options)
        return " ".join(self.run(NEW, *words, status=1).split())

    def start_node(self):
        self.nodes = [self.router]
        self.start(self.router, NEW.argv("node", self.conf))
        self.wait(lambda: self.ask("PING") is True, "the node")

    def loadable_files(self):
        """What Redis or a backup job would find."""
        paths = (self.dump, self.folder / "appendonlydir", self.home / "for-redis/dump.rdb")
        return [each for each in paths if each.exists()]


@pytest.fixture
def server(tmp_path):
    with ExitStack() as stack:
        yield Older(stack, tmp_path / "redis", replicas=0)


@pytest.mark.parametrize(
    ("lines", "options", "old_options"),
    [
        ((), ("--replicas", 1), ("--keep-dump-path",)),
        ((LOG,), ("--shards", 2, "--at-rest-encryption"), ("--keep-dump-path",)),
        ((LOG, 'save ""'), (), ("--no-keep-dump-path",)),
        ((), ("--shards", 2), ("--no-dump",)),
    ],
    ids=["replica", "shards-log-encrypted", "for-redis", "no-dump"],
)
def test_its_directory_opens_whole(server, lines, options, old_options):
    port = ("--port", free_ports(2).start)
    server.begin(*lines, "user app on >secret ~* +@all", options=(*port, *options), old_options=old_options)
    assert server.ask("NAMESPACE SET made PREFIX made:") == "OK"
    assert server.ask("SET made:a 1") is True
    namespaces = server.ask("NAMESPACE LIST")

    for day in ("later", "again"):
        assert "warning" not in server.cold_start(NEW)
        assert (day_at(server.port), server.ask("GET made:a")) == (day, "1")
        assert server.ask("NAMESPACE LIST") == namespaces
        assert last(server.port, "AUTH app secret") == "OK"
        assert server.loadable_files() == []
        write_day(server.port, "again")


def words_of_unit(server):
    """The command line of the last release's unit, with the test's paths."""
    unit = (OLD.tree / "deploy/grapevine-drop-in.service").read_text()
    line = unit.partition("ExecStart=")[2].partition("\n")[0]
    line = line.replace("%E/redis/redis.conf", str(server.conf))
    return shlex.split(line.replace("%S/grapevine-drop-in", str(server.home)))[1:]


def test_the_unit_names_both_ways_and_the_cluster_can_stay(server):
    server.begin(LOG)
    assert "Stop it, and start it again" in " ".join(server.run(NEW, "restart", status=1).split())
    server.run(NEW, "down")

    words = words_of_unit(server)
    said = " ".join(NEW.run(*words, status=2).split())
    assert f"grapevine backup --dir {server.home} --to FILE.rdb" in said
    assert "grapevine node redis.conf" in said

    words.remove("--keep-dump-path")
    NEW.run(*words, "--detach")
    write_day(server.port, "job")
    server.run(NEW, "backup", "--to", backup := server.folder / "backup.rdb")
    assert day_in(backup) == "job"


@pytest.mark.parametrize("lines", [(), (LOG,), (LOG, 'save ""')], ids=["rules", "log", "only-log"])
def test_the_node_can_take_its_place_and_keep_the_job(server, lines):
    server.begin(*lines, options=("--port", free_ports(2).start, "--shards", 2))
    server.run(NEW, "down")

    for day in ("later", "node"):
        server.start_node()
        assert day_at(server.port) == day
        write_day(server.port, "node")

    assert server.ask("SAVE") is True
    assert day_in(server.dump) == "node"


def test_the_node_refuses_a_log_that_redis_has_written_since(server):
    server.begin(LOG)
    server.run(NEW, "down")
    logging = ("--appendonly", "yes", "--appendfsync", "always", "--save", "")
    with RedisServer("--dir", str(server.folder), *logging) as redis:
        write_day(redis.port, "redis")

    assert "Either may be the newer" in " ".join(NEW.run("node", server.conf, status=1).split())
    assert f"--restore {server.folder}/appendonlydir" in server.refusal()


def copy_in(server):
    dump_of_redis(server.dump, "copied")


def lose_snapshots(server):
    next(server.home.glob("node-*/dump.rdb")).unlink()


def lose_directories(server):
    for folder in server.home.glob("node-*"):
        shutil.rmtree(folder)


@pytest.mark.parametrize(
    ("harm", "day"), [(copy_in, "copied"), (lose_snapshots, "later"), (lose_directories, "later")]
)
def test_a_dump_that_the_nodes_lack_needs_restore(server, harm, day):
    server.begin()
    server.run(OLD, "down")
    harm(server)

    assert f"--restore {server.dump}" in server.refusal()
    server.run(NEW, "up", "--drop-in", "--detach", "--config", server.conf, "--restore", server.dump)
    assert day_at(server.port) == day
    assert server.loadable_files() == []


def test_its_restore_may_stay_and_it_can_go_back(server, tmp_path):
    dump_of_redis(export := tmp_path / "export.rdb", "export")
    server.begin(options=("--restore", export))
    subprocess.run(["redis-cli", "-p", str(server.port), "--rdb", export], capture_output=True, check=True)

    for version in (NEW, OLD, NEW):
        write_day(server.port, version.number)
        assert "--restore is not repeated" in server.cold_start(version)
        assert day_at(server.port) == version.number


def test_a_new_launcher_leaves_the_dump_to_routers_that_run(server):
    server.begin()
    server.replace_launcher(NEW)
    assert server.ask("SAVE") is True
    assert day_in(server.dump) == "later"

    write_day(server.port, "last")
    server.cold_start(NEW)
    assert (day_at(server.port), server.loadable_files()) == ("last", [])


def test_the_first_start_may_be_killed_at_any_step(server):
    server.begin(LOG)
    server.run(OLD, "down")

    words = ["up", "--drop-in", "--config", server.conf, "--dir", server.home]
    for _ in killed_starts(server.folder, words, at_least=5):
        server.up(NEW)
        assert (day_at(server.port), server.loadable_files()) == ("later", [])
