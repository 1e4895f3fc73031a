"""An application with a producer, a blocked worker and a subscriber. Each library has a program:

    PROGRAM [KEY plain|sentinel HOST:PORT,...]...

For each KEY, the producer pushes the time to that list and publishes it on that channel, five times a second.
After an error, a role pauses as long and tries again. It prints a line for each time that it has handled:

    KEY producer|worker|subscriber UNIX_MS
"""

import math
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import trio

from chaos.launching import ServerFailed
from client.topology import Address
from deploy.local.spawn import describe_exit

ROLES: Final = ("producer", "worker", "subscriber")
RELAPSE_S: Final = 3.0  # a role that pauses for longer has not recovered yet


class Entrance(NamedTuple):
    """What an application is configured with. `mode` is `plain` or `sentinel`."""

    mode: str
    addresses: Sequence[Address]


class Handled(NamedTuple):
    """When a message was made, and when a role had handled it."""

    made_s: float
    done_s: float


def recovery_s(messages: Sequence[Handled], lost_s: float, ended_s: float) -> float:
    """How long after the loss a role handled new messages for good; infinity if it did not by the end."""
    times_s = [-math.inf, *(each.done_s for each in messages if each.made_s > lost_s)]
    if ended_s - times_s[-1] > RELAPSE_S:
        return math.inf
    return max(later for earlier, later in pairwise(times_s) if later - earlier > RELAPSE_S) - lost_s


class Application:
    """One library's program, which uses all entrances at once. They are given by name."""

    def __init__(self, library: str, command: Sequence[str], entrances: Mapping[str, Entrance]) -> None:
        self.library = library
        self._handled: dict[tuple[str, str], list[Handled]] = {
            (way, role): [] for way in entrances for role in ROLES
        }
        self._argv = list(command)
        for way, entrance in entrances.items():
            self._argv += [f"{library}:{way}", entrance.mode, ",".join(map(str, entrance.addresses))]

    async def run(self, logs: Path) -> None:
        """Runs until cancelled. Raises ServerFailed if the program ends."""
        with (logs / f"{self.library}.log").open("ab") as log:
            # Linux shares the processors out by session, and a busy library must not starve the others.
            start = partial(
                trio.run_process, stdout=subprocess.PIPE, stderr=log, check=False, start_new_session=True
            )
            async with trio.open_nursery() as nursery:
                process = await nursery.start(start, self._argv)
                rest = b""
                async for data in process.stdout:
                    *lines, rest = (rest + data).split(b"\n")
                    for line in lines:
                        self._note(*line.decode().split())
                raise ServerFailed(f"{self.library} {describe_exit(await process.wait())}: see {log.name}")

    def _note(self, key: str, role: str, made_ms: str) -> None:
        self._handled[key.partition(":")[2], role].append(Handled(int(made_ms) / 1000, time.time()))

    def idle_roles(self) -> list[str]:
        """The roles that have handled no message of the last second."""
        return [
            f"{self.library}'s {role} ({way})"
            for (way, role), messages in self._handled.items()
            if not messages or messages[-1].made_s < time.time() - 1
        ]

    def pauses(self, lost_s: float, ended_s: float) -> Iterator[str]:
        """A line for each long pause of a role, in seconds after the loss."""
        for (way, role), messages in self._handled.items():
            times_s = [at_s - lost_s for at_s in (*(each.done_s for each in messages), ended_s)]
            for earlier, later in pairwise(times_s):
                if later - earlier > RELAPSE_S:
                    yield f"{self.library}:{way} {role} from {earlier:.1f} to {later:.1f}\n"

    def recovery_s(self, way: str, lost_s: float, ended_s: float) -> float:
        """That of the slowest role at this entrance."""
        return max(recovery_s(self._handled[way, role], lost_s, ended_s) for role in ROLES)
