"""Plays random cases at a drop-in and at Redis, or finds the fullest data set that passes them."""

import argparse
import traceback
from dataclasses import replace

from redis import RedisError

from tests.cluster.full_container.cases import CONTAINER_MB, FILL_MB, Killed, draw_case, play
from tests.cluster.full_container.data import SHAPES
from tests.cluster.full_container.events import EVENTS
from tests.cluster.full_container.loads import CROWDS, JOBS
from tests.cluster.full_container.servers import DropIn, Peer

SERVERS = {"grapevine": DropIn, "redis": Peer}
STEP_MB = 16


def failure_of(case, kind):
    """Prints and returns it, or returns None."""
    print(f"{kind.name}: {case}", flush=True)
    try:
        play(case, kind)
    except (AssertionError, RedisError, OSError) as failure:
        print("FAILED:", *traceback.format_exception_only(failure), flush=True)
        return failure
    return None


def fullest_mb(cases, kind):
    """By bisection, to STEP_MB."""
    passes, fails = 0, CONTAINER_MB
    while fails - passes > STEP_MB:
        middle = (passes + fails) // 2
        if any(failure_of(replace(case, fill_mb=middle), kind) for case in cases):
            fails = middle
        else:
            passes = middle
    return passes


def parse_options():
    names = f"events: {', '.join(EVENTS)}. loads: {', '.join(JOBS | CROWDS)}"
    parser = argparse.ArgumentParser(description=__doc__, epilog=names)
    parser.add_argument("--seed", type=int, default=0, help="the first one")
    parser.add_argument("--seeds", type=int, default=1, help="how many")
    parser.add_argument("--fill-mb", type=int, default=FILL_MB)
    parser.add_argument("--shape", choices=SHAPES, help="in place of the seed's choice, as the next two")
    parser.add_argument("--evicts", action=argparse.BooleanOptionalAction)
    parser.add_argument("--rounds", nargs="+", metavar="EVENT+LOAD")
    parser.add_argument("--without", nargs="+", default=(), choices=JOBS | CROWDS, metavar="LOAD")
    parser.add_argument("--only", choices=SERVERS)
    parser.add_argument("--fullest", action="store_true", help="find the largest --fill-mb that passes")
    options = parser.parse_args()
    for event, *loads in (line.split("+") for line in options.rounds or ()):
        if event not in EVENTS or not set(loads) <= {*JOBS, *CROWDS}:
            parser.error(f"--rounds takes these {names}")
    return options


def main():
    options = parse_options()
    chosen = {name: vars(options)[name] for name in ("shape", "evicts", "rounds")}
    chosen = {name: value for name, value in chosen.items() if value is not None}
    seeds = range(options.seed, options.seed + options.seeds)
    cases = [replace(draw_case(seed, options.fill_mb), **chosen).without(options.without) for seed in seeds]
    kinds = [SERVERS[options.only]] if options.only else SERVERS.values()
    if options.fullest:
        found = {
            kind.name: fullest_mb([replace(each, evicts=False) for each in cases], kind) for kind in kinds
        }
        print(f"the fullest data set that passes in {CONTAINER_MB} MB, in MB: {found}")
        return False

    outcomes = [(kind, failure_of(case, kind)) for case in cases for kind in kinds]
    return any(failure and not (kind is Peer and isinstance(failure, Killed)) for kind, failure in outcomes)


if __name__ == "__main__":
    raise SystemExit(main())
