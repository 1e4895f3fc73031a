"""HOTKEYS: ranks keys by processor time and network bytes. node/engine/requests/key_profile.pyx counts."""

from __future__ import annotations

import resource
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from foundation.slots import SLOT_COUNT, slot_ranges
from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR, integer
from node.commands.help import help_row
from node.config.parameter_kinds import INT32_MAX, INT64_MAX
from node.engine.requests.key_profile import KeyProfile, TopKeys
from node.engine.requests.reply import OK, CommandError, Reply

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session


@dataclass(slots=True)
class _Options:
    metrics: list[bytes]
    count: int = 10
    duration_s: int = 0
    sample_ratio: int = 1
    slots: set[int] = field(default_factory=set)


class _Profile(KeyProfile):
    """One run, from HOTKEYS START until the next START or RESET."""

    def __init__(self, engine: Engine, options: _Options) -> None:
        super().__init__(
            cpu=b"cpu" in options.metrics,
            net=b"net" in options.metrics,
            sample_ratio=options.sample_ratio,
            slots=options.slots,
            until_ms=engine.monotonic_now_ms + 1000 * options.duration_s if options.duration_s else INT64_MAX,
        )
        self._engine, self._options = engine, options
        self._started_unix_ms = engine.now_ms
        self._at_start = self._at_stop = self._clocks_ms()

    def stop(self) -> None:
        self._at_stop = self._clocks_ms()
        self._engine.set_profiling(False)

    def report(self) -> Iterator[tuple[bytes, Reply]]:
        """The fields of HOTKEYS GET, in Redis's order."""
        engine, slots = self._engine, self._options.slots
        ticks_per_us = engine.ticks_per_us or 1
        ends = self._clocks_ms() if engine.profiling else self._at_stop
        took_ms, user_ms, system_ms = (end - start for start, end in zip(self._at_start, ends, strict=True))
        costs = {}
        if slots and self.sample_ratio > 1:
            costs[b"sampled-commands-selected-slots"] = self.sampled
        if slots:
            costs[b"all-commands-selected-slots"] = self.selected
        costs[b"all-commands-all-slots"] = self.all_slots
        yield b"tracking-active", int(engine.profiling)
        yield b"sample-ratio", self.sample_ratio
        ranges = _ranges(slots or engine.own_slots()) if engine.cluster else [[0, SLOT_COUNT - 1]]
        yield b"selected-slots", ranges
        yield from ((b"%b-us" % name, int(cost["ticks"] / ticks_per_us)) for name, cost in costs.items())
        yield from ((b"net-bytes-%b" % name, cost["net_bytes"]) for name, cost in costs.items())
        yield b"collection-start-time-unix-ms", self._started_unix_ms
        yield b"collection-duration-ms", took_ms
        if self.by_ticks is not None:
            yield b"total-cpu-time-user-ms", user_ms
            yield b"total-cpu-time-sys-ms", system_ms
        if self.by_net_bytes is not None:
            yield b"total-net-bytes", self.sampled["net_bytes"]
        if self.by_ticks is not None:
            yield b"by-cpu-time-us", self._ranking(self.by_ticks, ticks_per_us)
        if self.by_net_bytes is not None:
            yield b"by-net-bytes", self._ranking(self.by_net_bytes, 1)

    def _ranking(self, keys: TopKeys, unit: float) -> list[Reply]:
        ranking: list[Reply] = []
        for key, total in keys.heaviest(self._options.count):
            ranking += [key, int(total / unit)]
        return ranking

    def _clocks_ms(self) -> tuple[int, int, int]:
        """Monotonic, user and system time."""
        usage = resource.getrusage(resource.RUSAGE_SELF)
        now_ms = min(self._engine.monotonic_now_ms, self.until_ms)
        return now_ms, int(1000 * usage.ru_utime), int(1000 * usage.ru_stime)


def _ranges(slots: Iterable[int]) -> list[list[int]]:
    """[first, last] for each run of slots, and [slot] for a single one."""
    return [sorted({first, last}) for first, last in slot_ranges(sorted(slots))]


