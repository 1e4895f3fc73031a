"""deploy/local/launcher.py with processes that misbehave. A whole cluster is the subject of
tests/deploy/commands/test_cluster_up.py."""

import os
import shutil
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from client.errors import Failed
from client.inspection.cluster_view import Row
from deploy.local import forming as module
from deploy.local.access.password import own_config, password_file
from deploy.local.child import Spawner
from deploy.local.launched import Launched
from deploy.local.launcher import Launcher, StartFailed
from deploy.local.life import Stage
from deploy.local.logs import LOG_BYTES_MAX
from deploy.local.node_directory import set_aside
from deploy.local.process_command import process_words
from deploy.local.record import ClusterRecord, read_record
from deploy.processes import identify, is_alive, send_signal
from deploy.spec.plan import ClusterPlan, ProcessPlan
from deploy.spec.settings import SharedSettings
from node.server import build_parser, load_config
from tests.support.waiting import until

IDLE = "import signal; signal.pause()"


class Notes:
    """Keeps what a launcher reports."""

    def __init__(self) -> None:
        self.texts: list[str] = []

    def progress(self, text: str, part: float | None = None) -> None:
        self.texts.append(text)

    def note(self, text: str) -> None:
        self.texts.append(text)

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        self.texts.append(f"ready with {len(rows)}")

    def failed(self, text: str) -> None:
        self.texts.append(text)


def launcher(
    directory: Path, programs: dict[str, str], notes: Notes, *, log_bytes_max: int = LOG_BYTES_MAX
) -> Launcher:
    """A launcher of a cluster of two nodes, each of which runs a program of its own."""

    def argv(plan: ClusterPlan, process: ProcessPlan) -> list[str]:
        return [sys.executable, "-c", programs[process.name]]

    record = ClusterRecord(2, 0, 1, 0)  # nobody answers on ports 1 and 2
    cluster = Launched(record.plan(directory), record, notes, Stage.CREATING)
    return Launcher(cluster, Spawner(argv=argv), log_bytes_max=log_bytes_max)


@pytest.mark.slow
async def test_a_process_that_ends_early_fails_the_start_with_its_own_words(tmp_path: Path) -> None:
    failing = "import sys; print('some noise'); print('node: port 2 is taken'); sys.exit(3)"
    running = launcher(tmp_path, {"node-1": IDLE, "node-2": failing}, Notes())
    with pytest.raises(StartFailed) as failure:
        await running.run()
    assert str(failure.value) == (
        f"node-2 ended with status 3: node: port 2 is taken (log: {tmp_path}/node-2/node.log)"
    )


@pytest.mark.slow
async def test_a_failed_start_leaves_no_process(tmp_path: Path) -> None:
    # The second one waits for the first one's pid, leaves it to us, and fails.
    pipe, pid_file = str(tmp_path / "pipe"), tmp_path / "pid"
    os.mkfifo(pipe)
    write_pid = f"import os, signal; open({pipe!r}, 'w').write(str(os.getpid())); signal.pause()"
    failing = f"import sys; open({str(pid_file)!r}, 'w').write(open({pipe!r}).read()); sys.exit(1)"
    running = launcher(tmp_path, {"node-1": write_pid, "node-2": failing}, Notes())
    with pytest.raises(StartFailed, match="it logged nothing"):
        await running.run()
    key = identify(int(pid_file.read_text()))
    assert key is None or not is_alive(key)
    record = read_record(tmp_path)
    assert record is not None
    assert record.started == ()
    assert not record.formed


@pytest.mark.slow
async def test_a_launcher_crash_does_not_stop_a_formed_cluster(tmp_path: Path) -> None:
    running = launcher(tmp_path, {"node-1": IDLE, "node-2": IDLE}, Notes())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(running.run)
        await until(lambda: len(running.cluster.record.started) == 2)
        running.cluster.stage = Stage.SERVING
        nursery.cancel_scope.cancel()
    keys = [each.key for each in running.cluster.record.started]
    assert all(is_alive(key) for key in keys)
    for key in keys:
        send_signal(key, signal.SIGKILL)
    for child in running.cluster.children:
        assert isinstance(child.process, trio.Process)
        with trio.fail_after(10):
            await child.process.wait()


