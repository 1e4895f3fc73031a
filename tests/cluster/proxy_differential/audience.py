"""Those who listen while a client works: a subscriber, a client that tracks all keys, and a monitor.

Each side has its own. Marks that pass through every database show when they have heard everything.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from contextlib import ExitStack, closing
from typing import NamedTuple

from node.command_table import CommandSpec
from node.commands import find_command
from tests.cluster.proxy_differential.dialects import DATABASES
from tests.cluster.proxy_differential.state import LATE_S, Peer

MARK = b"mark:"
# A script runs at its key's shard, so its message follows the events of that shard.
MARKING = "redis.call('setrange',KEYS[1],0,'x')redis.call('unlink',KEYS[1])redis.call('publish',KEYS[1],'')"
SUBSCRIPTIONS = ("PSUBSCRIBE __*@* mark:* a*", "SUBSCRIBE a b", "SSUBSCRIBE a", "SSUBSCRIBE b")
EVENT = re.compile(rb"__\w+@(\d+)__:")
MONITORED = re.compile(rb"\+[\d.]+ \[(\d+) (lua)?[^]]*\] \"(.*)\"\r\n", re.DOTALL)
ALL_KEYS = None  # an invalidation of the whole cache


class Heard(NamedTuple):
    messages: dict[object, list[object]]
    invalidated: set[bytes | None]
    monitored: Counter[tuple[object, ...]]


class Audience:
    """
    Args:
        mark_keys: by database. Those of a spread database lie on all shards.
        database: the listeners select it.
    """

    def __init__(self, port: int, mark_keys: dict[int, list[bytes]], *, database: int, protocol: int) -> None:
        self._stack = ExitStack()
        self._mark_keys = mark_keys
        self._marks = {key for keys in mark_keys.values() for key in keys}
        self._marker, self._subscriber, self._tracker, self._monitor = (
            self._stack.enter_context(closing(Peer(port))) for _ in range(4)
        )

        self._subscriber(f"HELLO {protocol}", f"SELECT {database}")
        self._subscriber.send(*SUBSCRIPTIONS)
        for _ in range(sum(line.count(" ") for line in SUBSCRIPTIONS)):
            self._subscriber.reply()
        self._tracker("HELLO 3", f"SELECT {database}", "CLIENT TRACKING ON BCAST")
        self._monitor(f"SELECT {database}", "MONITOR")

    def close(self) -> None:
        self._stack.close()

    def heard(self, ignored: bytes) -> Heard:
        """What each has heard since the last call, without the events whose names contain `ignored`."""
        lines = []
        for number in DATABASES:
            lines.append(f"SELECT {number}")
            lines += [f"EVAL {MARKING} 1 {key.decode()}" for key in self._mark_keys[number]]
        self._marker(*lines)

        return Heard(self._messages(ignored), self._invalidations(), self._monitored())

    def _messages(self, ignored: bytes) -> dict[object, list[object]]:
        """The order counts within the events of one database, and within one channel."""
        found = defaultdict(list)
        awaited = set(self._marks)
        while awaited:
            *subscription, channel, message = self._subscriber.reply(LATE_S)
            awaited.discard(channel)
            text = channel + message
            if MARK not in text and not (ignored and ignored in text):
                event = EVENT.match(channel)
                found[int(event[1]) if event else (*subscription, channel)].append((channel, message))
        return found

    def _invalidations(self) -> set[bytes | None]:
        found = set()
        while not found >= self._marks:
            _, keys = self._tracker.reply(LATE_S)
            found.update([ALL_KEYS] if keys is None else keys)
        return found - self._marks

    def _monitored(self) -> Counter[tuple[object, ...]]:
        """The commands with keys. The router answers or repeats many of the others."""
        found = Counter()
        awaited = set(self._marks)
        while awaited:
            line = self._monitor.frame(LATE_S)
            database, in_script, text = MONITORED.fullmatch(line).groups()
            words = text.split(b'" "')
            if words[0] == b"publish":
                awaited.discard(words[1])
            elif MARK not in line and _is_about_keys(find_command(words)):
                found[database, in_script, *words] += 1
        return found


def _is_about_keys(spec: CommandSpec | None) -> bool:
    return spec is not None and bool(spec.key_specs) and spec.group != "transactions"
