"""The hook before `helm upgrade` and `helm rollback`: fails if the data would not fit into the new values.

Helm has no way to ask, and shows nothing before a change except a failure.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import Final

import trio

from client.inspection.node_view import NodeView, observe_all
from client.topology import Address
from deploy.advice.room import NodeSize, resize_shortages
from deploy.commands.rebalance import slot_sizes
from deploy.helm.release_probe import use_keys
from deploy.kubernetes.memory_limit import OWN_BYTES
from node.config.config import Config
from node.slots.shape_planner import some

PODS_AT_ONCE: Final = 8
TIMEOUT_MS: Final = 5_000
# A network policy admits a new pod only after a moment, and CoreDNS denies a new node's name for up to 30 s.
# A rollback goes on without an answer, so it does not wait that long.
ATTEMPTS: Final = {"upgrade": 18, "rollback": 3}
PAUSE_S: Final = 2.0
OVERRIDES: Final = {"upgrade": "--set allowEviction=true", "rollback": "--no-hooks"}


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


async def _nodes(pods: str, port: int, shards: int) -> list[NodeView] | str:
    """The nodes that answer, by ordinal; or why they are too few to judge a step to `shards`.

    If no shard is removed, those that answer stand for all: the step may be the repair of the others.
    """
    views: list[NodeView] = []
    reasons: list[str] = []
    for first in count(0, PODS_AT_ONCE):
        addresses = [Address(pods.format(first + each), port) for each in range(PODS_AT_ONCE)]
        seen = (await observe_all(addresses, TIMEOUT_MS)).values()
        reasons += [each for each in seen if isinstance(each, str)]
        if not (answered := [each for each in seen if isinstance(each, NodeView)]):
            break
        views += answered
    owners = {line.id for view in views for line in view.lines if line.slots}
    is_enough = shards >= len(owners) or owners <= {view.id for view in views}
    return views if views and is_enough else reasons[0]


async def _check(options: argparse.Namespace) -> int:
    for attempt in range(ATTEMPTS[options.operation]):
        await trio.sleep(PAUSE_S if attempt else 0)
        if not isinstance(views := await _nodes(options.pods, options.port, options.shards), str):
            break
    override = f"add {OVERRIDES[options.operation]}"
    if isinstance(views, str):
        if options.operation == "rollback":  # it may be the repair
            print(f"Cannot tell whether the data fits: {views}")
            return 0
        print(f"Nothing was changed: cannot tell whether the data fits ({views}). To go on, {override}")
        return 1
    maxmemory = Config.load(None, [f"maxmemory={options.maxmemory}"]).integer("maxmemory")
    limits = [each for each in (maxmemory, options.limit_bytes - OWN_BYTES) if each > 0]
    size = NodeSize(min(limits, default=0), options.tiering_bytes)
    primaries = [view.address for view in views if view.owned]
    slot_bytes = await slot_sizes(primaries) if options.shards < len(primaries) else []
    if not (found := resize_shortages(views, options.shards, size, slot_bytes)):
        print("The data fits")
        return 0
    print(
        f"Nothing was changed: {some(found)}. To keep all keys, first add memory or shards in an upgrade of"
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
