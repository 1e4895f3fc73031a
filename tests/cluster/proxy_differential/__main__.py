"""Plays rounds with random faults for some minutes, and prints what was sent and done."""

import argparse
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random

from tests.cluster.proxy_differential.faults import (
    BREAKS,
    CHANGES,
    FAMILIES,
    MOVES,
    Arena,
    GroupEndpoints,
    WholeArena,
    arena,
    group_arena,
    whole_arena,
)
from tests.cluster.proxy_differential.state import SCENES
from tests.cluster.proxy_differential.table import PARTS, ROWS

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--minutes", type=float, default=30)
parser.add_argument("--seed", type=int, default=1, help="of the first round")
parser.add_argument("--pause-ms", type=float, default=0, help="before each batch, to spare the machine")
parser.add_argument("--no-memcached", action="store_true", help="so that database 0 can be whole")
parser.add_argument("--routers", type=int, default=1, help="behind the tested ports")
parser.add_argument("--only-whole", action="store_true", help="only whole databases beside a node")
options = parser.parse_args()


def play_whole(one: WholeArena, three: WholeArena, seed: int) -> Counter[str]:
    for each in (one, three):
        each.set_spread({0} if seed % 2 else set())
    assert one.play(seed) == three.play(seed)
    return one.counts + three.counts


def play_with_faults(proxy: Arena, group: GroupEndpoints, seed: int) -> Counter[str]:
    kinds = (MOVES, (*MOVES, *BREAKS[:2] * 10, BREAKS[2]), (*MOVES, *BREAKS[:2] * 3, *BREAKS))[seed % 3]
    proxy.explore(seed, steps=300)  # it leaves a random layout for the round
    for playing, changes in ((proxy, CHANGES), (group, ())):
        for number, scene in enumerate(SCENES):
            playing.play_scene(scene, 100 * seed + number, changes)
        playing.play_logins(seed)
        for number, name in enumerate(FAMILIES):
            playing.play_family(name, 100 * seed + number)
        for number in range(PARTS):
            playing.play_table(100 * seed + number, changes if number == seed % PARTS else ())
    proxy.play(
        seed, Random(seed).choices(kinds, k=len(kinds) + 6), batches=40, pause_s=options.pause_ms / 1000
    )
    return proxy.counts + group.counts


with ExitStack() as stack:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    wholes = (stack.enter_context(whole_arena(directory / f"whole-{shards}", shards)) for shards in (1, 3))
    games = [partial(play_whole, *wholes)]
    if not options.only_whole:
        proxy = stack.enter_context(
            arena(directory, memcached=not options.no_memcached, routers=options.routers)
        )
        games.append(partial(play_with_faults, proxy, stack.enter_context(group_arena(directory / "group"))))

    seed, end_s = options.seed, time.monotonic() + 60 * options.minutes
    while time.monotonic() < end_s:
        counts = sum((game(seed) for game in games), Counter())
        ran = {name: counts.pop(name) for name in list(counts) if name.startswith("ran ")}
        print(f"seed {seed}: {len(ran)} of {len(ROWS)} rows ran, {dict(sorted(counts.items()))}", flush=True)
        seed += 1
