"""A real client library as a producer. It runs in a program of its own:

    PROGRAM cluster|plain HOST:PORT,... KEY...

The program pushes the numbers from 0 to each list, ten a second. When its input ends, it awaits the open
requests and exits. It prints a line for each event, in which SHARD is the position of the key:

    begin SHARD NUMBER
    ok SHARD NUMBER
    error|closed|timeout SHARD NUMBER TEXT
"""

import subprocess
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trio

from chaos.hiccups.ledger import Failure, Job
from chaos.hiccups.producers import Producer
from chaos.launching import ServerFailed
from chaos.scenarios.watch import Way
from deploy.local.spawn import describe_exit


class Library(Producer):
    """Runs `command`, and appends its error output to `log`. `run` raises ServerFailed if it crashes."""

    def __init__(self, way: Way, keys: Sequence[bytes], command: Sequence[str], log: Path) -> None:
        super().__init__(way, keys)
        place = ["plain", str(way.endpoint)] if way.endpoint else ["cluster", ",".join(map(str, way.members))]
        self._argv = [*command, *place, *(key.decode() for key in keys)]
        self._log = log

    async def _produce(self) -> None:
        with self._log.open("ab") as log:
            start = partial(
                trio.run_process, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, check=False
            )
            async with trio.open_nursery() as nursery:
                process = await nursery.start(start, self._argv)
                async with process.stdin, process.stdout:
                    nursery.start_soon(self._close_when_stopped, process.stdin)
                    await self._read(process.stdout)

                status = await process.wait()
                if status or not self._stopped.is_set():
                    raise ServerFailed(f"a client {describe_exit(status)}: see {self._log}")

    async def _close_when_stopped(self, stream: trio.abc.SendStream) -> None:
        await self._stopped.wait()
        await stream.aclose()

    async def _read(self, stream: trio.abc.ReceiveStream) -> None:
        rest = b""
        async for data in stream:
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                self._note(*line.decode().split(" ", 3))

    def _note(self, event: str, shard: str, number: str, text: str = "") -> None:
        job = Job(int(shard), int(number))
        if event == "begin":
            self._ledger.begin(job, trio.current_time())
        elif event == "ok":
            self._ledger.succeed(job, trio.current_time())
        else:
            self._ledger.fail(job, Failure(event), text)
