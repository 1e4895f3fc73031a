"""Makes a cluster follow another one, and moves the writes. deploy/following/ has the single steps."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.follow_status import FollowStatus
from client.inspection.finding import Finding
from client.tls import open_stream, using_tls
from client.topology import parse_address
from client.units import size
from deploy.following.acceptance import accepting, labelled, refusal, unaccepted
from deploy.following.advice import HEADINGS, Advice, carried_settings
from deploy.following.bridge import is_halfway, require_intact, require_usable, switch_through
from deploy.following.check import REFUSED_BY_NODES, check, check_source, follows, product
from deploy.following.entrances import entrances
from deploy.following.follower import FollowProgress, promote, read_progress, start
from deploy.following.footprint import Footprint, measure
from deploy.following.left_behind import list_left_behind, require_loadable
from deploy.following.parity_checks import check_parity
from deploy.following.progress import await_copy, show_progress
from deploy.following.side import Layout, Side, for_each, survey
from deploy.following.switch import switch
from deploy.following.switch_checks import BRIDGE_HINT, needs_bridge, obstacle
from deploy.following.switch_core import SAMPLE_KEYS, TIMEOUT_S, Switched, SwitchOptions
from deploy.following.traffic import Traffic, read_traffic
from deploy.following.way_back import (
    await_sync,
    close_way_back,
    is_cut_off,
    old_side,
    open_way_back,
    replicates,
    require_expendable,
    require_latest,
    require_replicable,
    restore_login,
)
from deploy.operations.consent import is_accepted

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

PROBE_S: Final = 0.5  # writers wait this long while we check that the source is down
CONNECT_S: Final = 5.0
ACTIONS: Final = {
    "check": "report what would not work and which cluster fits; changes nothing, and needs no cluster",
    "finish": "take over the writes without losing one; the source then follows this cluster if it can",
    "back": "undo --finish: SOURCE takes the writes again, and this cluster follows it",
    "release": "give up the rollback: SOURCE stops following, and goes on refusing writes",
    "promote": "take writes at once because the source is gone; prints what may be missing",
}


@dataclass(frozen=True, slots=True)
class FollowOptions:
    """The options of `grapevine follow`, under their own names. None stands for the default.

    Attributes:
        watch, timeout: in seconds.
        needs_cluster: the user has named the cluster, so a check of the source alone counts as a failure.
    """

    accept: Sequence[str] = ()
    skip_types: Sequence[str] = ()
    watch: int | None = None
    force: bool = False
    replace: bool = False
    no_users: bool = False
    no_wait: bool = False
    compress: str | None = None
    sample: int | None = None
    timeout: int | None = None
    no_way_back: bool = False
    writers_stopped: bool = False
    dry_run: bool = False
    needs_cluster: bool = False


class FollowAction:
    """One action on the cluster `ours`.

    Args:
        action: `show`, `start`, or one of ACTIONS.
        other: returns the other side. It gets the source's addresses, if the cluster knows them.
        bridge: the replication group through which `back` goes.
        switch_elsewhere: gets the arguments of `switch` after the checks, and does all the rest.
    """

    def __init__(
        self,
        action: str,
        ours: Side,
        other: Callable[[Sequence[str]], Side],
        bridge: Side | None,
        options: FollowOptions,
        reporter: InteractiveReporter,
        switch_elsewhere: Callable[[Side, Side, SwitchOptions], Awaitable[None]] | None = None,
    ) -> None:
        self._other = other
        self._action = action
        self._ours = ours
        self._bridge = bridge
        self._options = options
        self._reporter = reporter
        self._switch_elsewhere = switch_elsewhere
        self._warned: set[str] = set()

    async def run(self, stop: trio.Event) -> int:
        """Runs the action. A switch is short, so the first Ctrl-C lets it finish; the second aborts it."""
        if self._action == "check" and not await _listens(str(self._ours), CONNECT_S):
            return await self._check_without_cluster()
        cluster = await survey(self._ours)
        self._ours = replace(self._ours, seeds=(*self._ours.seeds, *(node.address for node in cluster.nodes)))
        progress = await read_progress(cluster)
        following = progress.newest.mode == "following"
        if self._options.dry_run and self._action not in ("show", "start", "check"):
            show_progress(progress, self._reporter)
        match self._action:
            case "show":
                show_progress(progress, self._reporter)
                return int(following and not progress.in_sync)
            case "check":
                return await self._check(cluster)
            case "start":
                return await self._start(cluster, stop)
            case "finish" if not following:
                state = "is fenced" if progress.newest.mode == "fenced" else "takes writes"
                raise Failed(f"{self._ours} follows no source and {state}, so there is nothing to finish")
            case "finish":
                source = await survey(self._other(progress.newest.source))
                return await self._switch(source, replace(cluster, side=self._ours), stop, progress.newest)
            case "back":
                return await self._back(replace(cluster, side=self._ours), stop)
            case "release":
                await self._release(cluster)
            case "promote":
                await self._promote(cluster, progress)
        return 0

    def _stops_at_dry_run(self) -> bool:
        if self._options.dry_run:
            self._reporter.note(f"--{self._action} would {ACTIONS[self._action]}")
        return self._options.dry_run

    async def _traffic(self, source: Layout) -> Traffic:
        if watch_s := self._options.watch or 0:
            self._reporter.progress(f"watching {source.side} for {watch_s} s")
        traffic = await read_traffic(source, watch_s)
        self._reporter.quiet()
        return traffic

    async def _check_without_cluster(self) -> int:
        status = await self._check(None)
        if self._options.needs_cluster:
            raise Failed(f"cannot use {self._ours}: no cluster answers there, so only the source was checked")
        return status

    async def _check(self, cluster: Layout | None) -> int:
        source, reporter = await survey(self._other(())), self._reporter
        traffic = await self._traffic(source)
        reporter.progress(f"measuring the keys of {source.side}")
        advice = Advice(source, await measure(source), traffic, await carried_settings(source))
        reporter.quiet()
        problems = await self._problems(cluster, source, traffic, advice.footprints)
        await list_left_behind(source, self._options.skip_types, reporter.note)
        reporter.rows(HEADINGS, advice.rows())
        for text in advice.gaps():
            reporter.note(f"not seen: {text}")
        reporter.note(f"this cluster would fit, with up to {size(advice.node_bytes)} of data on a node:")
        reporter.note(advice.command())
        return int(bool(problems))

    async def _problems(
        self,
        cluster: Layout | None,
        source: Layout,
        traffic: Traffic,
        footprints: Mapping[int, Footprint] | None = None,
    ) -> list[Finding]:
        """Prints all findings, and returns the problems that were not accepted."""
        options, primaries = self._options, source.primaries
        users, skip_types = not options.no_users, options.skip_types
        if cluster is None:
            findings = await check_source(source, None, users=users, skip_types=skip_types)
        else:
            findings = await check(
                cluster, source, replace=options.replace, users=users, skip_types=skip_types,
                traffic=traffic, footprints=footprints,
            )  # fmt: skip
        self._reporter.note(
            f"{source.side}: {' '.join(product(primaries[0]))}, {sum(node.keys for node in primaries)} keys"
            f" in {len(primaries)} shard{'s' * (len(primaries) > 1)}"
        )
        asks_nodes = self._action == "start" and not options.dry_run
        findings = accepting(findings, options.accept if asks_nodes else {*options.accept} - REFUSED_BY_NODES)
        for each in findings:
            self._reporter.note(
                f"{labelled(each)}{'. This stops the cutover' * (each.blocks and each.only_switch)}"
            )
        for name in sorted({*options.accept} - {each.name for each in findings}):
            self._reporter.note(f"warning: --accept {name} matches no problem so far")
        problems = [each for each in findings if each.blocks]
        if cluster is not None and not problems:
            self._reporter.note(f"{self._ours} can follow it")
        return problems

    async def _start(self, cluster: Layout, stop: trio.Event) -> int:
        options, source = self._options, await survey(self._other(()))
        found = await self._problems(cluster, source, await self._traffic(source))
        problems = [each.name for each in found if not each.only_switch]
        if problems and not options.force:
            has_keys = any(node.keys for node in cluster.primaries) and not options.replace
            hint = "--replace discards this cluster's keys; " * has_keys
            raise Failed(f"nothing was changed. {hint}--accept NAME overrides one problem, and --force all")
        if options.dry_run:
            return int(not REFUSED_BY_NODES.isdisjoint(problems))
        if stop.is_set():
            return 130
        compress = options.compress or "auto"
        await start(
            cluster, source, replace=options.replace, users=not options.no_users, compress=compress,
            accepted={*options.accept, *problems}, skip_types=options.skip_types,
        )  # fmt: skip
        if not options.no_wait and await await_copy(self._ours, self._reporter, stop):
            await list_left_behind(source, options.skip_types, self._reporter.note)
            self._reporter.note("to take over the writes: grapevine follow SOURCE --finish")
        else:
            self._reporter.note("the copy goes on in the cluster; grapevine status shows its progress")
        return 130 if stop.is_set() else 0

    def _switch_options(self) -> SwitchOptions:
        options = self._options
        return SwitchOptions(
            sample_keys=SAMPLE_KEYS if options.sample is None else options.sample,
            timeout_s=TIMEOUT_S if options.timeout is None else options.timeout,
            writers_stopped=options.writers_stopped,
            accept=options.accept,
            dry_run=options.dry_run,
        )

    async def _agrees(self, old: Layout, new: Layout, stop: trio.Event, accepted: Sequence[str] = ()) -> bool:
        """Warns once of what the switch makes worse, and asks. Raises Failed if requests would fail."""
        found = await check_parity(old, new, await self._traffic(old))
        if problems := unaccepted(found, {*accepted, *self._options.accept}):
            raise Failed(f"nothing was changed: {refusal(problems)}")
        findings = [each for each in found if each.name not in self._warned]
        self._warned.update(each.name for each in found)
        return await is_accepted(self._reporter, findings, stop) and not stop.is_set()

    async def _switch(self, old: Layout, new: Layout, stop: trio.Event, copy: FollowStatus) -> int:
        """`copy`: has the options with which `new` began to follow."""
        if not await self._agrees(old, new, stop, copy.accepted):
            return 1
        if self._switch_elsewhere:
            await self._switch_elsewhere(old.side, new.side, self._switch_options())
            return 0

        done = await switch(old.side, new.side, self._switch_options())
        if not self._stops_at_dry_run():
            await self._conclude(done, copy.skip_types)
        return 0

    async def _back(self, cluster: Layout, stop: trio.Event) -> int:
        server = await old_side(self._other(()), cluster)
        if (self._bridge or self._options.replace) and not server.is_single:
            raise Failed(f"--through and --replace lead back to one server, and {server.side} is a cluster")
        if self._bridge:
            return await self._back_through(cluster, await survey(self._bridge), server, stop)
        if needs_bridge(server, cluster) and not replicates(server, cluster):
            raise Failed(f"{obstacle(server, cluster)}: use {BRIDGE_HINT}")
        if self._options.replace:
            await require_latest(cluster, server)
            await require_replicable(server, cluster)
            if not await self._agrees(cluster, server, stop):
                return 1
            if self._stops_at_dry_run():
                return 0
            server = await self._copy_to(server, cluster, stop)
        elif await is_cut_off(server):
            raise Failed(
                f"{server.side} has no link to this cluster, which may have lost its data. --release keeps"
                " the server's data, and --back --replace discards it (docs/start/migration.md)"
            )
        return await self._switch(cluster, server, stop, FollowStatus())

    async def _back_through(self, cluster: Layout, bridge: Layout, server: Layout, stop: trio.Event) -> int:
        has_begun = await is_halfway(cluster, bridge)
        if has_begun:
            await require_intact(cluster, bridge, self._switch_options().sample_keys)
        else:
            await require_usable(cluster, bridge)
        if not self._options.replace and not replicates(server, bridge):
            await require_expendable(server, cluster)
        await require_replicable(server, bridge)
        await require_loadable(server, cluster)
        if not await self._agrees(cluster, server, stop):
            return 1
        if self._stops_at_dry_run():
            return 0
        if not has_begun:
            await start(bridge, cluster, replace=False)
            if not await await_copy(bridge.side, self._reporter, stop):
                return 130
        server = await self._copy_to(server, await survey(bridge.side), stop)
        if not await self._agrees(cluster, server, stop):  # only the copy shows how full the server is
            return 1
        await self._conclude(await switch_through(cluster, bridge, server.side, self._switch_options()))
        return 0

    async def _copy_to(self, server: Layout, source: Layout, stop: trio.Event) -> Layout:
        """Makes the server a replica in sync, and surveys it again."""
        self._reporter.progress(f"{server.side} copies {source.side}")
        if not replicates(server, source):
            for text in await open_way_back(server, source):
                self._reporter.note(f"warning: {text}")
        await await_sync(server.side, stop)
        self._reporter.quiet()
        return await survey(server.side, ascend=False)

    async def _conclude(self, done: Switched, skip_types: Sequence[str] = ()) -> None:
        """Reports a switch, and opens the way back."""
        old, new, note = done.old, done.new, self._reporter.note
        note(
            f"{(await entrances(new)).announcement(is_for_plain=not old.has_slots)}. Writers were paused for"
            f" {done.pause_ms:.0f} ms, and {done.compared} keys were compared"
        )
        for text in done.warnings:
            note(f"warning: {text}")
        try:
            await restore_login(new, old)
        except Failed as error:
            note(f"warning: check masteruser and masterauth of {new.side}: {error}")
        await list_left_behind(old, skip_types, note)
        if self._options.no_way_back:
            return
        if skip_types:
            note("warning: there is no rollback: it would delete the keys that are left behind")
        elif needs_bridge(old, new):
            note(f"{old.side} keeps its data as of now. A rollback needs {BRIDGE_HINT}")
        else:
            try:
                for text in await open_way_back(old, new):
                    note(f"warning: {text}")
                follower = old.primaries[0].address if old.is_single else old.side
                note(f"a rollback is possible: {follower} follows {new.side}")
            except Failed as error:
                note(f"warning: there is no rollback: {error}")

    async def _release(self, cluster: Layout) -> None:
        old = await old_side(self._other(()), cluster)
        was_cut_off = await is_cut_off(old)
        if not (was_cut_off or replicates(old, cluster) or await follows(old, cluster)):
            raise Failed(f"{old.side} does not follow this cluster, so nothing was changed")
        if self._stops_at_dry_run():
            return
        await close_way_back(old, cluster)
        then = "It may have the only copy of the data" if was_cut_off else "You can shut it down"
        self._reporter.note(f"{old.side} has stopped following, and refuses writes. {then}")

    async def _promote(self, cluster: Layout, progress: FollowProgress) -> None:
        newest = progress.newest
        if newest.mode == "none":
            self._reporter.note("this cluster takes writes already")
            return
        if not self._options.force:
            if newest.mode == "fenced":
                raise Failed(
                    f"{newest.writes_to} has taken over the writes: --force lets both sides take them"
                )
            if any(await for_each({link.address for link in progress.links} | {*newest.source}, _listens)):
                raise Failed("the source still answers: --finish loses no write; --force promotes anyway")
            if unsynced := sum(each.slots_unsynced for each in progress.shards.values()):
                raise Failed(f"{unsynced} slots have no complete copy: --force promotes anyway")
        if self._stops_at_dry_run():
            return
        losses = await promote(cluster)
        self._reporter.note((await entrances(cluster)).announcement(is_for_plain=False))
        for text in losses:
            self._reporter.note(text)
        if losses:
            self._reporter.note(
                "the source will take writes if it returns. Keep clients away from it, and run there:"
                f" grapevine follow redis{'s' * bool(self._ours.tls)}://{self._ours} --replace --url SOURCE"
            )


async def _listens(address: str, timeout_s: float = PROBE_S) -> bool:
    with trio.move_on_after(timeout_s), using_tls(None):
        try:
            await (await open_stream(*parse_address(address))).aclose()
        except OSError:
            return False
        return True
    return False
