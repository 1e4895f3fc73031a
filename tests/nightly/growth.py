"""The verdict on growth: `python -m tests.nightly.growth OPTIONS`, with those of `grapevine bench growth`.

Processor time finds the suspects among all commands, but other work on the machine can distort it. So each
suspect is measured again by counts, and only those decide.
"""

import re
import subprocess
import sys
from typing import NamedTuple

_FINDING = re.compile(r"^([\w-]+) \| ([^|]+) \| ([^|]+) \| (\w+) \| [\d.]+ -> ", re.MULTILINE)
_END = "costs grow where they may not"


class Finding(NamedTuple):
    thing: str
    site: str
    case: str
    part: str


def findings_in(output: str) -> set[Finding]:
    """What a sweep has listed, with the names that its options take."""
    return {
        Finding(thing, site, what if what.startswith("(") else what.replace(" ", "|"), part)
        for thing, site, what, part in _FINDING.findall(output)
    }


def sweep(python: list[str], options: list[str]) -> set[Finding]:
    """Ends the program if the sweep does not reach its end."""
    command = [*python, "-m", "bench.growth", *options]
    output = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout
    print(output, flush=True)
    if _END not in output or ("--counts" in options and "refused everywhere" in output):
        sys.exit(f"{' '.join(command)} has not measured all cases")
    return findings_in(output)


def main(options: list[str]) -> int:
    suspects = sweep([sys.executable], options)

    confirmed: set[Finding] = set()
    for thing in sorted({each.thing for each in suspects}):
        cases = sorted({each.case for each in suspects if each.thing == thing})
        # Counting is slow, so another process's periodic work can look like growth. It is no suspect.
        confirmed |= suspects & sweep(
            ["sh", "deploy/sanitize.sh", "python"], ["--counts", f"--things={thing}", *cases]
        )

    print(f"{len(confirmed)} of {len(suspects)} suspects grow by counts too", *sorted(confirmed), sep="\n")
    return int(bool(confirmed))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
