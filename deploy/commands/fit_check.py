"""The hook before `helm upgrade` and `helm rollback`: fails if the data would not fit into the new values.

Helm has no way to ask, and shows nothing before a change except a failure.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

import trio

from deploy.helm.release_probe import use_keys
from deploy.kubernetes.fit import TooFewAnswers, find_shortage
from deploy.kubernetes.pod_size import node_size
from deploy.kubernetes.stateful_set import ALLOW_EVICTION

# A network policy admits a new pod only after a moment, and CoreDNS denies a new node's name for up to 30 s.
# A rollback goes on without an answer, so it does not wait that long.
ATTEMPTS: Final = {"upgrade": 18, "rollback": 3}
PAUSE_S: Final = 2.0
OVERRIDES: Final = {
    "upgrade": "--set allowEviction=true",
    "rollback": f"--no-hooks, and annotate the nodes' StatefulSet with {ALLOW_EVICTION}=true",
}


def _parser() -> argparse.ArgumentParser:
    made = argparse.ArgumentParser(description=__doc__)
    made.add_argument("operation", choices=list(OVERRIDES))
    made.add_argument("--pods", required=True, help="the nodes' host names, with {} for the ordinal")
    made.add_argument("--port", type=int, default=7000)
    made.add_argument("--keys", type=Path, required=True, help="the members' key directory")
    made.add_argument("--shards", type=int, required=True)
    made.add_argument("--maxmemory", required=True, help="as in redis.conf")
    made.add_argument("--limit-bytes", type=int, default=0, help="of a node's container")
    made.add_argument("--tiering-bytes", type=int, default=0, help="tiering-max-bytes")
    return made


async def _ask(options: argparse.Namespace) -> str:
    size = node_size(options.maxmemory, options.limit_bytes, options.tiering_bytes)
    ask = partial(find_shortage, options.pods, options.port, options.shards, size)
    for _ in range(ATTEMPTS[options.operation] - 1):
        try:
            return await ask()
        except TooFewAnswers:
            await trio.sleep(PAUSE_S)
    return await ask()


async def _check(options: argparse.Namespace) -> int:
    override = f"add {OVERRIDES[options.operation]}"
    try:
        shortage = await _ask(options)
    except TooFewAnswers as error:
        if options.operation == "rollback":  # it may be the repair
            print(f"Cannot tell whether the data fits: {error}")
            return 0
        print(f"Nothing was changed: cannot tell whether the data fits ({error}). To go on, {override}")
        return 1
    if not shortage:
        print("The data fits")
        return 0
    print(
        f"Nothing was changed: {shortage}. To keep all keys, first add memory or shards in an upgrade of"
        f" its own. To accept the loss, {override}"
    )
    return 1


def main(argv: Sequence[str]) -> int:
    """Prints one line and returns the exit status."""
    options = _parser().parse_args(argv)
    use_keys(options.keys)
    return trio.run(_check, options)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
