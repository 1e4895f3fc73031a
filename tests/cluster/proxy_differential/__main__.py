"""Plays rounds with random faults for some minutes, and prints what was sent and done."""

import argparse
import tempfile
import time
from pathlib import Path
from random import Random

from tests.cluster.proxy_differential.faults import BREAKS, FAMILIES, MOVES, arena
from tests.cluster.proxy_differential.state import SCENES

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--minutes", type=float, default=30)
parser.add_argument("--seed", type=int, default=1, help="of the first round")
parser.add_argument("--pause-ms", type=float, default=0, help="before each batch, to spare the machine")
parser.add_argument("--no-memcached", action="store_true", help="so that database 0 can be whole")
options = parser.parse_args()

with (
    tempfile.TemporaryDirectory() as directory,
    arena(Path(directory), memcached=not options.no_memcached) as playing,
):
    seed, end_s = options.seed, time.monotonic() + 60 * options.minutes
    while time.monotonic() < end_s:
        kinds = (MOVES, (*MOVES, *BREAKS[:2] * 10, BREAKS[2]), (*MOVES, *BREAKS[:2] * 3, *BREAKS))[seed % 3]
        faults = Random(seed).choices(kinds, k=len(kinds) + 6)
        playing.explore(seed, steps=300)  # it leaves a random layout for the round
        for scene in SCENES:
            playing.play_scene(scene, seed, (*MOVES, "hand_over"))
        for name in FAMILIES:
            playing.play_family(name, seed)
        playing.play(seed, faults, batches=40, pause_s=options.pause_ms / 1000)
        print(f"seed {seed}: {dict(sorted(playing.counts.items()))}", flush=True)
        seed += 1
