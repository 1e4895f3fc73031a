"""Plants small bugs in the modules that guard and decide, and lists those that no test notices.

See docs/internals/testing.md.
"""

from __future__ import annotations

import argparse
import json
import random
import signal
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Mapping
from pathlib import Path

from tests.mutants.mutmut_run import RunFailed, copy_checkout, run_module
from tests.mutants.selection import ROOT, Selection, changed_lines, read_accepted, read_targets

RESULTS = ROOT / "build" / "mutants.json"
KILLED = ("killed", "timeout", "segfault")
PERCENT_WITHOUT_HISTORY = 10


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    add = parser.add_argument
    add("paths", nargs="*", metavar="PATH", help="modules or folders (all of tests/mutants/targets.toml)")
    add("--sample", type=int, choices=range(1, 101), default=100, metavar="PERCENT", help="of all mutants")
    add("--seed", type=int, default=1, help="picks the sample (1)")
    add("--since", metavar="COMMIT", help="only lines that differ from this commit")
    add("--seconds", type=float, help="stop after this time and report what was tried")
    add("--resume", action="store_true", help="keep the last run's results and skip the mutants it killed")
    add("--jobs", type=int, default=1, help="mutants at a time (1)")
    add("--fail-under", type=int, default=0, metavar="PERCENT", help="fail if a folder's score is lower")
    return parser.parse_args()


def report(results: Mapping[str, Mapping[str, str]], accepted: Mapping[str, str]) -> float:
    """Prints a row for each folder and returns the lowest score. Accepted survivors lower it too."""
    folders: dict[str, Counter[str]] = defaultdict(Counter)
    for module, verdicts in sorted(results.items()):
        for name, verdict in verdicts.items():
            is_accepted = verdict not in KILLED and name in accepted
            folders[str(Path(module).parent)]["accepted" if is_accepted else verdict] += 1
    if not folders:
        print("no mutants were tried")
        return 100
    row = "{:20}{:>8}{:>8}{:>12}{:>10}{:>10}{:>7}".format
    print("\n" + row("folder", "mutants", "killed", "by timeout", "accepted", "survived", "score"))
    scores = []
    for folder, counts in (*folders.items(), ("total", sum(folders.values(), Counter()))):
        total, killed = counts.total(), sum(counts[each] for each in KILLED)
        scores.append(100 * killed / total)
        survived = total - killed - counts["accepted"]
        print(
            row(folder, total, killed, counts["timeout"], counts["accepted"], survived, f"{int(scores[-1])}%")
        )
    print(f"{survived} of {total} mutants survived")
    return min(scores)


def main() -> int:
    began_s = time.monotonic()
    options, targets, accepted = parse_options(), read_targets(), read_accepted()
    modules = [] if options.paths else list(targets)
    for path in options.paths:
        found = [module for module in targets if Path(module).is_relative_to(path)]
        if not found:
            sys.exit(f"{path} is not in tests/mutants/targets.toml: add it there with its tests")
        modules += found
    lines = changed_lines(ROOT, options.since) if options.since else None
    if lines is not None:
        modules = [module for module in modules if lines.get(module)]
    elif options.since:
        options.sample = min(options.sample, PERCENT_WITHOUT_HISTORY)
        print(f"git cannot compare with {options.since}: trying {options.sample}% of all mutants instead")
    if options.seconds is not None:
        random.Random(options.seed).shuffle(modules)
    results = json.loads(RESULTS.read_text()) if options.resume and RESULTS.exists() else {}
    RESULTS.parent.mkdir(exist_ok=True)
    failed = False
    with tempfile.TemporaryDirectory(prefix="mutants-") as directory:
        copy = Path(directory).resolve() / "checkout"
        copy_checkout(ROOT, copy)
        for number, module in enumerate(modules):
            left_s = None if options.seconds is None else began_s + options.seconds - time.monotonic()
            if left_s is not None and left_s <= 0:
                print(f"time is up: {len(modules) - number} of {len(modules)} modules were not tried")
                break
            known = {name: verdict for name, verdict in results.get(module, {}).items() if verdict in KILLED}
            selection = Selection(options.sample, options.seed, lines, known.keys())
            try:
                verdicts = run_module(copy, module, targets[module], selection, options.jobs, left_s)
            except RunFailed as error:
                print(f"{module}: the run failed:\n{error}", flush=True)
                failed = True
                continue
            for mutant, verdict in sorted(verdicts.items(), key=lambda each: each[0].line):
                if verdict not in KILLED and mutant.name not in accepted:
                    print(f"  {verdict}, line {mutant.line}: {mutant.name}")
                elif verdict == "killed" and mutant.name in accepted:
                    print(f"  killed, so remove it from survivors.toml: {mutant.name}")
            results[module] = known | {mutant.name: verdict for mutant, verdict in verdicts.items()}
            killed = sum(verdict in KILLED for verdict in results[module].values())
            print(
                f"{module}: {killed} of {len(results[module])} killed ({time.monotonic() - began_s:.0f} s)",
                flush=True,
            )
            RESULTS.write_text(json.dumps(results, indent=1))
    return int(report(results, accepted) < options.fail_under or failed)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # also ends the tests and deletes the copy
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted: --resume continues")
