"""Runs `make release-check` and `make nightly`. See docs/internals/testing.md."""

import argparse
import secrets
import sys
from collections.abc import Sequence
from fnmatch import fnmatchcase

import trio

from tests.nightly.parts import nightly_parts, release_parts
from tests.nightly.record import Record, read_code
from tests.nightly.runner import Runner
from tests.nightly.steps import ROOT, Part, only


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.nightly", description=__doc__)
    runs = parser.add_subparsers(required=True)
    nightly = runs.add_parser("search", help="search for new failures with a new seed")
    release = runs.add_parser("release", help="run every test that has not passed on this code")

    for each, run in ((nightly, search), (release, check_release)):
        each.set_defaults(run=run)
        add = each.add_argument
        add("names", nargs="*", metavar="NAME", help="only these parts or steps (long: long-1, long-2, ...)")
        add("--without", nargs="+", default=[], metavar="NAME", help="leave out these parts or steps")

    add = nightly.add_argument
    add("--seed", type=int, default=secrets.randbits(24), help="of all steps (default: random)")
    add("--minutes", type=int, default=59, help="the last two steps share what the others leave of it (59)")

    add = release.add_argument
    add("--list", action="store_true", help="show the parts and their results, and the steps of named ones")
    add("--again", action="store_true", help="forget what the chosen steps have passed")
    add("--keep-older", action="store_true", help="also count what has passed on other product code")

    options = parser.parse_args()
    if options.run is search and (options.seed < 0 or options.minutes < 1):
        parser.error("--seed is at least 0, and --minutes at least 1")
    return options


def choose(parts: Sequence[Part], names: Sequence[str], without: Sequence[str]) -> list[Part]:
    """The parts with only the named steps, or all without names. An unknown name ends the program."""

    def steps_of(name: str) -> set[str]:
        found = {
            step.name
            for part in parts
            for step in part.steps
            if name in (part.name, step.name) or fnmatchcase(part.name, f"{name}-[0-9]*")
        }
        if not found:
            sys.exit(f"there is no part or step {name}: choose from {', '.join(part.name for part in parts)}")
        return found

    wanted = set().union(*map(steps_of, names or [part.name for part in parts]))
    wanted.difference_update(*map(steps_of, without))
    return only(parts, lambda step: step.name in wanted)


def search(options: argparse.Namespace) -> bool:
    chosen = choose(nightly_parts(options.seed), options.names, options.without)
    title = f"nightly run of {read_code(ROOT).commit} with seed {options.seed}"
    # Repeating a step must not overwrite what the whole run has found.
    logs = "build/nightly-steps" if options.names else "build/nightly"
    print(f"{title}; logs in {logs}", flush=True)

    return trio.run(Runner(title, ROOT / logs, options.minutes * 60).run, chosen)


def check_release(options: argparse.Namespace) -> bool:
    parts, logs = release_parts(), "build/release-check"
    chosen = choose(parts, options.names, options.without)
    record = Record(ROOT / logs, ROOT, options.keep_older)
    title = f"release check of product {record.code.product} ({record.code.commit})"
    print(f"{title}; logs in {logs}", flush=True)

    if options.list:
        for part in chosen:
            steps = [f"  {step.name}: {step.line}" for step in part.steps if options.names]
            print(record.describe(part), *steps, sep="\n")
        return True

    steps = [step for part in chosen for step in part.steps]
    for step in steps if options.again else ():
        record.forget(step)
    due = only(chosen, lambda step: not record.has_passed(step))
    trio.run(Runner(title, ROOT / logs, record=record).run, due)

    record.code = read_code(ROOT)
    passed = sum(all(map(record.has_passed, part.steps)) for part in parts)
    print("", *map(record.describe, chosen), f"{passed} of all {len(parts)} parts have passed", sep="\n")
    return all(map(record.has_passed, steps))


if __name__ == "__main__":
    options = parse_options()
    sys.exit(0 if options.run(options) else 1)
