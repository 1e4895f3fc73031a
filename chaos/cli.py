"""`grapevine chaos SCENARIO`: injects faults into a running cluster and reports the effect on clients.

Exit status:
    0  all rounds ran and no acknowledged write is missing
    1  acknowledged writes are missing, refused writes were applied, or (stutter) a failover happened
    2  the scenario could not start; the cluster is untouched
    3  the run ended early, or the final check could not run (measurements are still reported)
"""

import argparse
import json
import random
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio
from rich.console import Console

from chaos.faults.processes import Refused
from chaos.hiccups.cli import main as hiccups
from chaos.lifecycle.cli import main as lifecycle
from chaos.peers import PeerMissing, PeerOptions, redis_cluster
from chaos.report import as_json, print_stutter, print_table, stutter_json
from chaos.scenarios import hurt_primary, stutter
from chaos.scenarios.watch import CannotBegin, NotWhole, Timeouts, whole_at_start
from chaos.sim.cli import main as simulate
from chaos.soak.cli import main as soak
from chaos.workloads.history import HistoryFull
from chaos.workloads.writers import Load
from client.connection import ConnectionLost, NotConnected
from client.topology import Address, BadView, is_loopback
from deploy.access_options import PASSWORD_WARNING, add_credentials, enter, enter_directory, url
from node.config.argument_parser import Parser, command_parsers

Plan = hurt_primary.Plan | stutter.Plan
WITH_OWN_PARSER: Final = {"sim": simulate, "lifecycle": lifecycle, "hiccups": hiccups, "soak": soak}
EXPECTED = (NotConnected, ConnectionLost, BadView, Refused, CannotBegin, PeerMissing, NotWhole)


def build_parser() -> Parser:
    parser = Parser(prog="grapevine chaos", description=__doc__.splitlines()[0])
    scenarios = parser.add_subparsers(dest="scenario", required=True, metavar="SCENARIO")
    scenarios.add_parser(
        "sim", help="simulate clusters in virtual time, reproducibly by seed (see sim --help)"
    )
    scenarios.add_parser(
        "lifecycle", help="take every kind of data through every event of a cluster (see lifecycle --help)"
    )
    scenarios.add_parser(
        "hiccups", help="compare with Valkey under pauses, partitions and packet loss (see hiccups --help)"
    )
    scenarios.add_parser("soak", help="run a cluster for a long time and report what grows (see soak --help)")
    about_report = (
        "Reports the longest gap without an acknowledged write, in the victim's slots and elsewhere, and the "
        "acknowledged writes that are missing afterwards. Only nodes on this machine's loopback addresses "
        "are touched."
    )
    kill = scenarios.add_parser(
        "kill-primary",
        help="kill one primary per round (SIGKILL) under write load",
        description="Kills one primary per round with SIGKILL while writing to every shard. " + about_report,
    )
    _add_common(kill)
    _add_rounds(kill)
    kill.add_argument(
        "--restart-limit-s",
        type=float,
        default=20.0,
        help="timeout for a supervisor to restart the killed node (%(default)s)",
    )
    freeze = scenarios.add_parser(
        "freeze-primary",
        help="freeze one primary per round (SIGSTOP)",
        description="Freezes one primary per round (SIGSTOP) and resumes it later (SIGCONT), while writing"
        " to every shard. " + about_report,
    )
    _add_common(freeze)
    _add_rounds(freeze)
    freeze.add_argument(
        "--for-ms", type=float, default=hurt_primary.FREEZE_MS, help="duration of the freeze (%(default)s)"
    )
    hand_over = scenarios.add_parser(
        "hand-over",
        help="run one planned failover per round (CLUSTER FAILOVER)",
        description="Promotes the most current replica of one shard per round (CLUSTER FAILOVER) while"
        " writing to every shard. " + about_report,
    )
    _add_common(hand_over)
    _add_rounds(hand_over)
    stand_still = scenarios.add_parser(
        "stutter",
        help="freeze members briefly on a busy machine and check that no failover happens",
        description="Freezes members briefly, one at a time, while other processes keep every core busy."
        " Every failover counts as a false positive.",
    )
    _add_common(stand_still)
    stand_still.add_argument("--seconds", type=float, default=60.0, help="duration of the run (%(default)s)")
    stand_still.add_argument("--for-ms", type=float, default=500.0, help="the longest freeze (%(default)s)")
    stand_still.add_argument(
        "--pause-ms", type=float, default=1_000.0, help="pause between two freezes (%(default)s)"
    )
    stand_still.add_argument("--busy", type=int, help="number of CPU-bound processes (default: one per core)")
    for _, scenario in command_parsers(parser):
        if scenario.has_option("--peer"):
            _add_as_all_commands(scenario)
    return parser


