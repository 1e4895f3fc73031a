"""The files of a drop-in, with real nodes in the test's process."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Self

import trio

from client.ports import free_port
from client.topology import Address
from node.config.siblings import LAUNCHER_LOCK
from router.server import build_parser, make_router
from tests.node.follow.clusters import run, start_ours
from tests.support import timings
from tests.support.dump_files import NAME, DropInFiles
from tests.support.waiting import until

KEYS = ("b", "a")  # one for each of two shards
RULES, NO_RULES = "save=3600 1", "save="


def day_in(path: Path) -> str:
    """The days that a file holds, each once; '' if it does not exist."""
    text = path.read_bytes().decode("latin-1") if path.exists() else ""
    return " ".join(sorted(set(re.findall(r"<([a-z]{3,})>", text))))


class RunningDropIn(DropInFiles):
    """Its nodes hold Monday's data, and have saved nothing."""

    async def start(self, nursery: trio.Nursery, *settings: str, shards: int = 1, **options: bool) -> Self:
        (self.home / "nodes").mkdir()
        ours = await start_ours(nursery, self.home / "nodes", shards, RULES, *settings, **options)
        self.nodes, self.addresses = ours.nodes, ours.addresses
        for port in (each.port for each in self.addresses):
            (self.directory / f"node-{port}").symlink_to(self.home / "nodes" / str(port))
        await self.write("monday")
        return self

    async def start_router(self, nursery: trio.Nursery, *settings: str) -> Address:
        (self.directory / LAUNCHER_LOCK).touch()
        port = free_port()
        words = [f"--port={port}", f"--join={self.addresses[0]}", f"--dir={self.directory}/router-{port}"]
        settings = (*timings.settings(), "router-mode=proxy", "router-hide-cluster=yes", RULES, *settings)
        self.router = make_router(
            build_parser().parse_args([*words, *(f"--set={each}" for each in settings)])
        )

        await nursery.start(self._run_router)
        await until(lambda: self.router.service.topology.slots_assigned() == 16384)
        return Address("127.0.0.1", port)

    async def _run_router(self, task_status: trio.TaskStatus[None]) -> None:
        async def run_shielded(task_status: trio.TaskStatus[int]) -> None:
            with running:
                await self.router.run(task_status=task_status)

        running = trio.CancelScope(shield=True)  # closing a connection may start a task
        async with trio.open_nursery() as nursery:
            try:
                await nursery.start(run_shielded)
                task_status.started()
                await trio.sleep_forever()
            finally:
                running.cancel()
                self.router.pump.close_all()

    async def write(self, day: str) -> None:
        await run(self.addresses[0], *(f"SET {key} <{day}>" for key in KEYS))

    def file_of(self, node: int, suffix: str = "") -> Path:
        return self.snapshot(self.addresses[node].port).with_name(f"{NAME}{suffix}")

    def saved_days(self) -> list[str]:
        """What a restart of each node would load."""
        return [day_in(self.file_of(each)) for each in range(len(self.nodes))]

    def save_counts(self) -> list[int]:
        return [dict(each.persistence.info_fields())["rdb_saves"] for each in self.nodes]
