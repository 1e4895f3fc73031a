"""`grapevine follow`: makes a cluster follow another one, shows its lag, and moves the writes."""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.follow_status import FollowStatus
from client.login import Login, present_login
from client.tls import open_stream, present_tls, trusting, using_tls
from client.topology import Address, BadView, parse_address
from client.units import size
from deploy.access_options import Url, add_access, password_file, url
from deploy.commands.backup_options import add_skip_types
from deploy.commands.follow_progress import await_copy, show_progress
from deploy.commands.target import named_member
from deploy.following.advice import HEADINGS, Advice, carried_settings
from deploy.following.bridge import bridge_in, is_halfway, require_intact, require_usable, switch_through
from deploy.following.check import REFUSED_BY_NODES, check, check_source, follows, product
from deploy.following.entrances import entrances
from deploy.following.findings import Finding, accepting, refusal, unaccepted
from deploy.following.follower import FollowProgress, promote, read_progress, start
from deploy.following.footprint import Footprint, measure
from deploy.following.hazards import BRIDGE_HINT, needs_bridge, obstacle
from deploy.following.left_behind import list_left_behind, require_loadable
from deploy.following.setbacks import setbacks
from deploy.following.side import Layout, Side, for_each, survey
from deploy.following.switch import switch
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
from deploy.local.interrupts import until_interrupted
from deploy.local.tls_files import ca_file
from deploy.operations.consent import is_accepted

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

PROBE_S: Final = 0.5  # writers wait this long while we check that the source is down
CONNECT_S: Final = 5.0
_SOURCE: Final = ("source", "source_cacert", "source_password_file")
_CHECKING: Final = (*_SOURCE, "replace", "no_users", "accept", "skip_types", "watch")
_SWITCHING: Final = (*_SOURCE, "accept", "sample", "timeout", "no_way_back", "writers_stopped")
OPTIONS_OF: Final = {
    "show": (),
    "start": (*_CHECKING, "no_wait", "compress", "force"),
    "check": _CHECKING,
    "finish": (*_SWITCHING, "watch"),
    "back": (*_SWITCHING, "through", "replace"),
    "release": _SOURCE,
    "promote": ("force",),
}
PASSWORD_VARIABLE: Final = "GRAPEVINE_SOURCE_AUTH"
ACTIONS: Final = {
    "check": "report what would not work and which cluster fits; changes nothing, and needs no cluster",
    "finish": "take over the writes without losing one; the source then follows this cluster if it can",
    "back": "undo --finish: SOURCE takes the writes again, and this cluster follows it",
    "release": "give up the way back: SOURCE stops following, and goes on refusing writes",
    "promote": "take writes at once because the source is gone; prints what may be missing",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Makes a running cluster follow Redis, Valkey or another Grapevine, with any number of shards on"
        " either side. It serves reads and refuses writes until --finish or --promote. Without arguments,"
        " shows the lag. See docs/start/migration.md and docs/operate/regions.md."
    )
    parser.add_argument(
        "source", type=url, nargs="?", metavar="SOURCE",
        help="any node of the other side, as redis://user:password@host:port or rediss:// for TLS; the"
        f" password can also come from {PASSWORD_VARIABLE} or --source-password-file",
    )  # fmt: skip
    actions = parser.add_mutually_exclusive_group()
    for name, text in ACTIONS.items():
        actions.add_argument(f"--{name}", action="store_const", const=name, dest="action", help=text)
    parser.add_argument(
        "--source-cacert", default="", metavar="FILE", help="connect to the source with TLS and trust this CA"
    )
    parser.add_argument(
        "--source-password-file", type=password_file, metavar="FILE",
        help="read the source's password from this file",
    )  # fmt: skip
    parser.add_argument(
        "--accept", type=_names, action="extend", default=[], metavar="NAMES",
        help="go on in spite of these problems; the check shows their names, such as command:ts.add",
    )  # fmt: skip
    add_skip_types(parser)
    parser.add_argument(
        "--watch", type=_count, metavar="S",
        help="first watch the source for this many seconds with MONITOR, which slows it down, to find"
        " requests with keys of several slots",
    )  # fmt: skip
    parser.add_argument(
        "--force", action="store_true",
        help="start although the check fails, or promote although the source answers or the copy is partial",
    )  # fmt: skip
    starting = parser.add_argument_group("when starting")
    starting.add_argument(
        "--replace",
        action="store_true",
        help="discard the keys of this cluster; with --back, those of SOURCE",
    )
    starting.add_argument("--no-users", action="store_true", help="do not copy the source's ACL users")
    starting.add_argument("--no-wait", action="store_true", help="return before the copy is complete")
    starting.add_argument(
        "--compress", choices=("auto", "yes", "no"),
        help="compress the link to a Grapevine source (default: auto)",
    )  # fmt: skip
    switching = parser.add_argument_group("with --finish or --back")
    switching.add_argument(
        "--sample", type=_count, metavar="N", help="keys to compare; 0: no comparison (default: 1000)"
    )
    switching.add_argument(
        "--timeout", type=_count, metavar="S",
        help="call the switch off after writers have waited this many seconds (default: 10)",
    )  # fmt: skip
    switching.add_argument(
        "--no-way-back", action="store_true", help="leave the old side's data as it was at the switch"
    )
    switching.add_argument(
        "--writers-stopped", action="store_true",
        help="confirm that no client writes to a source that refuses CONFIG",
    )  # fmt: skip
    switching.add_argument("--w", action="store_true", dest="writers_stopped", help=argparse.SUPPRESS)
    switching.add_argument(
        "--through", type=_place, metavar="BRIDGE",
        help="go --back to one server through this empty replication group: its directory, or a URL",
    )  # fmt: skip
    add_access(parser)


