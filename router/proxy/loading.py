"""Whether the data is still being loaded, or cannot be saved. Health checks take PONG for "it works".

The router asks each new process that leads a shard, until it has its data. So a stable cluster is asked
nothing. A failover is no loading, because the proxy hides it. Nor is a shard that is down: the clients of the
other shards must still pass their health checks.

A restore into a running cluster changes no process, so it announces itself (BACKUP ANNOUNCE).

A drop-in's PING also gets the MISCONF of a primary, as with Redis. One shard is enough, because the others
may be idle, and notice nothing of the same full disk. Only a primary that gossips a failed disk is asked.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.inspection.member_health import disk_failure, write_refusal
from client.login import acting_as
from client.topology import parse_fields
from node.config.siblings import Siblings
from node.network.endpoints import member_address
from router.proxy.retries import gather

if TYPE_CHECKING:
    from gossip.topology import MemberView, Topology
    from node.context import ProcessContext
    from node.engine.requests.session import Session

LOADING: Final = "LOADING Redis is loading the dataset in memory"
ANSWER_MS: Final = 2_000
POLL_S: Final = 0.5
PAUSE_S: Final = 0.02  # between two rounds, however many clients ask
WAIT_S: Final = 0.5  # of a client, for a new round


class Copy(Enum):
    """What a node says about its data."""

    SERVED = "it leads, and has its data"
    CURRENT = "it has followed a primary, and can take over"
    PENDING = "it loads, or waits for its first role"
    SILENT = "it does not answer"


def copy_of(info: Mapping[str, str]) -> Copy:
    """Reads the sections `persistence` and `replication` of a node's INFO."""
    if info.get("loading") == "1" or info.get("master_link_down_since_seconds") == "-1":
        return Copy.PENDING
    return Copy.CURRENT if info.get("role") == "slave" else Copy.SERVED


def disk_error_of(info: Mapping[str, str]) -> str:
    """The error that writes get because of the disk, from a node's INFO; '' if there is none."""
    refusal = write_refusal(info)
    return refusal if refusal.startswith("MISCONF") and disk_failure(info) else ""


def is_shard_loading(copies: Collection[Copy], *, was_loading: bool) -> bool:
    """Judges a shard by the answers of its nodes."""
    if Copy.SERVED in copies or Copy.CURRENT in copies:
        return False
    return Copy.PENDING in copies or was_loading


