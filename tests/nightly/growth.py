"""The verdict on growth: `python -m tests.nightly.growth OPTIONS`, with those of `grapevine bench growth`.

Processor time finds the suspects among all commands, but other work on the machine can distort it. So each
suspect is measured again by counts, and only those decide.
"""

import re
import subprocess
import sys
from collections import defaultdict

SWEEP = ("-m", "bench.growth")
_FINDING = re.compile(r"^([\w-]+) \| [^|]+ \| ([^|]+) \| \w+ \| [\d.]+ -> ", re.MULTILINE)


def suspects_in(output: str) -> dict[str, set[str]]:
    """The names of the cases that a sweep has listed, by the thing that it has multiplied."""
    found = defaultdict(set)
    for thing, what in _FINDING.findall(output):
        found[thing].add(what if what.startswith("(") else what.replace(" ", "|"))
    return found


def main(options: list[str]) -> int:
    timed = subprocess.run([sys.executable, *SWEEP, *options], stdout=subprocess.PIPE, text=True, check=False)
    print(timed.stdout, flush=True)
    if not (suspects := suspects_in(timed.stdout)):
        return timed.returncode
    if "costs grow where they may not" not in timed.stdout:  # the sweep has not reached its end
        return 1

    counted = ["sh", "deploy/sanitize.sh", "python", *SWEEP, "--counts"]
    runs = [[*counted, f"--things={thing}", *sorted(names)] for thing, names in suspects.items()]
    return max(subprocess.run(each, check=False).returncode for each in runs)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