def _place(text: str) -> Url | Path:
    return url(text) if "://" in text else Path(text)


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) > 100_000:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 0 to 100000")
    return int(text)


def _names(text: str) -> list[str]:
    if not re.fullmatch(r"[\w.:%~-]+(,[\w.:%~-]+)*", text, re.ASCII):
        raise argparse.ArgumentTypeError("write the names that the check shows in brackets, with commas")
    return text.split(",")


def run(options: argparse.Namespace, screen: Screen) -> int:
    return follow(named_member(options), options, screen)


def follow(address: Address, options: argparse.Namespace, screen: Screen) -> int:
    """Runs the action that the options name on the cluster at `address`. Returns the exit status."""
    action = options.action or ("start" if options.source else "show")
    if mistake := _misuse(action, options):
        screen.failed(mistake)
        return 2
    ours = Side((address,), present_login(), present_tls(), _ca_of(options))
    try:
        command = _Follow(action, ours, _bridge(options.through, ours), options, screen)
        return trio.run(until_interrupted, command.run)
    except (Failed, BadView) as error:
        screen.failed(str(error))
        return 1


def _ca_of(options: argparse.Namespace) -> str:
    own = options.cluster_directory and ca_file(options.cluster_directory)
    return options.cacert or (str(own) if own and own.exists() else "")


def _bridge(place: Url | Path | None, cluster: Side) -> Side | None:
    """The cluster's login and CA serve for what a URL leaves open. Raises Failed."""
    if not isinstance(place, Url):
        return None if place is None else bridge_in(place)
    login = Login(place.user, place.password) if place.password else cluster.login
    tls = (cluster.tls or trusting()) if place.tls else None
    return Side((Address(place.host, place.port),), login, tls, cluster.ca_file)


