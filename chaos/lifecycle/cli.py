"""`grapevine chaos lifecycle`: takes every kind of state through every event, and checks every copy.

Exit status: 0: all checks passed. 1: one failed. 2: the test could not run.
"""

from __future__ import annotations

import argparse
import json
import random
import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

from chaos.lifecycle import machine
from chaos.lifecycle.events import EVENTS, WALKS, Upgrade
from chaos.lifecycle.hosting import has_redis_py
from chaos.lifecycle.operator.access_steps import ACCESS_STEPS
from chaos.lifecycle.operator.file_steps import FILE_STEPS
from chaos.lifecycle.operator.owner import DROP_IN_OPTIONS, OWNER_HABITS, PLAIN_STEPS, drawn_owner_events
from chaos.lifecycle.operator.run import HABITS, drawn_events
from chaos.lifecycle.operator.steps import DRAWS
from chaos.lifecycle.run import Plan, Result
from deploy.local.spawn import grapevine_argv
from node.config.redis_conf import FIRST_WORDS

QUICK_RESTARTS = 8
EVENTS_OF = {
    "": {*EVENTS, *WALKS},
    "operator": {*DRAWS, *HABITS},
    "owner": {*PLAIN_STEPS, *ACCESS_STEPS, *OWNER_HABITS},
}


def _events(text: str) -> list[str]:
    events = [each.strip() for each in text.split(",")]
    for event in events:
        if not any(event.partition(":")[0] in names for names in EVENTS_OF.values()):
            raise argparse.ArgumentTypeError(f"{event!r} is none of {', '.join(EVENTS | WALKS)}")
    return events


def program_argument(text: str) -> list[str]:
    """The command line that starts this program from any directory."""
    found = shutil.which(text)
    if found is None:
        raise argparse.ArgumentTypeError(f"{text} is not a program")
    return [str(Path(found).absolute())]


def _setting(text: str) -> str:
    name, equals, value = text.partition("=")
    if not (name and equals):
        raise argparse.ArgumentTypeError(f"write {text!r} as NAME=VALUE")
    if (name, value) == ("write-durability", "async"):
        raise argparse.ArgumentTypeError("async may lose acknowledged writes, so no model can judge it")
    return text


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="grapevine chaos lifecycle",
        description="Starts a cluster with passwords, TLS and an AOF in private namespaces, and causes"
        " events in random order while clients write. After each, it compares every copy with the"
        " acknowledged writes. An application on redis-py uses the proxy meanwhile, and checks its jobs.",
    )
    add = parser.add_argument
    add("--seed", type=int, metavar="N", help="chooses the events and the writes (default: random)")
    length = parser.add_mutually_exclusive_group().add_argument
    length("--minutes", type=float, metavar="M", help="run for this long (default: every event once)")
    length("--events", type=_events, metavar="A,B,...", help=f"run these events: {', '.join(EVENTS)}")
    length(
        "--walk",
        dest="events",
        action="store_const",
        const=[f"{name}:{at}" for at, name in enumerate(WALKS)],
        help="interrupt every operation at every step with every fault (one pair: --events down/failover)",
    )
    add(
        "--released",
        type=program_argument,
        default=[],
        metavar="PROGRAM",
        help="start with this grapevine and upgrade",
    )
    add(
        "--program",
        type=program_argument,
        metavar="PROGRAM",
        help="test this grapevine (default: the running one)",
    )
    person = partial(
        parser.add_mutually_exclusive_group().add_argument, dest="person", action="store_const", default=""
    )
    person(
        "--owner",
        const="owner",
        help="like --operator, but run an owner's scripts on Grapevine and on redis-server, and compare them",
    )
    person(
        "--operator",
        const="operator",
        help="run random sequences of an operator's commands instead, and check what each promises; with"
        " --minutes, it goes on after a failure",
    )
    add("--full", action="store_true", help="keep every shard at maxmemory, with ballast that may be evicted")
    add("--set", type=_setting, action="append", default=[], metavar="NAME=VALUE", help="set a parameter")
    add(
        "--restarts",
        type=int,
        choices=range(101),
        metavar="PERCENT",
        help="restart every node after this share of the events (default: 100 with --minutes, --events or"
        f" --released, else {QUICK_RESTARTS})",
    )
    add(
        "--shrink-minutes",
        type=float,
        default=10,
        metavar="M",
        help="to shorten a failing list (%(default)s)",
    )
    return parser


def shuffled(seed: int, passes: int) -> list[str]:
    """Every event `passes` times. The upgrade comes first: the released program's faults must not count."""
    rng = random.Random(seed)
    names = [name for _ in range(passes) for name in rng.sample(list(EVENTS), len(EVENTS))]
    names.remove(Upgrade.name)
    return [f"{name}:{at}" for at, name in enumerate([Upgrade.name, *names])]


