"""What applications notice when the primary of a group without cluster mode goes.

    python -m tests.frameworks.failover [--seconds N] [NAME]...

Each client writes steadily while the primary is killed, frozen for three seconds, or told to stop. The table
has the longest time without an acknowledged write, the errors that the application saw, and the acknowledged
writes that were missing afterwards.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from deploy.processes import send_signal
from tests.cluster.group import Group, running_group
from tests.frameworks.languages import command, prepare

CLIENTS: Final = {
    "redis-py": ("python", "steady.py", "plain"),
    "redis-py Sentinel": ("python", "steady.py", "sentinel"),
    "Django sessions": ("python", "steady.py", "django"),
    "Celery Sentinel": ("python", "steady.py", "celery"),
    "ioredis Sentinel": ("node", "steady.js", "ioredis"),
    "node-redis Sentinel": ("node", "steady.js", "node-redis"),
}
FAULTS: Final = {"killed": signal.SIGKILL, "frozen": signal.SIGSTOP, "stopped": signal.SIGTERM}
FROZEN_S: Final = 3.0
BEFORE_S: Final = 1.0


def measure(client: str, fault: str, place: Path, group: Group, seconds: float) -> dict[str, Any]:
    """One client, one fault."""
    environment = {
        **os.environ,
        "REDIS_PORT": str(group.primary),
        "SENTINEL_PORT": str(group.sentinel),
        "SECONDS": str(seconds),
    }
    with subprocess.Popen(
        command(*CLIENTS[client]), cwd=place, env=environment, stdout=subprocess.PIPE, text=True
    ) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == "ready\n"
        time.sleep(BEFORE_S)
        _, key = group.hurt_primary(FAULTS[fault])
        if fault == "frozen":
            time.sleep(FROZEN_S)
            send_signal(key, signal.SIGCONT)
        reported: dict[str, Any] = json.loads(running.stdout.readline())
        return reported


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.frameworks.failover", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--seconds", type=float, default=8.0, help="that each client writes (%(default)s)")
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"{', '.join(CLIENTS)}; without it: all")
    options = parser.parse_args(arguments)
    names = options.names or list(CLIENTS)
    places = {name: prepare(name) for name in dict.fromkeys(CLIENTS[name][0] for name in names)}
    lost = 0
    print(f"{'':<22}" + "".join(f"{fault:<20}" for fault in FAULTS) + "longest gap, errors, missing writes")
    with (
        tempfile.TemporaryDirectory(prefix="grapevine-failover-") as directory,
        running_group(Path(directory), replicas=2) as group,
    ):
        for name in names:
            place = places[CLIENTS[name][0]]
            if place is None:
                continue
            print(f"{name:<22}", end="", flush=True)
            seen: list[str] = []
            for fault in FAULTS:
                group.whole()
                reported = measure(name, fault, place, group, options.seconds)
                lost += reported["missing"]
                seen += [f"  {fault}: {count} x {text}" for text, count in reported["errors"].items()]
                text = f"{reported['gap_ms']} ms, {sum(reported['errors'].values())}, {reported['missing']}"
                print(f"{text:<20}", end="", flush=True)
            print("", *seen, sep="\n", flush=True)
    return bool(lost)


if __name__ == "__main__":
    raise SystemExit(main())
