"""Runs an owner's steps on redis-server and on a node or a drop-in, and compares all that they show.

Both begin as a redis-server with the same data. On the day of the move, one gets another command.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import Final

import trio

from chaos.lifecycle.machine import add_network
from chaos.lifecycle.model import Failure
from chaos.lifecycle.operator.access_steps import (
    ACCESS_STEPS,
    Guarded,
    look_at_access,
    write_network,
    write_users,
)
from chaos.lifecycle.operator.file_steps import FILE_STEPS
from chaos.lifecycle.operator.owned import Owned
from chaos.lifecycle.operator.owner_certificates import write_certificates
from chaos.lifecycle.operator.owner_steps import OWNER_STEPS, edit_lines, interrupt_start, look, write
from client.tls import take_detour

STEPS: Final = 10
SHOWN_MAX: Final = 8  # differences
DROP_IN_OPTIONS: Final = {
    "drop-in": (),
    "shards": ("--shards", "2"),
    "no-replica": ("--replicas", "0"),
    "routers": ("--routers", "2"),
}
"""Each of these habits chooses a drop-in in place of the node."""
BEGINNINGS: Final = ("log", "lines", "no-data", "short-move")
OWNER_HABITS: Final = (*DROP_IN_OPTIONS, *BEGINNINGS, "users", "network")
"""They come before the steps, and say how the move goes."""
ABOUT_ACCESS: Final = frozenset({"users", "network", *ACCESS_STEPS})
PLAIN_STEPS: Final = {**OWNER_STEPS, **FILE_STEPS}
BESIDE_FILES: Final = ("power_failure", "short_start", "rewrite", "edit")
BESIDE_ACCESS: Final = ("signals", "short_start")  # the other steps need a plain port and `default`


def drawn_owner_events(seed: int) -> list[str]:
    """A few kinds of steps, each of them often, so that rare pairs meet.

    Odd seeds are about access, and multiples of four about files. The others get a drop-in
    half of the time.
    """
    rng = Random(seed)
    if seed % 2:
        kinds = [rng.choice(BESIDE_ACCESS), *rng.sample(list(ACCESS_STEPS), rng.randint(3, 6))]
        habits = ["users", "network"]
    elif seed % 4 == 0:
        kinds = [rng.choice(BESIDE_FILES), *rng.sample(list(FILE_STEPS), rng.randint(3, 6))]
        habits = [each for each in ("log", "lines") if rng.random() < 0.5]
    else:
        kinds = ["edit", "change", *rng.sample(list(OWNER_STEPS), rng.randint(3, 6))]
        habits = [each for each in BEGINNINGS if rng.random() < 0.3]

    if seed % 4 and rng.random() < 0.5:
        habits += [each for each in DROP_IN_OPTIONS if each == "drop-in" or rng.random() < 0.25]
    return [f"{name}:{number}" for number, name in enumerate([*habits, *rng.choices(kinds, k=STEPS)])]


class Owner:
    """
    Args:
        program: the words that start `grapevine`.
        directory: an empty one for both servers.
        events: all that will be taken. The habits among them apply from the start.
    """

    def __init__(self, program: Sequence[str], directory: Path, seed: int, events: Sequence[str]) -> None:
        self._program = program
        self._seed = seed
        names = {each.partition(":")[0] for each in events}
        self._habits = names.intersection(OWNER_HABITS)
        kind = Owned if ABOUT_ACCESS.isdisjoint(names) else Guarded
        self._redis = kind("Redis", directory / "redis", 6479)
        self._ours = kind("Grapevine", directory / "grapevine", 6379)
        self._redis.keeps_rules = self._ours.keeps_rules = not self._habits.isdisjoint(DROP_IN_OPTIONS)

    async def start(self) -> None:
        if isinstance(self._redis, Guarded):
            add_network()
            take_detour(trio.open_tcp_stream)  # for Redis 7.0, only 127.0.0.1 is local
            write_certificates(self._redis.home.parent)
        for server in (self._redis, self._ours):
            await self._before_the_move(server, Random(self._seed))

        self._ours.program = self._program
        self._ours.command = [*self._program, "node"]
        if chosen := sorted(self._habits.intersection(DROP_IN_OPTIONS)):
            options = [word for name in chosen for word in DROP_IN_OPTIONS[name]]
            self._ours.command = [*self._program, "up", "--drop-in", "--fork", *options, "--config"]
            self._ours.cluster = self._ours.home / ".cluster"

        await self._redis.start()
        if "short-move" in self._habits:
            await interrupt_start(self._ours, Random(self._seed))
        await self._ours.start()

    async def _before_the_move(self, server: Owned, rng: Random) -> None:
        if "log" in self._habits:
            server.edit("appendonly", "yes")
        if "lines" in self._habits:
            edit_lines(server, rng)
        if "no-data" not in self._habits:
            await server.start()
            await write(server, rng)
            await server.save_and_stop()

        if isinstance(server, Guarded):
            server.edit("bind", "0.0.0.0")
            if "users" in self._habits:
                write_users(server, rng)
            if "network" in self._habits:
                write_network(server, rng)

    async def take(self, event: str) -> None:
        """Writes a little, and takes one step, such as `edit:3`. Raises Failure if the servers differ."""
        name, _, number = event.partition(":")
        if name in OWNER_HABITS:
            return
        began_s = time.monotonic()
        seen: dict[Owned, dict[str, object]] = {}

        async def take_at(server: Owned) -> None:
            rng = Random(f"{self._seed} {number}")
            seen[server] = {"the writes": await write(server, rng)}
            if isinstance(server, Guarded):
                seen[server]["the step"] = await (ACCESS_STEPS.get(name) or PLAIN_STEPS[name])(server, rng)
                seen[server] |= await look_at_access(server)
            else:
                seen[server]["the step"] = await PLAIN_STEPS[name](server, rng)
                seen[server] |= await look(server)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(take_at, self._redis)
            nursery.start_soon(take_at, self._ours)
        sys.stdout.write(f"  {time.monotonic() - began_s:5.1f} s  {event}\n")
        sys.stdout.flush()

        wanted = seen[self._redis]
        found = seen[self._ours]
        if differing := [key for key in wanted | found if wanted.get(key) != found.get(key)]:
            raise Failure(
                "; ".join(
                    f"{key}: {found.get(key)}, Redis: {wanted.get(key)}" for key in differing[:SHOWN_MAX]
                )
            )

    async def finish(self) -> None:
        """Whatever has happened, a last restart must change nothing, and no process may have crashed."""
        await self.take("signals:-1")
        for log in self._ours.home.rglob("*.log"):
            if "Traceback" in (text := log.read_text(errors="replace")):
                raise Failure(f"{log.name}: {text[text.index('Traceback') :][:2000]}")