def start(session: Session, args: list[bytes]) -> Reply:
    """HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION s] [SAMPLE ratio] [SLOTS count slot...]."""
    engine = session.engine
    if engine.profiling:
        raise CommandError("ERR hotkey tracking session already in progress")
    if len(args) < 4 or args[2].lower() != b"metrics":
        raise CommandError("ERR METRICS parameter is required")
    words = map(bytes.lower, args[4:])
    options = _Options(_read_metrics(args[3], words))
    for option in words:
        match option, next(words, None):
            case b"count", bytes(value):
                options.count = integer(value, "ERR COUNT must be between 1 and 64", low=1, high=64)
            case b"duration", bytes(value):
                error = "ERR DURATION must be between 1 and 1000000"
                options.duration_s = integer(value, error, low=1, high=1_000_000)
            case b"sample", bytes(value):
                error = "ERR SAMPLE ratio must be positive"
                options.sample_ratio = integer(value, error, low=1, high=INT32_MAX)
            case b"slots", bytes(value):
                if options.slots:
                    raise CommandError("ERR SLOTS parameter already specified")
                options.slots = _read_slots(engine, value, words)
            case _:
                raise CommandError(SYNTAX_ERROR)
    engine.key_profile = _Profile(engine, options)
    engine.set_profiling(True)
    return OK


def _read_metrics(number: bytes, words: Iterator[bytes]) -> list[bytes]:
    count = integer(number, "ERR METRICS count must be > 0 and <= 2", low=1, high=2)
    metrics = list(islice(words, count))
    if len(metrics) < count:
        raise CommandError("ERR METRICS count does not match number of metric types provided")
    if not {b"cpu", b"net"}.issuperset(metrics):
        raise CommandError("ERR METRICS no valid metrics passed. Supported: CPU|NET")
    if len(set(metrics)) < count:
        raise CommandError(f"ERR METRICS {metrics[0].upper().decode()} defined more than once!")
    return metrics


def _read_slots(engine: Engine, number: bytes, words: Iterator[bytes]) -> set[int]:
    if not engine.cluster:
        raise CommandError("ERR SLOTS parameter cannot be used in non-cluster mode")
    count = integer(number, "ERR SLOTS count must be between 1 and 16384", low=1, high=SLOT_COUNT)
    given = list(islice(words, count))
    if len(given) < count:
        raise CommandError("ERR not enough slot numbers provided")
    slots = {integer(word, "ERR Invalid or out of range slot", low=0, high=SLOT_COUNT - 1) for word in given}
    if foreign := slots.difference(engine.own_slots()):
        raise CommandError(f"ERR slot {min(foreign)} not handled by this node")
    if len(slots) < count:
        raise CommandError("ERR duplicate slot number")
    return slots


def stop(session: Session, _args: list[bytes]) -> Reply:
    """HOTKEYS STOP: keeps the results. Null if nothing was running."""
    engine = session.engine
    if engine.key_profile is None or not engine.profiling:
        return None
    engine.key_profile.stop()
    return OK


def get(session: Session, _args: list[bytes]) -> Reply:
    """HOTKEYS GET: an array with this node's report, or null."""
    profile = session.engine.key_profile
    return [dict(profile.report())] if isinstance(profile, _Profile) else None


def reset(session: Session, _args: list[bytes]) -> Reply:
    """HOTKEYS RESET: drops the results."""
    if session.engine.profiling:
        raise CommandError("ERR hotkey tracking session in progress, stop tracking first")
    session.engine.key_profile = None
    return OK


_hotkeys = partial(command, group="server", since="8.6.0")
_ADMIN: Final = "admin noscript"
_SPECIAL: Final = "request_policy:special"

COMMANDS = (
    _hotkeys(
        "hotkeys", -2, "",
        complexity="Depends on the subcommand",
        summary="Container of commands that find the busiest keys.",
        subcommands=(
            _hotkeys(
                "hotkeys|get", 2, _ADMIN,
                handler=get, tips=f"nondeterministic_output {_SPECIAL} response_policy:special",
                fan_out="concatenated", console="run",
                summary="Returns the keys with the most processor time and network bytes.",
            ),
            help_row(_hotkeys, "hotkeys", since="8.6.1"),
            _hotkeys(
                "hotkeys|reset", 2, _ADMIN,
                handler=reset, tips=_SPECIAL, fan_out="all_succeeded",
                summary="Drops the results.",
            ),
            _hotkeys(
                "hotkeys|start", -2, _ADMIN,
                handler=start, tips=_SPECIAL, retry=False,
                fan_out="one_succeeded",  # only the slots' owner accepts SLOTS
                arguments="METRICS metrics=(count:integer [CPU] [NET]) [COUNT k:integer]"
                " [DURATION seconds:integer] [SAMPLE ratio:integer]"
                " [SLOTS slots=(count:integer slot:integer...)]",
                summary="Starts measuring the cost of each key.",
            ),
            _hotkeys(
                "hotkeys|stop", 2, _ADMIN,
                handler=stop, tips=_SPECIAL, retry=False, fan_out="any_value",
                summary="Stops measuring and keeps the results.",
            ),
        ),
    ),
)  # fmt: skip