def _add_common(scenario: argparse.ArgumentParser) -> None:
    """Adds the options that all scenarios share."""
    where = scenario.add_mutually_exclusive_group()
    where.add_argument("-p", "--port", type=int, help="client port of any node of the cluster")
    where.add_argument(
        "--peer",
        choices=["redis"],
        help="measure a throw-away cluster of redis-server processes (3 shards, 1 replica each) instead",
    )
    scenario.add_argument("--host", help="its address; must be a loopback address (127.0.0.1)")
    add_credentials(scenario)
    scenario.add_argument(
        "--seed", type=int, help="random seed that selects the victims (default: random; it is printed first)"
    )
    scenario.add_argument(
        "--rate", type=float, default=300.0, help="writes per second per shard (%(default)s)"
    )
    scenario.add_argument("--writers", type=int, default=4, help="writers per shard (%(default)s)")
    scenario.add_argument("--value-bytes", type=int, default=64, help="size of a value (%(default)s)")
    scenario.add_argument(
        "--op-timeout-ms",
        type=float,
        default=250.0,
        help="timeout after which a write's outcome counts as unknown (%(default)s)",
    )
    scenario.add_argument(
        "--whole-limit-s",
        type=float,
        default=60.0,
        help="timeout for the cluster to become healthy (%(default)s)",
    )
    scenario.add_argument(
        "--peer-node-timeout-ms", type=int, default=15_000, help="with --peer: cluster-node-timeout"
    )
    scenario.add_argument(
        "--json", action="store_true", help="print the result as JSON; progress goes to standard error"
    )


def _add_as_all_commands(scenario: Parser) -> None:
    add = scenario.add_argument
    add("-u", "--url", type=url, help="a node and a login, as redis://user:password@host:port")
    add("--dir", type=Path, help="take the address, the login and TLS from this directory of grapevine up")
    add("--no-auth-warning", action="store_true", help="do not warn about -a")
    add("--dry-run", action="store_true", help="say what would happen, and change nothing")
    add("--yes", action="store_true", help="do not ask")


def _add_rounds(scenario: argparse.ArgumentParser) -> None:
    scenario.add_argument("--rounds", type=int, default=5, help="rounds, one primary each (%(default)s)")
    scenario.add_argument(
        "--durability",
        choices=["async", "quorum"],
        default="",
        help="begin only if every node has this write-durability",
    )


def main(argv: Sequence[str]) -> int:
    """Runs `grapevine chaos` with the words after `chaos`; returns the exit status."""
    if argv and argv[0] in WITH_OWN_PARSER:
        return WITH_OWN_PARSER[argv[0]](argv[1:])
    parser = build_parser()
    options = parser.parse_args(argv)
    if bool(options.peer) == bool(options.dir or options.url or options.port is not None):
        parser.error("name a cluster with --dir, --port or --url, or else give --peer")
    progress = Console(stderr=options.json, highlight=False)
    if options.password is not None and not options.no_auth_warning:
        print(PASSWORD_WARNING, file=sys.stderr)
    if options.port is not None and not 0 < options.port < 65_536:
        return _refuse(f"--port {options.port}: between 1 and 65535")
    seed = random.SystemRandom().getrandbits(32) if options.seed is None else options.seed
    try:
        plan = _plan(options, _entry(options), seed)
        peer = None
        if options.peer:
            timeout_ms = options.peer_node_timeout_ms
            # Restart only after the failover is over (see chaos/peers.py), then allow time to rejoin.
            peer = PeerOptions(node_timeout_ms=timeout_ms, restart_after_ms=timeout_ms * 2.0 + 2_000)
            restart_ms = timeout_ms * 2.0 + 22_000
            plan = replace(
                plan, timeouts=Timeouts(max(plan.timeouts.whole_ms, restart_ms + 30_000), restart_ms)
            )
    except ValueError as error:
        return _refuse(str(error))
    if options.dry_run:
        return _describe(options.scenario, plan, is_peer=peer is not None, as_text=options.json)
    progress.print(f"seed {seed} (repeat this run with --seed {seed})")
    refused: list[str] = []
    result, status = None, 2
    try:
        result = trio.run(_run, plan, peer, progress)
    except* EXPECTED as group:
        refused = [str(error) for error in _leaves(group)]
    except* (HistoryFull, KeyboardInterrupt) as ended:
        refused, status = [str(_leaves(ended)[0]) or "interrupted"], 3
    if result is None:
        return _refuse("; ".join(refused), status)
    if isinstance(result, stutter.Result):
        _report(options.json, stutter_json(result), lambda: print_stutter(result, progress))
        # A higher epoch reveals a failover that was undone between two polls.
        bad = bool(result.losses or result.failovers or result.epochs[0] != result.epochs[1])
    else:
        _report(options.json, as_json(result), lambda: print_table(result, progress))
        bad = bool(result.losses or result.false_refusals)
    if bad:
        return 1
    return 3 if result.ended_early or result.unread else 0


