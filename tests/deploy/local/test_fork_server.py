"""deploy/local/fork_server.py: forked nodes are nodes as any other."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from client.ports import free_port

SCRIPT = """
import sys, trio
from pathlib import Path
from deploy.local.fork_server import ForkServer

server = ForkServer.fork()

async def main():
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.run)
        here = Path(sys.argv[1])
        version = await server.start(["--version"], here / "version.log")
        wrong = await server.start(["node", "--port", "none"], here / "wrong.log")
        node = await server.start(["node", "--port", sys.argv[2], "--dir", str(here)], here / "node.log")
        print(await version.wait(), await wrong.wait())
        try:
            await server.start(["--version"], here / "no" / "such")
        except FileNotFoundError as error:
            print(error.filename)
        with trio.fail_after(30):
            while "ready" not in (here / "node.log").read_text():
                await trio.sleep(0.02)
        node.terminate()
        print(await node.wait())
        nursery.cancel_scope.cancel()

trio.run(main)
"""


@pytest.mark.extended
def test_a_forked_process_runs_logs_and_exits(tmp_path: Path) -> None:
    words = [sys.executable, "-c", SCRIPT, str(tmp_path), str(free_port())]
    run = subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)
    assert run.stderr == ""
    assert run.stdout.splitlines() == ["0 2", str(tmp_path / "no" / "such"), "0"]
    assert (tmp_path / "version.log").read_text().startswith("grapevine ")
    assert "--port" in (tmp_path / "wrong.log").read_text()


SHOWS_NODE = """
import os, signal, sys, trio
from pathlib import Path
from deploy.local.fork_server import ForkServer

Path("/proc/self/comm").write_text("launcher's name")
server = ForkServer.fork()

async def main():
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.run)
        log = Path(sys.argv[1], "node.log")
        node = await server.start(["node", "--port", sys.argv[2], "--dir", sys.argv[1]], log)
        try:
            while not log.read_text():
                await trio.sleep(0.02)
            node.send_signal(signal.SIGSTOP)  # so that its descriptors stay
            print(*(os.path.realpath(each) for each in Path(f"/proc/{node.pid}/fd").iterdir()))
            print(Path(f"/proc/{node.pid}/comm").read_text(), end="")
        finally:
            node.kill()
        await node.wait()
        nursery.cancel_scope.cancel()

trio.run(main)
"""


@pytest.mark.extended
def test_a_forked_process_has_nothing_that_a_spawned_one_lacks(tmp_path: Path) -> None:
    words = [sys.executable, "-c", SHOWS_NODE, str(tmp_path), str(free_port())]
    with (tmp_path / "owners.lock").open("w") as lock:
        shown = subprocess.check_output(words, text=True, timeout=60, pass_fds=[lock.fileno()])

    assert "node.log" in shown
    assert "owners.lock" not in shown
    assert shown.splitlines()[-1] == Path(sys.executable).name
