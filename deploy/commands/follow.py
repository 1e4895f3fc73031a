"""`grapevine follow`: makes a cluster follow another one, shows its lag, and moves the writes."""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.login import Login, present_login
from client.tls import open_stream, present_tls, trusting, using_tls
from client.topology import Address, BadView, parse_address
from deploy.commands.access import add_access, password_file, url
from deploy.commands.backup_options import add_skip_types
from deploy.commands.target import named_member
from deploy.following.check import check, follows, histories, product
from deploy.following.findings import Finding, accepting
from deploy.following.follower import FollowProgress, promote, read_progress, start
from deploy.following.left_behind import list_left_behind
from deploy.following.side import Layout, Side, for_each, survey
from deploy.following.switch import switch
from deploy.following.switch_core import SAMPLE_KEYS, TIMEOUT_S
from deploy.following.way_back import close_way_back, open_way_back, restore_login
from deploy.local.interrupts import until_interrupted

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

POLL_S: Final = 0.25
TROUBLE_S: Final = 30.0  # how long to wait for a copy that reports errors
FULL_SYNCS_MAX: Final = 4
PROBE_S: Final = 0.5  # writers wait this long while we check that the source is down
_SOURCE: Final = ("source", "source_cacert", "source_password_file")
_CHECKING: Final = (*_SOURCE, "replace", "no_users", "accept", "skip_types")
_SWITCHING: Final = (*_SOURCE, "accept", "sample", "timeout", "no_way_back", "writers_stopped")
OPTIONS_OF: Final = {
    "show": (),
    "start": (*_CHECKING, "no_wait", "compress", "force"),
    "check": _CHECKING,
    "finish": _SWITCHING,
    "back": _SWITCHING,
    "release": _SOURCE,
    "promote": ("force",),
}
PASSWORD_VARIABLE: Final = "GRAPEVINE_SOURCE_AUTH"
ACTIONS: Final = {
    "check": "report what would not work, and change nothing",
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
        "--force", action="store_true",
        help="start although the check fails, or promote although the source answers or the copy is partial",
    )  # fmt: skip
    starting = parser.add_argument_group("when starting")
    starting.add_argument("--replace", action="store_true", help="discard the keys that this cluster has")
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
    add_access(parser)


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
    ours = Side((address,), present_login(), present_tls(), options.cacert)
    try:
        return trio.run(until_interrupted, _Follow(action, ours, options, screen).run)
    except (Failed, BadView) as error:
        screen.failed(str(error))
        return 1


def _misuse(action: str, options: argparse.Namespace) -> str:
    if action in ("check", "back", "release") and not options.source:
        return f"--{action} needs the other side's address: add redis://host:port"
    for name in sorted({name for names in OPTIONS_OF.values() for name in names} - {*OPTIONS_OF[action]}):
        value = getattr(options, name)
        if value or type(value) is int:
            shown = "SOURCE" if name == "source" else f"--{name.replace('_', '-')}"
            return f"{shown} would have no effect here: see grapevine follow --help"
    return ""


def show_progress(progress: FollowProgress, screen: Screen) -> None:
    """Prints the cluster's mode, and a row for each link."""
    newest = progress.newest
    if newest.mode != "following":
        fenced = f"this cluster refuses writes, and sends writers to {newest.writes_to}"
        screen.note(fenced if newest.mode == "fenced" else "this cluster follows no source, and takes writes")
        return
    screen.rows(
        ("primary", "follows", "slots", "state", "lag bytes", "lag ms", "full syncs", "received"),
        [
            (
                str(address), link.address, link.slots, link.state,
                *(str(lag) if lag >= 0 else "?" for lag in (link.lag_bytes, link.lag_ms)),
                str(link.full_syncs), f"{link.wire_bytes / 1e6:.1f} MB" + " compressed" * link.compressed,
            )
            for address, shard in progress.shards.items()
            for link in shard.links
        ],
    )  # fmt: skip
    screen.note(f"following {newest.source[0]}, {progress.summary()}")


