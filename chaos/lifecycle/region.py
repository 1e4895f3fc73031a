"""One cluster, operated as its user would: with the `grapevine` command and ordinary connections."""

from __future__ import annotations

import os
import ssl
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import trio

from chaos.launching import run_command
from chaos.lifecycle.interruption import HIT, Interruption
from chaos.lifecycle.kinds import DATABASES
from chaos.lifecycle.model import Failure
from client.connection import Connection, NoAnswer
from client.inspection.health import CONVERGENCE, STATUS, find_troubles
from client.inspection.member_health import ProblemKind
from client.inspection.node_view import NodeView, observe_all
from client.login import Login, acting_as
from client.resp import ErrorReply
from client.tls import trusting, using_tls
from client.topology import Address
from deploy.local.access.password import read_password
from deploy.local.access.tls_files import ca_file
from deploy.local.adoption import find_running
from deploy.local.record import ClusterRecord, read_record
from foundation.slots import slot_of

PATIENCE_S: Final = 120  # for anything that must happen; only a failing run waits that long
POLL_S: Final = 0.1
ASKING_COMMANDS: Final = ("config", "restart", "restore", "scale", "up")
ATTEMPTS: Final = 3  # on a busy machine, an unplanned failover can abort a `grapevine` command
APP: Final = Login("app", "password-of-app")
SETTINGS: Final = (
    "appendonly=yes", "save=3600 1", "write-quorum=1", f"cluster-databases={DATABASES}", "router-mode=proxy",
)  # fmt: skip


async def until(trouble: Callable[[], Awaitable[object]], patience_s: float = PATIENCE_S) -> None:
    """Waits until `trouble` returns nothing. Raises Failure with its last answer if that never happens."""
    deadline_s = trio.current_time() + patience_s
    while True:
        try:
            found = await trouble()
        except NoAnswer as error:
            found = error
        if not found:
            return
        if trio.current_time() > deadline_s:
            raise Failure(f"still after {patience_s} s: {found}")
        await trio.sleep(POLL_S)


def owns(primary: NodeView, key: bytes) -> bool:
    """Whether the key is in one of the primary's slots."""
    return any(first <= slot_of(key) <= last for first, last in primary.owned)


