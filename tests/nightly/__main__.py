"""Runs `make release-check` and `make suite NAME=nightly`. See docs/internals/testing.md."""

import argparse
import secrets
import sys
from collections.abc import Sequence
from fnmatch import fnmatchcase

import trio

from tests.nightly.parts import nightly_parts, release_parts
from tests.nightly.record import Record, describe_commit
from tests.nightly.runner import Runner
from tests.nightly.steps import ROOT, Part, only


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.nightly", description=__doc__)
    runs = parser.add_subparsers(required=True)
    nightly = runs.add_parser("search", help="search for new failures with a new seed")
    release = runs.add_parser("release", help="run the core, and the other parts that are due")

    for each, run in ((nightly, search), (release, check_release)):
        each.set_defaults(run=run)
        add = each.add_argument
        add("names", nargs="*", metavar="NAME", help="only these parts or steps (core; long: long-1, ...)")
        add("--without", nargs="+", default=[], metavar="NAME", help="leave out these parts or steps")

    add = nightly.add_argument
    add("--seed", type=int, default=secrets.randbits(24), help="of all steps (default: random)")
    add("--minutes", type=int, default=59, help="the last two steps share what the others leave of it (59)")

    add = release.add_argument
    add("--list", action="store_true", help="show which parts are due and why, and the steps of named ones")
    add("--again", action="store_true", help="forget what the chosen steps have passed")

    options = parser.parse_args()
    if options.run is search and (options.seed < 0 or options.minutes < 1):
        parser.error("--seed is at least 0, and --minutes at least 1")
    return options


def _names_part(name: str, part: Part) -> bool:
    if name == "core":
        return part.is_core
    return name == part.name or fnmatchcase(part.name, f"{name}-[0-9]*")


def choose(parts: Sequence[Part], names: Sequence[str], without: Sequence[str]) -> list[Part]:
    """The parts with only the named steps, or all without names. An unknown name ends the program."""

    def steps_of(name: str) -> set[str]:
        found = {
            step.name for part in parts for step in part.steps if name == step.name or _names_part(name, part)
        }
        if not found:
            sys.exit(f"there is no part or step {name}: choose from {', '.join(part.name for part in parts)}")
        return found

    wanted = set().union(*map(steps_of, names or [part.name for part in parts]))
    wanted.difference_update(*map(steps_of, without))
    return only(parts, lambda step: step.name in wanted)


def search(options: argparse.Namespace) -> bool:
    chosen = choose(nightly_parts(options.seed), options.names, options.without)
    title = f"nightly run of {describe_commit(ROOT)} with seed {options.seed}"
    # Repeating a step must not overwrite what the whole run has found.
    logs = "build/nightly-steps" if options.names else "build/nightly"
    print(f"{title}; logs in {logs}", flush=True)

    return trio.run(Runner(title, ROOT / logs, options.minutes * 60).run, chosen)


def check_release(options: argparse.Namespace) -> bool:
    parts = release_parts()
    logs = "build/release-check"
    chosen = choose(parts, options.names, options.without)
    record = Record(ROOT / logs, ROOT)
    title = f"release check of {describe_commit(ROOT)}"
    print(f"{title}; logs in {logs}", flush=True)

    if options.list:
        for part in chosen:
            steps = [f"  {step.name}: {step.line}" for step in part.steps if options.names]
            print(record.describe(part), *steps, sep="\n")
        print(_what_is_due(parts, record))
        return True

    steps = [step for part in chosen for step in part.steps]
    for step in steps if options.again else ():
        record.forget(step)
    due = only(chosen, lambda step: bool(record.why_due(step)))
    trio.run(Runner(title, ROOT / logs, record=record).run, due)

    print("", *map(record.describe, chosen), _what_is_due(parts, record), sep="\n")
    return not any(map(record.why_due, steps))


def _what_is_due(parts: Sequence[Part], record: Record) -> str:
    due = [part for part in parts if any(map(record.why_due, part.steps))]
    if not due:
        return "no part is due"

    names = " ".join(part.name for part in due)
    return f"due, for about {sum(part.minutes for part in due)} minutes: {names}"


if __name__ == "__main__":
    options = parse_options()
    sys.exit(0 if options.run(options) else 1)