class _Follow:
    def __init__(self, action: str, ours: Side, options: argparse.Namespace, screen: Screen) -> None:
        self._action = action
        self._ours = ours
        self._options = options
        self._screen = screen

    async def run(self, stop: trio.Event) -> int:
        """Runs the action. A switch is short, so the first Ctrl-C lets it finish; the second aborts it."""
        cluster = await survey(self._ours)
        self._ours = replace(self._ours, seeds=(*self._ours.seeds, *(node.address for node in cluster.nodes)))
        progress = await read_progress(cluster)
        following = progress.newest.mode == "following"
        match self._action:
            case "start" if self._options.dry_run:
                problems = await self._check(cluster, await survey(self._other()))
                return int(not self._options.force and not all(each.only_switch for each in problems))
            case "finish" | "back" | "release" | "promote" if self._options.dry_run and (
                following or self._action != "finish"
            ):
                show_progress(progress, self._screen)
                self._screen.note(f"--{self._action} would {ACTIONS[self._action]}")
            case "show":
                show_progress(progress, self._screen)
                return int(following and not progress.in_sync)
            case "check":
                source = await survey(self._other())
                problems = await self._check(cluster, source)
                await list_left_behind(source, self._options.skip_types, self._screen.note)
                return int(bool(problems))
            case "start":
                return await self._start(cluster, stop)
            case "finish" if not following:
                state = "is fenced" if progress.newest.mode == "fenced" else "takes writes"
                raise Failed(f"{self._ours} follows no source and {state}, so there is nothing to finish")
            case "finish":
                await self._switch(
                    self._other(progress.newest.source), self._ours, progress.newest.skip_types
                )
            case "back":
                await self._switch(self._ours, self._other())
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

    async def _check(self, cluster: Layout, source: Layout) -> list[Finding]:
        """Prints all findings, and returns the problems that were not accepted."""
        options = self._options
        findings = await check(
            cluster,
            source,
            replace=options.replace,
            users=not options.no_users,
            skip_types=options.skip_types,
        )
        primaries = source.primaries
        self._screen.note(
            f"{source.side}: {' '.join(product(primaries[0]))}, {sum(node.keys for node in primaries)} keys"
            f" in {len(primaries)} shard{'s' * (len(primaries) > 1)}"
        )
        findings = accepting(findings, options.accept)
        for each in findings:
            self._screen.note(f"{each}{'. This stops the switch' * (each.blocks and each.only_switch)}")
        for name in sorted({*options.accept} - {each.name for each in findings}):
            self._screen.note(f"warning: --accept {name} matches no problem so far")
        problems = [each for each in findings if each.blocks]
        if not problems:
            self._screen.note(f"{self._ours} can follow it")
        return problems

    async def _start(self, cluster: Layout, stop: trio.Event) -> int:
        options, source = self._options, await survey(self._other())
        problems = [each.name for each in await self._check(cluster, source) if not each.only_switch]
        if problems and not options.force:
            has_keys = any(node.keys for node in cluster.primaries) and not options.replace
            hint = "--replace discards this cluster's keys; " * has_keys
            raise Failed(f"nothing was changed. {hint}--accept NAME overrides one problem, and --force all")
        if stop.is_set():
            return 130
        compress = options.compress or "auto"
        await start(
            cluster, source, replace=options.replace, users=not options.no_users, compress=compress,
            accepted={*options.accept, *problems}, skip_types=options.skip_types,
        )  # fmt: skip
        if not options.no_wait and await self._await_copy(stop):
            await list_left_behind(source, options.skip_types, self._screen.note)
            self._screen.note("to take over the writes: grapevine follow SOURCE --finish")
        else:
            self._screen.note("the copy goes on in the cluster; grapevine status shows its progress")
        return 130 if stop.is_set() else 0

    async def _await_copy(self, stop: trio.Event) -> bool:
        """Waits until the copy is in sync. Returns False if interrupted."""
        well_at, first_syncs = trio.current_time(), None
        while not stop.is_set():
            progress = await read_progress(await survey(self._ours))
            if progress.newest.mode != "following":
                raise Failed("another command has ended the following")
            if progress.in_sync:
                self._screen.quiet()
                show_progress(progress, self._screen)
                return True
            syncs = max((link.full_syncs for link in progress.links), default=0)
            first_syncs = syncs if first_syncs is None else first_syncs
            if syncs - first_syncs > FULL_SYNCS_MAX:
                raise Failed(
                    "the copy starts over again and again: raise repl-backlog-size and the replica class of"
                    " client-output-buffer-limit on the source. The cluster keeps trying"
                )
            well_at = well_at if progress.errors else trio.current_time()
            halted = any(link.state == "stopped" for link in progress.links)
            if halted or trio.current_time() - well_at > TROUBLE_S:
                raise Failed(f"the copy is stuck, and this cluster refuses writes: {progress.summary()}")
            self._screen.progress(progress.summary())
            await trio.sleep(POLL_S)
        return False

    async def _switch(self, source: Side, follower: Side, skip_types: Sequence[str] = ()) -> None:
        options = self._options
        done = await switch(
            source,
            follower,
            sample_keys=SAMPLE_KEYS if options.sample is None else options.sample,
            timeout_s=TIMEOUT_S if options.timeout is None else options.timeout,
            writers_stopped=options.writers_stopped,
            accept=options.accept,
        )
        self._screen.note(
            f"{follower} takes writes: point the clients at it. Writers were paused for"
            f" {done.pause_ms:.0f} ms, and {done.compared} keys were compared"
        )
        for text in done.warnings:
            self._screen.note(f"warning: {text}")
        try:
            await restore_login(done.new)
        except Failed as error:
            self._screen.note(f"warning: check masteruser and masterauth of {follower}: {error}")
        await list_left_behind(done.old, skip_types, self._screen.note)
        if skip_types and not options.no_way_back:
            self._screen.note("warning: there is no way back: it would delete the keys that are left behind")
        elif not options.no_way_back:
            try:
                for text in await open_way_back(done.old, done.new):
                    self._screen.note(f"warning: {text}")
                old = done.old.primaries[0].address if done.old.is_single else source
                self._screen.note(f"the way back is open: {old} follows {follower}")
            except Failed as error:
                self._screen.note(f"warning: there is no way back: {error}")

    async def _release(self, cluster: Layout) -> None:
        old = await survey(self._other(), ascend=False)
        replicates = (
            old.is_single and old.primaries[0].role == "replica" and histories(old) == histories(cluster)
        )
        if not replicates and not await follows(old, cluster):
            raise Failed(f"{old.side} does not follow this cluster, so nothing was changed")
        await close_way_back(old, cluster)
        self._screen.note(f"{old.side} has stopped following, and refuses writes. You can shut it down")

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
        losses = await promote(cluster)
        self._screen.note(f"{self._ours} takes writes: point the clients at it")
        for text in losses:
            self._screen.note(text)
        if losses:
            self._screen.note(
                "the source will take writes if it returns. Keep clients away from it, and run there:"
                f" grapevine follow redis{'s' * bool(self._ours.tls)}://{self._ours} --replace"
            )


async def _listens(address: str) -> bool:
    with trio.move_on_after(PROBE_S), using_tls(None):
        try:
            await (await open_stream(*parse_address(address))).aclose()
        except OSError:
            return False
        return True
    return False
