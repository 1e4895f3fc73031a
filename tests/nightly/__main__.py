"""Runs the long, timed and random tests with a new seed. See docs/internals/testing.md."""

import argparse
import secrets
import subprocess
import sys

import trio

from tests.nightly.runner import Runner
from tests.nightly.steps import ROOT, stages


def parse_options() -> argparse.Namespace:
    names = [step.name for stage in stages(0) for lane in stage for step in lane]
    parser = argparse.ArgumentParser(prog="python -m tests.nightly", description=__doc__)
    add = parser.add_argument
    add("steps", nargs="*", metavar="STEP", help=f"run only these of {', '.join(names)}")
    add("--seed", type=int, default=secrets.randbits(24), help="of all steps (default: random)")
    add("--minutes", type=int, default=59, help="jitter and long share what the others leave of it (59)")
    options = parser.parse_args()

    if unknown := [name for name in options.steps if name not in names]:
        parser.error(f"there is no step {unknown[0]}: choose from {', '.join(names)}")
    if options.seed < 0 or options.minutes < 1:
        parser.error("--seed is at least 0, and --minutes at least 1")
    return options


def main() -> int:
    options = parse_options()
    chosen = [
        [[step for step in lane if not options.steps or step.name in options.steps] for lane in stage]
        for stage in stages(options.seed)
    ]

    git = subprocess.run(
        ["git", "describe", "--always", "--dirty"], capture_output=True, text=True, check=False
    )
    title = f"nightly run of {git.stdout.strip() or 'this tree'} with seed {options.seed}"
    # Repeating a step must not overwrite what the whole run has found.
    logs = "build/nightly-steps" if options.steps else "build/nightly"
    print(f"{title}; logs in {logs}", flush=True)

    has_passed = trio.run(Runner(title, ROOT / logs, options.minutes * 60).run, chosen)
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