def _entry(options: argparse.Namespace) -> Address:
    """Sets the login and TLS. Raises ValueError if the options name no cluster on this machine."""
    entry = enter_directory(options.dir, options) if options.dir else enter(options)
    if not is_loopback(entry.host):
        raise ValueError(
            f"--host {entry.host}: faults are injected only into nodes on this machine's loopback addresses"
        )
    return entry


def _describe(scenario: str, plan: Plan, *, is_peer: bool, as_text: bool) -> int:
    """For --dry-run: makes the checks with which a run begins."""
    say = partial(print, file=sys.stderr)
    if isinstance(plan, stutter.Plan):
        check, length = partial(whole_at_start, plan.entry, plan.timeouts, say), f"{plan.seconds:g} s"
    else:
        check, length = partial(hurt_primary.check, plan, say), f"--rounds {plan.rounds}"
    try:
        nodes = [] if is_peer else [str(each) for each in trio.run(check)[0]]
    except EXPECTED as error:
        return _refuse(str(error))
    line = f"would run {scenario} ({length}) against {', '.join(nodes) or 'a new peer cluster'}"
    _report(as_text, {"scenario": scenario, "nodes": nodes}, lambda: print(line))
    return 0


def _plan(options: argparse.Namespace, entry: Address, seed: int) -> Plan:
    """Raises: ValueError: an option is out of its bounds."""
    load = Load(rate=options.rate, writers=options.writers, value_bytes=options.value_bytes)
    whole_ms = options.whole_limit_s * 1000
    if options.scenario == "stutter":
        return stutter.Plan(
            entry=entry,
            seconds=options.seconds,
            freeze_ms=options.for_ms,
            pause_ms=options.pause_ms,
            busy=options.busy,
            seed=seed,
            load=load,
            timeouts=Timeouts(whole_ms, whole_ms),
            op_timeout_ms=max(options.op_timeout_ms, options.for_ms * 4),
        )
    fault = hurt_primary.Fault(options.scenario)
    kills = fault is hurt_primary.Fault.KILL
    return hurt_primary.Plan(
        entry=entry,
        fault=fault,
        rounds=options.rounds,
        seed=seed,
        load=load,
        timeouts=Timeouts(whole_ms, options.restart_limit_s * 1000 if kills else whole_ms),
        freeze_ms=options.for_ms if fault is hurt_primary.Fault.FREEZE else hurt_primary.FREEZE_MS,
        op_timeout_ms=options.op_timeout_ms,
        durability=options.durability,
    )


def _report(as_text: bool, values: dict[str, Any], show: Callable[[], None]) -> None:
    if as_text:
        sys.stdout.write(json.dumps(values, indent=2) + "\n")
    else:
        show()


async def _run(
    plan: Plan, peer: PeerOptions | None, console: Console
) -> hurt_primary.Result | stutter.Result:
    def say(text: str) -> None:
        console.print(text, markup=False, soft_wrap=True)

    async with AsyncExitStack() as stack:
        if peer is not None:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="grapevine-peer-"))
            console.print("starting a cluster of redis-server processes")
            addresses = await stack.enter_async_context(redis_cluster(Path(directory), peer))
            plan = replace(plan, entry=addresses[0])
        if isinstance(plan, stutter.Plan):
            return await stutter.run(plan, say)
        return await hurt_primary.run(plan, say)


def _leaves(group: BaseExceptionGroup[BaseException]) -> list[BaseException]:
    found: list[BaseException] = []
    for error in group.exceptions:
        found += _leaves(error) if isinstance(error, BaseExceptionGroup) else [error]
    return found


def _refuse(text: str, status: int = 2) -> int:
    sys.stderr.write(f"grapevine chaos: {text}\n")
    return status