def shrink(events: list[str], fails: Callable[[list[str]], int], has_time: Callable[[], bool]) -> list[str]:
    """Removes events while the rest still fails, large groups first.

    Args:
        fails: runs a list; returns how many events began before it failed, or 0 if it passed.
    """
    size = len(events) - 1
    while size >= 1:
        at = 0
        while at < len(events) - 1 and has_time():
            shorter = events[:at] + events[min(at + size, len(events) - 1) :]
            if begun := fails(shorter):
                events = shorter[:begun]
            else:
                at += size
        size = 0 if size == 1 else (size + 1) // 2
    return events


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def _run(plan: Plan) -> Result:
    """Raises machine.Unavailable if the run ends without a result."""
    directory = Path(tempfile.mkdtemp(prefix="grapevine-lifecycle-"))
    result = Result()
    try:
        (directory / "plan.json").write_text(json.dumps(asdict(plan)))
        machine.run_privately("chaos.lifecycle.run", directory)
        result = Result(**json.loads((directory / "result.json").read_text()))
    finally:
        for each in directory.iterdir() if result.failure else [directory]:
            if each.is_dir():
                shutil.rmtree(each)
    if result.failure:
        where = plan.events[result.begun - 1] if result.begun else "the start"
        _say(f"FAILED at {where}: {result.failure}\n  logs: {directory}")
    return result


def _report_failure(plan: Plan, begun: int, options: argparse.Namespace) -> None:
    def fails(events: list[str]) -> int:
        _say(f"trying {','.join(events)}")
        result = _run(replace(plan, events=events, until_s=float("inf")))
        return result.begun if result.failure else 0

    deadline_s = time.monotonic() + options.shrink_minutes * 60
    events = shrink(plan.events[: max(1, begun)], fails, lambda: time.monotonic() < deadline_s)
    words = ["--seed", str(plan.seed), "--events", ",".join(events), *["--full"] * plan.is_full]
    words += [f"--{plan.person}"] if plan.person else ["--restarts", str(options.restarts)]
    for option, values in (
        ("--program", options.program),
        ("--released", plan.released),
        ("--set", plan.settings),
    ):
        words += [word for value in values or () for word in (option, value)]
    _say(f"shortest failing list found:\n  grapevine chaos lifecycle {shlex.join(words)}")


def _operate(plan: Plan, options: argparse.Namespace) -> int:
    """Runs one sequence, or one after the other for --minutes. Returns the exit status."""
    failed, steps, first_seed = [], 0, plan.seed
    draw = drawn_owner_events if plan.person == "owner" else drawn_events
    while True:
        _say(f"seed {plan.seed}")
        plan = replace(plan, events=options.events or draw(plan.seed))
        result = _run(plan)
        steps += result.begun
        if result.failure:
            failed.append(plan.seed)
            _report_failure(plan, result.begun, options)
        if not options.minutes or time.time() > plan.until_s:
            break
        plan = replace(plan, seed=plan.seed + 1)
    _say(f"{steps} steps in {plan.seed - first_seed + 1} sequences; failing seeds: {failed or 'none'}")
    return int(bool(failed))


def check_settings(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Refuses an unknown name in --set before anything starts. Another --program may know more."""
    for setting in [] if options.program else options.set:
        if (name := setting.partition("=")[0]).lower() not in FIRST_WORDS:
            parser.error(f"--set: there is no parameter {name!r}")


def _check_options(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    if options.minutes is not None and not options.minutes > 0:
        parser.error("--minutes must be above 0")
    if options.person and (options.full or options.released or options.set):
        parser.error(f"--{options.person} chooses its own clusters: leave --full, --released and --set out")
    check_settings(parser, options)

    for event in options.events or ():
        if (name := event.partition(":")[0]) not in EVENTS_OF[options.person]:
            needed = next(person for person, names in EVENTS_OF.items() if name in names)
            parser.error(
                f"{event} is no step of --{options.person}" if options.person else f"{event} needs --{needed}"
            )
    names = {event.partition(":")[0] for event in options.events or ()}
    if names & DROP_IN_OPTIONS.keys() and (about_files := sorted(names & FILE_STEPS.keys())):
        parser.error(f"{about_files[0]} is a step for the node: a drop-in does not keep Redis's files")
    if options.person == "owner" and not all(map(shutil.which, ("redis-server", "redis-cli"))):
        parser.error("--owner needs redis-server and redis-cli, version 7 or later")


def main(argv: Sequence[str]) -> int:
    """Runs the command with the words after `lifecycle`; returns the exit status."""
    parser = build_parser()
    options = parser.parse_args(argv)
    _check_options(parser, options)

    seed = random.SystemRandom().getrandbits(24) if options.seed is None else options.seed
    began_s, program = time.time(), options.program or grapevine_argv([])
    until_s = began_s + 60 * (options.minutes or float("inf"))
    total = Result()
    if options.restarts is None:
        options.restarts = 100 if options.minutes or options.events or options.released else QUICK_RESTARTS
    try:
        machine.check_available()
        if options.person:
            return _operate(Plan(seed, [], program, [], [], until_s, person=options.person), options)
        if not has_redis_py():
            _say("the application is left out, because it needs redis-py: pip install redis")
        while True:
            _say(f"seed {seed}")
            events = options.events or shuffled(seed, 2 if options.minutes else 1)
            plan = Plan(
                seed,
                events,
                program,
                options.released,
                options.set,
                until_s,
                options.full,
                options.restarts / 100,
            )
            result = _run(plan)
            total.begun += result.begun
            total.acknowledged += result.acknowledged
            total.unknown += result.unknown
            if result.failure or not options.minutes or time.time() > until_s:
                break
            seed += 1
        _say(
            f"{total.begun} events in {(time.time() - began_s) / 60:.1f} minutes: {total.acknowledged} writes"
            f" acknowledged, {total.unknown} with unknown outcome"
        )
        if result.failure:
            _report_failure(plan, result.begun, options)
    except machine.Unavailable as error:
        sys.stderr.write(f"grapevine chaos lifecycle: {error}\n")
        return 2
    return 1 if result.failure else 0
