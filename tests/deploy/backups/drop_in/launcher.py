"""What the start and the stop of a drop-in do with its files. No process runs."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from client.errors import Failed
from client.ports import free_port
from deploy.backups.data_survey import examine_file
from deploy.backups.dump_at_start import DumpAtStart
from deploy.backups.dump_at_stop import DumpAtStop
from deploy.backups.start_data import for_new_drop_in
from deploy.local.drop_in import preset_beside
from deploy.local.life import Stage
from deploy.local.record import ClusterRecord
from deploy.local.wanted_cluster import UpOptions
from gossip.saved_state import SavedState
from gossip.state import STATE_FILE, encode_state
from node.config.config import Config
from tests.support.dump_files import FILES, NAME, DropInFiles, node_rdb
from tests.support.waiting import LIMIT_S

PORTS = (7000, 7001)
NODE_FILES = [f"cluster/node-{each}/{NAME}" for each in PORTS]
FORMER_FILES = [f"cluster/former-node-{each}/{NAME}" for each in PORTS]


class Launcher(DropInFiles):
    """The launcher's steps around a primary and its replica."""

    def __init__(self, home, **options):
        super().__init__(home, **options)
        self.port = free_port()  # of Redis
        self.settings = ()
        self.said = ""

    def known(self, router_port=0):
        settings = (*preset_beside(self.settings), *self.settings)
        return ClusterRecord(1, 1, PORTS[0], router_port or self.port, formed=True, settings=settings)

    def run_until(self, day, offset):
        """Both nodes have saved that day, and have ended."""
        for port in PORTS:
            self.save(day, offset, port)
            state = SavedState(False, f"{port}" * 10, "c" * 40, registers={}, shard_id="a")
            self.snapshot(port).with_name(STATE_FILE).write_bytes(encode_state(state.to_plain()))

    def cluster(self, failure=""):
        return SimpleNamespace(plan=self.known().plan(self.directory), reporter=Mock(), failure=failure)

    def stop(self, *shutdown, saves=True, failure=""):
        cluster = self.cluster(failure)
        trio.run(
            DumpAtStop().after_nodes_end, cluster, SimpleNamespace(shutdown=shutdown or None, saves=saves)
        )
        self.said = "\n".join(each.args[0] for each in cluster.reporter.note.call_args_list)

    def start(self, origin=Stage.STARTING, router_port=0, lines=None, **options):
        """Returns after the files are prepared. A refusal must have changed none."""
        conf = self.home / "redis.conf"
        conf.write_text("\n".join(lines or [f"port {self.port}", f"dir {self.home}"]))
        options = UpOptions(self.directory, **{"drop_in": True, "config_file": conf, **options})
        known = self.known(router_port)
        start = DumpAtStart(options, known.plan(self.directory), Config.load(None, known.settings), origin)

        before = self.days()
        if origin is Stage.CREATING:
            start.examine(None, for_new_drop_in(options, Config.load(conf, ()), is_retry=False))
        else:
            start.examine(known, None)
        assert self.days() == before

        start.prepare(reporter := Mock())
        self.said = "\n".join([*start.notes, *(each.args[0] for each in reporter.note.call_args_list)])
        return start

    def loads(self, **options):
        """The file that a start loads, by its path below `home`; '' for those of the nodes."""
        start = self.start(**options)
        assert start.holds_clients == start.loads_backup == bool(self.record.loading)
        return self.record.loading.removeprefix(f"{self.home}/")

    def refusal(self, **options):
        before = self.days(), self.record
        with pytest.raises(Failed) as caught:
            self.start(**options)
        assert (self.days(), self.record) == before
        return str(caught.value)


def stopped_on_monday(home, **options):
    made = Launcher(home, **options)
    made.run_until("monday", 10)
    made.install_dump("monday", 10)
    made.change_record(stopped_files=made.record.node_files)
    return made


def flipped(content):
    return content[:-12] + bytes([content[-12] ^ 1]) + content[-11:]


async def until_ready(drop_in, start):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(start.run, drop_in.cluster())
        await wait_all_tasks_blocked()
        await start.before_clients(drop_in.cluster())
        with trio.fail_after(LIMIT_S):
            await start.before_ready(drop_in.cluster())
        nursery.cancel_scope.cancel()


def write_log(drop_in, port, commands, base=None):
    folder = drop_in.snapshot(port).with_name("appendonlydir")
    drop_in.put(folder / "appendonly.aof.1.base.rdb", base or node_rdb("logged", 30))
    drop_in.put(folder / "appendonly.aof.1.incr.aof", commands)
    lines = "file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n"
    drop_in.put(folder / "appendonly.aof.manifest", lines.encode())
    return folder


def digest_of(path):
    return examine_file(path, FILES).digest


def redis_with_log(drop_in):
    """The lines of a Redis that has a log, and that log."""
    drop_in.put(drop_in.home / "appendonlydir/appendonly.aof.manifest", b"")
    return [f"port {drop_in.port}", f"dir {drop_in.home}", "appendonly yes"], drop_in.home / "appendonlydir"