def _misuse(action: str, options: argparse.Namespace) -> str:
    if action in ("check", "back", "release") and not options.source:
        return f"--{action} needs the other side's address: add redis://host:port"
    for name in sorted({name for names in OPTIONS_OF.values() for name in names} - {*OPTIONS_OF[action]}):
        value = getattr(options, name)
        if value or type(value) is int:
            shown = "SOURCE" if name == "source" else f"--{name.replace('_', '-')}"
            return f"{shown} would have no effect here: see grapevine follow --help"
    return ""


class _Follow:
    def __init__(
        self, action: str, ours: Side, bridge: Side | None, options: argparse.Namespace, screen: Screen
    ) -> None:
        self._action = action
        self._ours = ours
        self._bridge = bridge
        self._options = options
        self._screen = screen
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
            show_progress(progress, self._screen)
        match self._action:
            case "show":
                show_progress(progress, self._screen)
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

    def _other(self, known: Sequence[str] = ()) -> Side:
        """The side that SOURCE names, or else the one at the `known` addresses."""
        options, given = self._options, self._options.source
        password = (
            (given and given.password)
            or options.source_password_file
            or os.environ.get(PASSWORD_VARIABLE, "")
        )
        tls = None
        if options.source_cacert or (given and given.tls):
            try:
                tls = trusting(options.source_cacert, cert_file=options.cert, key_file=options.key)
            except ValueError as error:
                raise Failed(str(error)) from None
        seeds = (Address(given.host, given.port),) if given else tuple(map(parse_address, known))
        return Side(seeds, Login(given.user if given else "", password), tls, options.source_cacert)

    def _stops_at_dry_run(self) -> bool:
        if self._options.dry_run:
            self._screen.note(f"--{self._action} would {ACTIONS[self._action]}")
        return bool(self._options.dry_run)

    async def _traffic(self, source: Layout) -> Traffic:
        if watch_s := self._options.watch or 0:
            self._screen.progress(f"watching {source.side} for {watch_s} s")
        traffic = await read_traffic(source, watch_s)
        self._screen.quiet()
        return traffic

    async def _check_without_cluster(self) -> int:
        options, status = self._options, await self._check(None)
        if options.url or options.host or options.port or options.cluster_directory:
            raise Failed(f"cannot use {self._ours}: no cluster answers there, so only the source was checked")
        return status

    async def _check(self, cluster: Layout | None) -> int:
        source, screen = await survey(self._other()), self._screen
        traffic = await self._traffic(source)
        screen.progress(f"measuring the keys of {source.side}")
        advice = Advice(source, await measure(source), traffic, await carried_settings(source))
        screen.quiet()
        problems = await self._problems(cluster, source, traffic, advice.footprints)
        await list_left_behind(source, self._options.skip_types, screen.note)
        screen.rows(HEADINGS, advice.rows())
        for text in advice.gaps():
            screen.note(f"not seen: {text}")
        screen.note(f"this cluster would fit, with up to {size(advice.node_bytes)} of data on a node:")
        screen.note(advice.command())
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
        self._screen.note(
            f"{source.side}: {' '.join(product(primaries[0]))}, {sum(node.keys for node in primaries)} keys"
            f" in {len(primaries)} shard{'s' * (len(primaries) > 1)}"
        )
        asks_nodes = self._action == "start" and not options.dry_run
        findings = accepting(findings, options.accept if asks_nodes else {*options.accept} - REFUSED_BY_NODES)
        for each in findings:
            self._screen.note(f"{each}{'. This stops the switch' * (each.blocks and each.only_switch)}")
        for name in sorted({*options.accept} - {each.name for each in findings}):
            self._screen.note(f"warning: --accept {name} matches no problem so far")
        problems = [each for each in findings if each.blocks]
        if cluster is not None and not problems:
            self._screen.note(f"{self._ours} can follow it")
        return problems

    async def _start(self, cluster: Layout, stop: trio.Event) -> int:
        options, source = self._options, await survey(self._other())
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
        if not options.no_wait and await await_copy(self._ours, self._screen, stop):
            await list_left_behind(source, options.skip_types, self._screen.note)
            self._screen.note("to take over the writes: grapevine follow SOURCE --finish")
        else:
            self._screen.note("the copy goes on in the cluster; grapevine status shows its progress")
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
        found = await setbacks(old, new, await self._traffic(old))
        if problems := unaccepted(found, {*accepted, *self._options.accept}):
            raise Failed(f"nothing was changed: {refusal(problems)}")
        harms = [each.text for each in found if each.name not in self._warned]
        self._warned.update(each.name for each in found)
        return await is_accepted(self._screen, harms, stop) and not stop.is_set()

    async def _switch(self, old: Layout, new: Layout, stop: trio.Event, copy: FollowStatus) -> int:
        """`copy`: has the options with which `new` began to follow."""
        if not await self._agrees(old, new, stop, copy.accepted):
            return 1
        done = await switch(old.side, new.side, self._switch_options())
        if not self._stops_at_dry_run():
            await self._conclude(done, copy.skip_types)
        return 0

    async def _back(self, cluster: Layout, stop: trio.Event) -> int:
        server = await old_side(self._other(), cluster)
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
            if not await await_copy(bridge.side, self._screen, stop):
                return 130
        server = await self._copy_to(server, await survey(bridge.side), stop)
        if not await self._agrees(cluster, server, stop):  # only the copy shows how full the server is
            return 1
        await self._conclude(await switch_through(cluster, bridge, server.side, self._switch_options()))
        return 0

    async def _copy_to(self, server: Layout, source: Layout, stop: trio.Event) -> Layout:
        """Makes the server a replica in sync, and surveys it again."""
        self._screen.progress(f"{server.side} copies {source.side}")
        if not replicates(server, source):
            for text in await open_way_back(server, source):
                self._screen.note(f"warning: {text}")
        await await_sync(server.side, stop)
        self._screen.quiet()
        return await survey(server.side, ascend=False)

    async def _conclude(self, done: Switched, skip_types: Sequence[str] = ()) -> None:
        """Reports a switch, and opens the way back."""
        old, new, note = done.old, done.new, self._screen.note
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
            note("warning: there is no way back: it would delete the keys that are left behind")
        elif needs_bridge(old, new):
            note(f"{old.side} keeps its data as of now. There is no way back but {BRIDGE_HINT}")
        else:
            try:
                for text in await open_way_back(old, new):
                    note(f"warning: {text}")
                follower = old.primaries[0].address if old.is_single else old.side
                note(f"the way back is open: {follower} follows {new.side}")
            except Failed as error:
                note(f"warning: there is no way back: {error}")

    async def _release(self, cluster: Layout) -> None:
        old = await old_side(self._other(), cluster)
        was_cut_off = await is_cut_off(old)
        if not (was_cut_off or replicates(old, cluster) or await follows(old, cluster)):
            raise Failed(f"{old.side} does not follow this cluster, so nothing was changed")
        if self._stops_at_dry_run():
            return
        await close_way_back(old, cluster)
        then = "It may have the only copy of the data" if was_cut_off else "You can shut it down"
        self._screen.note(f"{old.side} has stopped following, and refuses writes. {then}")

    async def _promote(self, cluster: Layout, progress: FollowProgress) -> None:
        newest = progress.newest
        if newest.mode == "none":
            self._screen.note("this cluster takes writes already")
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
        self._screen.note((await entrances(cluster)).announcement(is_for_plain=False))
        for text in losses:
            self._screen.note(text)
        if losses:
            self._screen.note(
                "the source will take writes if it returns. Keep clients away from it, and run there:"
                f" grapevine follow redis{'s' * bool(self._ours.tls)}://{self._ours} --replace"
            )


async def _listens(address: str, timeout_s: float = PROBE_S) -> bool:
    with trio.move_on_after(timeout_s), using_tls(None):
        try:
            await (await open_stream(*parse_address(address))).aclose()
        except OSError:
            return False
        return True
    return False
