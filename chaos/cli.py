"""`grapevine chaos SCENARIO`: injects faults into a running cluster and reports the effect on clients.

Exit status:
    0  all rounds ran, and the cluster kept its promises
    1  it broke one: see scenarios/verdict.py
    2  the scenario could not start; the cluster is untouched
    3  the run ended early, or the final check could not run (measurements are still reported)
"""

import argparse
import math
import random
import signal
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from chaos.drill import Plan, drill, refuse
from chaos.hiccups.cli import main as hiccups
from chaos.lifecycle.cli import main as lifecycle
from chaos.peers import PeerOptions
from chaos.places.kubernetes import RESTART_S as POD_RESTART_S
from chaos.scenarios import hurt_primary, stutter
from chaos.scenarios.watch import Timeouts
from chaos.signals import handled_by
from chaos.sim.cli import main as simulate
from chaos.soak.cli import main as soak
from chaos.workloads.writers import Load
from client.topology import Address
from deploy.access_options import HOST, PASSWORD_WARNING, PORT, add_credentials, url
from node.config.argument_parser import Parser, command_parsers

WITH_OWN_PARSER: Final = {"sim": simulate, "lifecycle": lifecycle, "hiccups": hiccups, "soak": soak}
RESTART_S: Final = 20.0
WHOLE_S: Final = 60.0
OP_TIMEOUT_MS: Final = 250.0
FAR_OP_TIMEOUT_MS: Final = 500.0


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
        "acknowledged writes that are missing afterwards. It names its victims, and asks first."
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
        help=f"timeout for a supervisor to restart the killed node ({RESTART_S:g};"
        f" for pods {POD_RESTART_S:g})",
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
    stand_still.set_defaults(file=None, kubernetes=None, namespace="", context="")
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
    scenario.add_argument("--host", help="its address (127.0.0.1)")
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
        help=f"timeout after which a write's outcome counts as unknown ({OP_TIMEOUT_MS:g}; with -f or"
        f" --kubernetes {FAR_OP_TIMEOUT_MS:g})",
    )
    scenario.add_argument(
        "--max-gap-ms",
        type=float,
        help="fail if a shard acknowledges no write for longer (default: from the cluster's parameters)",
    )
    scenario.add_argument(
        "--whole-limit-s",
        type=float,
        help=f"timeout for the cluster to become healthy ({WHOLE_S:g}; for killed pods"
        f" {POD_RESTART_S + WHOLE_S:g})",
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

    add = scenario.add_argument
    add("-f", "--file", type=Path, help="the cluster of this file of grapevine apply, over your ssh")
    add(
        "--kubernetes",
        metavar="NAME",
        help="the cluster of this Helm release or StatefulSet, with your kubectl",
    )
    add("-n", "--namespace", default="", help="with --kubernetes (default: kubectl's)")
    add("--context", default="", help="with --kubernetes (default: kubectl's)")


def main(argv: Sequence[str]) -> int:
    """Runs `grapevine chaos` with the words after `chaos`; returns the exit status."""
    with handled_by(signal.default_int_handler):
        if argv and argv[0] in WITH_OWN_PARSER:
            try:
                return WITH_OWN_PARSER[argv[0]](argv[1:])
            except KeyboardInterrupt:
                return 130

        options = _parse(argv)
        if options.password is not None and not options.no_auth_warning:
            print(PASSWORD_WARNING, file=sys.stderr)
        try:
            plan, peer = _with_peer(_plan(options), options)
        except ValueError as error:
            return refuse(str(error))
        return drill(plan, peer, options)


def _parse(argv: Sequence[str]) -> argparse.Namespace:
    parser = build_parser()
    options = parser.parse_args(argv)
    places = [each for each in (options.dir, options.file, options.kubernetes) if each is not None]
    if bool(options.peer) == bool(places or options.url or options.port is not None):
        ways = (
            "--dir, --port or --url" if options.scenario == "stutter" else "--dir, -f, --kubernetes or --port"
        )
        parser.error(f"name a cluster with {ways}, or else give --peer")
    if len(places) > 1:
        parser.error("--dir, -f and --kubernetes each name a cluster: give one")
    if options.kubernetes == "":
        parser.error("--kubernetes needs the name of a release")
    if (options.namespace or options.context) and not options.kubernetes:
        parser.error("--namespace and --context need --kubernetes")
    if options.kubernetes and options.host and options.port is None:
        parser.error("--host needs --port")
    return options


def _plan(options: argparse.Namespace) -> Plan:
    """Its entry and its place are yet to be found. Raises ValueError if an option is out of its bounds."""
    if options.port is not None and not 0 < options.port < 65_536:
        raise ValueError(f"--port {options.port}: between 1 and 65535")
    if options.max_gap_ms is not None and not 0 < options.max_gap_ms < math.inf:
        raise ValueError(f"--max-gap-ms {options.max_gap_ms:g}: more than 0")

    seed = random.SystemRandom().getrandbits(32) if options.seed is None else options.seed
    load = Load(rate=options.rate, writers=options.writers, value_bytes=options.value_bytes)
    is_far = options.file or options.kubernetes
    op_timeout_ms = _given(options.op_timeout_ms, FAR_OP_TIMEOUT_MS if is_far else OP_TIMEOUT_MS)
    if options.scenario == "stutter":
        return stutter.Plan(
            entry=Address(HOST, PORT),
            seconds=options.seconds,
            freeze_ms=options.for_ms,
            pause_ms=options.pause_ms,
            busy=options.busy,
            seed=seed,
            load=load,
            timeouts=_timeouts(options),
            op_timeout_ms=max(op_timeout_ms, options.for_ms * 4),
            max_gap_ms=options.max_gap_ms,
        )

    fault = hurt_primary.Fault(options.scenario)
    return hurt_primary.Plan(
        entry=Address(HOST, PORT),
        fault=fault,
        rounds=options.rounds,
        seed=seed,
        load=load,
        timeouts=_timeouts(options),
        freeze_ms=options.for_ms if fault is hurt_primary.Fault.FREEZE else hurt_primary.FREEZE_MS,
        op_timeout_ms=op_timeout_ms,
        durability=options.durability,
        max_gap_ms=options.max_gap_ms,
    )


def _timeouts(options: argparse.Namespace) -> Timeouts:
    kills = options.scenario == hurt_primary.Fault.KILL
    kills_pods = kills and options.kubernetes
    whole_s = _given(options.whole_limit_s, WHOLE_S + POD_RESTART_S if kills_pods else WHOLE_S)
    if not kills:
        return Timeouts(whole_s * 1000, whole_s * 1000)

    restart_s = _given(options.restart_limit_s, min(POD_RESTART_S if kills_pods else RESTART_S, whole_s))
    return Timeouts(whole_s * 1000, restart_s * 1000)


def _given(value: float | None, default: float) -> float:
    return default if value is None else value


def _with_peer(plan: Plan, options: argparse.Namespace) -> tuple[Plan, PeerOptions | None]:
    if not options.peer:
        return plan, None

    # Restart only after the failover is over (see chaos/peers.py), then allow time to rejoin.
    timeout_ms = options.peer_node_timeout_ms
    peer = PeerOptions(node_timeout_ms=timeout_ms, restart_after_ms=timeout_ms * 2.0 + 2_000)
    restart_ms = timeout_ms * 2.0 + 22_000
    return replace(
        plan, timeouts=Timeouts(max(plan.timeouts.whole_ms, restart_ms + 30_000), restart_ms)
    ), peer
