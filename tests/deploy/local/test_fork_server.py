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