class LoadingWatch:
    """One router's knowledge. `run` keeps it current."""

    def __init__(self, router: ProcessContext) -> None:
        self._router = router
        self._topology: Topology | None = None
        self._primaries: dict[str, MemberView] = {}  # of the shards with slots, by shard id
        self._served_by: dict[str, tuple[str, int]] = {}  # the process that has had a shard's data last
        self._loading: set[str] = set()  # the shards that were loading at their last answer
        self._disk_error = ""  # of a primary, in the last round
        self._announcers: set[Session] = set()  # of a restore
        self._due = trio.Event()  # set to begin the next round at once
        self._next_round = trio.Event()  # set at the end of a round that has not begun yet

    def apply_topology(self, topology: Topology) -> None:
        """The first shards that a router learns of count as loading until they have answered."""
        is_first = not self._primaries
        self._topology = topology
        self._primaries = {
            shard: primary
            for shard in filter(topology.ranges_of, topology.shards)
            if (primary := topology.primary_of(shard)) is not None
        }
        self._served_by = {shard: run for shard, run in self._served_by.items() if shard in self._primaries}
        self._loading = set(self._doubted()) if is_first else self._loading & self._primaries.keys()

        self._tell_engine()
        if self._has_questions():
            self._due.set()

    def note_restore(self, session: Session, *, is_running: bool) -> None:
        """This connection has announced a restore, or has closed."""
        if is_running == (session in self._announcers):
            return

        self._announcers ^= {session}
        self._tell_engine()

    async def is_loading(self) -> bool:
        """Asks the nodes again before it says yes: the client may know that they are ready."""
        if self.seems_loading():
            await self._ask_again()
        return self.seems_loading()

    async def ping_error(self) -> str:
        """The error for PING, or ''. Like `is_loading`, it asks again first."""
        if self._last_error():
            await self._ask_again()
        return self._last_error()

    async def run(self) -> None:
        """Runs until it is cancelled."""
        while True:
            with trio.move_on_after(POLL_S) if self._has_questions() else trio.CancelScope():
                await self._due.wait()
            this_round = self._next_round
            self._due = trio.Event()
            self._next_round = trio.Event()

            await gather([partial(self._examine, shard) for shard in self._doubted()])
            errors = await gather([partial(self._ask_about_disk, each) for each in self._with_bad_disks()])
            self._disk_error = self._error_of_whole(list(filter(None, errors)))
            self._tell_engine()
            this_round.set()
            await trio.sleep(PAUSE_S)

    def _tell_engine(self) -> None:
        self._router.engine.refuses_pings = bool(self._announcers)
        self._router.engine.passes_pings = bool(self._last_error())

    async def _ask_again(self) -> None:
        self._due.set()
        with trio.move_on_after(WAIT_S):
            await self._next_round.wait()

    def _error_of_whole(self, errors: list[str]) -> str:
        """Across machines, one bad disk must not make health checks drop the other shards."""
        if errors and (len(errors) == len(self._primaries) or Siblings.of(self._router.config)):
            return errors[0]
        return ""

    def _last_error(self) -> str:
        return LOADING if self.seems_loading() else self._disk_error

    def _has_questions(self) -> bool:
        return bool(self._doubted() or self._disk_error or self._with_bad_disks())

    def _with_bad_disks(self) -> list[MemberView]:
        if not self._router.config.flag("router-hide-cluster"):
            return []
        return [each for each in self._primaries.values() if each.last_choice and _is_running(each)]

    def seems_loading(self) -> bool:
        """As `is_loading`, by the last answers."""
        if self._announcers:
            return True
        if not self._primaries:  # scripts wait for an ordinary router's PONG, and then assign the slots
            return self._router.config.flag("router-hide-cluster")
        if len(self._loading) == len(self._primaries):
            return True
        return bool(self._loading) and any(_is_running(self._primaries[shard]) for shard in self._loading)

    def _doubted(self) -> list[str]:
        return [
            shard
            for shard, primary in self._primaries.items()
            if shard in self._loading or self._served_by.get(shard) != _run_of(primary)
        ]

    async def _examine(self, shard: str) -> None:
        if (primary := self._primaries.get(shard)) is None or self._topology is None:
            return

        copies = [await self._ask(primary)]
        if copies == [Copy.SERVED]:
            self._served_by[shard] = _run_of(primary)
        else:
            copies += await gather([partial(self._ask, each) for each in self._topology.replicas_of(shard)])

        if shard in self._primaries and is_shard_loading(copies, was_loading=shard in self._loading):
            self._loading.add(shard)
        else:
            self._loading.discard(shard)

    async def _ask(self, node: MemberView) -> Copy:
        """A node that refuses the members' login may well serve clients, who have their own."""
        if not _is_running(node):
            return Copy.SILENT

        try:
            return copy_of(await self._info(node, "persistence", "replication"))
        except NoAnswer as error:
            return Copy.SERVED if "WRONGPASS" in str(error) else Copy.SILENT

    async def _ask_about_disk(self, primary: MemberView) -> str:
        try:
            return disk_error_of(await self._info(primary, "persistence", "replication", "cluster"))
        except NoAnswer:  # a failover follows, which the proxy hides
            return ""

    async def _info(self, node: MemberView, *sections: str) -> Mapping[str, str]:
        """Empty if the node refuses INFO. Raises NoAnswer."""
        with acting_as(self._router.users.member_login):
            reply = await call(member_address(node), "INFO", *sections, timeout_ms=ANSWER_MS)
        return parse_fields(reply) if isinstance(reply, bytes) else {}


def _is_running(member: MemberView) -> bool:
    return member.status in ("alive", "suspect")


def _run_of(member: MemberView) -> tuple[str, int]:
    return member.id, member.started_ms