@pytest.mark.slow
async def test_logs_are_kept_short(tmp_path: Path) -> None:
    # One write for each line, as a log does it: a rotation can cut between two writes.
    talking = "import os, time\nfor i in range(10**9):\n    os.write(1, b'line %d\\n' % i); time.sleep(.001)"
    running = launcher(tmp_path, {"node-1": talking, "node-2": IDLE}, Notes(), log_bytes_max=100)
    old, new = tmp_path / "node-1/node.log.1", tmp_path / "node-1/node.log"

    def rotated() -> tuple[str, str] | None:
        """The last old and the first new line. During a rotation the files begin alike, or one is empty."""
        before, after = (each.read_text().splitlines() if each.exists() else [] for each in (old, new))
        return (before[-1], after[0]) if before and after and before[0] != after[0] else None

    async with trio.open_nursery() as nursery:
        nursery.start_soon(running.run)
        last, first = await until(rotated)
        nursery.cancel_scope.cancel()
    assert int(first.split()[1]) >= int(last.split()[1])  # it goes on, in the other file
    assert not (tmp_path / "node-2/node.log.1").exists()


def test_files_in_the_directory_of_a_new_node_are_moved_and_not_deleted(tmp_path: Path) -> None:
    (directory := tmp_path / "node-1" / "backups").mkdir(parents=True)
    assert set_aside(directory.parent) is None
    (directory.parent / "dump.rdb").write_text("precious")
    aside = set_aside(directory.parent)
    assert aside is not None
    assert (aside / "dump.rdb").read_text() == "precious"
    assert list(directory.parent.iterdir()) == [directory]


@pytest.mark.slow
@pytest.mark.alone
async def test_a_start_waits_while_a_node_reads_its_files(tmp_path: Path, monkeypatch) -> None:
    figures = iter(range(30))
    monkeypatch.setattr(module, "bytes_read", lambda _pid: next(figures, 0) << 20)
    monkeypatch.setattr(module, "FORM_PER_PROCESS_MS", 0)
    monkeypatch.setattr(module, "FORM_MS", 400)  # less than the pauses between these polls take
    monkeypatch.setattr(module, "_poll", AsyncMock(return_value={}))
    with pytest.raises(StartFailed, match="did not get ready"):
        await launcher(tmp_path, {"node-1": IDLE, "node-2": IDLE}, Notes()).run()
    assert next(figures, None) is None


@pytest.mark.parametrize(
    ("text", "settings", "passwords"),
    [
        ("timeout 5", (), ("made", "made")),
        ("masteruser repl\nmasterauth own", (), ("made", "own")),
        ("requirepass own\nmasterauth own", (), ("own", "own")),
        ("user default off", (), ("", "")),
        ("timeout 5", ("requirepass=set", "masterauth=set"), ("set", "set")),
    ],
)
def test_the_generated_password_applies_beside_processes_conf(tmp_path, text, settings, passwords) -> None:
    own_config(tmp_path).write_text(text)
    password_file(tmp_path).write_text("made")
    plan = ClusterPlan(1, 0, 7000, 0, tmp_path, settings=SharedSettings(settings))
    words = process_words(plan, next(plan.nodes()))
    config = load_config(build_parser().parse_args(words[1:]))
    assert (config.text("requirepass"), config.text("masterauth")) == passwords
    assert "=made" not in " ".join(words)


@pytest.mark.slow
@pytest.mark.parametrize("is_moved", [False, True])
async def test_a_launcher_without_its_directory_leaves_the_nodes_running(tmp_path, nursery, is_moved) -> None:
    (directory := tmp_path / "cluster").mkdir()
    running = launcher(directory, {"node-1": IDLE, "node-2": IDLE}, Notes())

    async def remove() -> None:
        await until(lambda: (record := read_record(directory)) and len(record.started) == 2)
        running.cluster.stage = Stage.SERVING
        directory.rename(tmp_path / "moved")
        if not is_moved:
            shutil.rmtree(tmp_path / "moved")

    nursery.start_soon(remove)
    try:
        with pytest.raises(Failed, match="is gone") as caught:
            await running.run()
        assert [is_alive(each.key) for each in running.cluster.record.started] == [True] * 2
        assert " ".join(str(each.key.pid) for each in running.cluster.record.started) in str(caught.value)
    finally:
        for child in running.cluster.children:
            child.process.kill()
            await child.process.wait()


async def test_no_process_starts_without_the_directory_that_held_its_password(tmp_path) -> None:
    running = launcher(tmp_path / "gone", {"node-1": ""}, Notes())
    with pytest.raises(FileNotFoundError):
        await Spawner().spawn(running.cluster, next(running.cluster.plan.nodes()))