class Region:
    """Attributes:
    program: the command line that operates it.
    running: the program of its oldest process. It differs from `program` during an upgrade.
    nodes: the views of the last `healthy`.
    other_routers: those that the launcher does not know.
    interruptions: by command, the fault that its next run meets.
    hits: how many of those faults have happened.
    """

    def __init__(self, directory: Path, port: int, program: Sequence[str], settings: Sequence[str]) -> None:
        self.directory, self.port, self.program, self.settings = directory, port, program, settings
        self.running = program
        self.router = Address("127.0.0.1", port - 1)
        self.memcached = Address("127.0.0.1", port - 2)
        self.nodes: list[NodeView] = []
        self.interruptions: dict[str, Interruption] = {}
        self.hits = 0
        self.other_routers: list[Address] = []
        self._tls: ssl.SSLContext | None = None

    @property
    def record(self) -> ClusterRecord:
        """The launcher's list of processes."""
        record = read_record(self.directory)
        assert record is not None
        return record

    @property
    def primaries(self) -> list[NodeView]:
        """Ordered by slot."""
        return sorted((each for each in self.nodes if each.owned), key=lambda each: each.owned)

    def replicas_of(self, primary: NodeView) -> list[NodeView]:
        """As of the last `healthy`."""
        return [each for each in self.nodes if each.primary_id == primary.id]

    def directory_of(self, node: NodeView) -> Path:
        """Where the node keeps its files."""
        return self.directory / f"node-{node.address.port}"

    @property
    def url(self) -> str:
        """The URL of one node, with the password."""
        return f"rediss://:{read_password(self.directory)}@{self.nodes[0].address}"

    @property
    def access(self) -> tuple[str | Path, ...]:
        """The options with which a command reaches the cluster."""
        return ("--url", self.url, "--cacert", ca_file(self.directory))

    @contextmanager
    def entered(self, login: Login | None = None) -> Iterator[None]:
        """New connections use this cluster's CA, and the login or else the default user."""
        if self._tls is None:
            self._tls = trusting(str(ca_file(self.directory)))
        with using_tls(self._tls), acting_as(login or Login(password=read_password(self.directory))):
            yield

    async def connect(self, address: Address, login: Login | None = None) -> Connection:
        """Raises NotConnected."""
        with self.entered(login):
            return await Connection.open(address, PATIENCE_S * 1000)

    async def until_admitted(self, address: Address, login: Login) -> None:
        """Waits until the member listens, and accepts the login."""

        async def refused() -> None:
            (await self.connect(address, login)).abandon()

        await until(refused)

    async def call(self, node: NodeView, *words: bytes | str | int) -> Any:
        """The reply to one command, which may be an error. Raises NoAnswer."""
        connection = await self.connect(node.address)
        try:
            return await connection.request(*words)
        finally:
            connection.abandon()

    async def send_to(self, nodes: Sequence[NodeView], *words: bytes | str | int) -> None:
        """Repeats a command on each node until that accepts it."""
        for node in nodes:

            async def refused(node: NodeView = node) -> str:
                reply = await self.call(node, *words)
                return f"{node.address}: {words}: {reply.text}" if isinstance(reply, ErrorReply) else ""

            await until(refused)

    async def send_to_primaries(self, *words: bytes | str | int) -> None:
        """Repeats a command on all primaries until each accepts it, and follows a change of primary.

        A primary whose disk was full can hand over after the cluster has looked healthy again.
        """

        async def refused() -> str:
            for node in self.primaries:
                reply = await self.call(node, *words)
                if isinstance(reply, ErrorReply):
                    if reply.text.startswith("READONLY"):
                        await self.healthy()
                    return f"{node.address}: {words}: {reply.text}"
            return ""

        await until(refused)

    async def attempt(self, *words: str | int | Path) -> str:
        """Runs `grapevine WORDS` once. Returns its last lines if it fails. Raises Failure if it crashes."""
        interruption = self.interruptions.pop(str(words[0]), None)
        line = [*(interruption.program() if interruption else self.program), *map(str, words)]
        if words[0] in ASKING_COMMANDS:
            line.append("--yes")
        status, output = await run_command(line, within_s=3 * PATIENCE_S)
        if status is None:
            raise Failure(f"grapevine {words[0]} does not end")

        lines = output.strip().splitlines()
        for hit in (each for each in lines if interruption and each.startswith(HIT)):
            self.hits += 1
            os.write(1, f"    grapevine {words[0]}, {interruption and interruption.fault}: {hit}\n".encode())
        if "Traceback" in output:
            raise Failure(f"grapevine {words[0]} has crashed:\n{output}")
        return f"status {status}: {' | '.join(lines[-3:])}" if status else ""

    async def command(
        self,
        *words: str | int | Path,
        after_failure: Callable[[], Awaitable[None]] | None = None,
        says_when_done: str | None = None,
    ) -> None:
        """Runs `grapevine WORDS`. Raises Failure if it crashes, or every attempt fails.

        Args:
            says_when_done: the refusal that a repeat gets if the interrupted attempt had done all its work.
        """
        earlier_hits = self.hits
        for attempt in range(ATTEMPTS):
            was_interrupted = self.hits > earlier_hits
            said = await self.attempt(*words)
            if not said or (was_interrupted and says_when_done and says_when_done in said):
                return
            os.write(1, f"    grapevine {words[0]} failed (attempt {attempt + 1}): {said}\n".encode())
            await trio.sleep(1)
            if after_failure is not None:
                await after_failure()
        raise Failure(f"grapevine {words[0]} fails: {said}")

    def options(self) -> list[str]:
        """The settings as options."""
        return [word for setting in (*SETTINGS, *self.settings) for word in ("--set", setting)]

    async def up(self) -> None:
        """Starts the cluster, or adopts its processes; the first start creates it."""
        new = read_record(self.directory) is None
        first: tuple[str | int, ...] = (
            "--shards", 2, "--port", self.port, "--router-port", self.router.port, "--auth", "--tls",
            "--memcached-port", self.memcached.port, *self.options(),
        )  # fmt: skip
        await self.command("up", "--detach", "--dir", self.directory, *(first if new else ()))
        await self.healthy()
        if new:
            await self.send_to(
                self.nodes[:1], "ACL", "SETUSER", APP.user, "on", f">{APP.password}", "~*", "+@all"
            )

    async def down(self) -> None:
        """Stops the cluster gracefully."""
        await self.command("down", "--dir", self.directory)
        if running := find_running(self.record.plan(self.directory), self.record):
            raise Failure(f"grapevine down has succeeded, and {', '.join(running)} still run")

    async def healthy(self) -> None:
        """Waits until all members agree, and every replica is in sync and could take over."""
        await until(self._troubles)

    async def _troubles(self) -> list[str]:
        plan = self.record.plan(self.directory)
        addresses = [plan.address_of(each.port) for each in plan.processes()]
        with self.entered():
            seen = await observe_all(addresses + self.other_routers, 10_000)
        if troubles := find_troubles(seen, STATUS | CONVERGENCE - {ProblemKind.REPLICA_LAG}):
            return troubles
        nodes = [view for view in seen.values() if isinstance(view, NodeView) and view.role != "router"]
        troubles = [
            f"{node.address} is not in the in-sync set"
            for node in nodes
            if node.role == "replica" and node.id not in node.info.get("grapevine_in_sync", "")
        ]
        if not troubles:
            self.nodes = nodes
        return troubles

    def crashes(self) -> list[str]:
        """The log lines that show an exception or a crash."""
        signs = ("Traceback", "SIGSEGV", "SIGABRT", "SIGBUS", "diverged")
        return [
            f"{path.relative_to(self.directory.parent)}: {line}"
            for path in self.directory.rglob("*.log")
            for line in path.read_text(errors="replace").splitlines()
            if any(sign in line for sign in signs)
        ]
