"""LATENCY: events above latency-monitor-threshold, and how long each command takes."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final, cast

from node.command_table import command
from node.commands.arguments import shown
from node.commands.help import help_row
from node.context import process_of
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.requests.info_lines import histogram_us
from node.engine.requests.reply import CommandError, Reply, Verbatim
from node.recorders.slow_log import SAMPLES_KEPT, LatencyMonitor, Series

if TYPE_CHECKING:
    from node.engine.requests.registry import Command
    from node.engine.requests.session import Session

_BAR: Final = 50  # characters of the longest bar of a graph


def latest(session: Session, _args: list[bytes]) -> Reply:
    """LATENCY LATEST: for each event, its name, the last sample's time and duration, and the maximum."""
    return [
        [name.encode(), *series.samples[-1], series.worst_ms]
        for name, series in _monitor(session).events.items()
    ]


def history(session: Session, args: list[bytes]) -> Reply:
    """LATENCY HISTORY event: its samples, oldest first."""
    series = _monitor(session).events.get(shown(args[2]))
    return [] if series is None else [list(sample) for sample in series.samples]


def reset(session: Session, args: list[bytes]) -> Reply:
    """LATENCY RESET [event ...]: replies with the number of events that were cleared."""
    return _monitor(session).reset(map(shown, args[2:]))


def graph(session: Session, args: list[bytes]) -> Reply:
    """LATENCY GRAPH event: a bar for each sample."""
    series = _monitor(session).events.get(shown(args[2]))
    if series is None:
        raise CommandError(f"ERR No samples available for event '{shown(args[2])}'")
    now_s = process_of(session).clock_us() // 1_000_000
    return Verbatim(b"txt", "".join(f"{line}\n" for line in _drawn(args[2], series, now_s)).encode())


def doctor(session: Session, _args: list[bytes]) -> Reply:
    """LATENCY DOCTOR: describes the recorded events, with advice."""
    lines = list(_advice(_monitor(session)))
    return Verbatim(b"txt", "".join(f"{line}\n" for line in lines).encode())


def histogram(session: Session, args: list[bytes]) -> Reply:
    """LATENCY HISTOGRAM [command ...]: call counts by duration, for the commands that were called."""
    engine = session.engine
    if len(args) > 2:
        named = dict.fromkeys(engine.registry.get(shown(name)) for name in with_checkpoints(args[2:]))
        wanted = list(chain.from_iterable(_family(each) for each in named if each is not None))
    else:
        wanted = [each for each in engine.registry.used() if each.children is None]
    found: dict[bytes, Reply] = {}
    for each in wanted:
        if within := histogram_us(each, engine.ticks_per_us):
            found[each.name.encode()] = {
                b"calls": max(within.values()),
                b"histogram_usec": cast("Reply", within),
            }
    return found


def _monitor(session: Session) -> LatencyMonitor:
    return process_of(session).slow_commands.latency


def _family(each: Command) -> Iterator[Command]:
    """The subcommands of a container, or else the command itself."""
    yield from each.children.values() if each.children is not None else (each,)


def _drawn(name: bytes, series: Series, now_s: int) -> Iterator[str]:
    durations_ms = [duration_ms for _, duration_ms in series.samples]
    highest_ms = max(durations_ms)
    yield f"{shown(name)}: {min(durations_ms)} to {highest_ms} ms, worst ever {series.worst_ms} ms"
    for unix_s, duration_ms in series.samples:
        bar = "#" * max(1, round(_BAR * duration_ms / highest_ms))
        yield f"{max(0, now_s - unix_s):>7} s ago {duration_ms:>7} ms {bar}"


def _advice(monitor: LatencyMonitor) -> Iterator[str]:
    if not monitor.threshold_ms and not monitor.events:
        yield (
            "Latency monitoring is off. CONFIG SET latency-monitor-threshold <ms> turns it on; take the"
            " longest delay that your users accept."
        )
        return
    if not monitor.events:
        yield f"Nothing took {monitor.threshold_ms} ms or longer since the last reset."
        return
    for name, series in monitor.events.items():
        durations_ms = [duration_ms for _, duration_ms in series.samples]
        yield (
            f"{name}: {len(durations_ms)} slow seconds kept (of at most {SAMPLES_KEPT}), mean"
            f" {sum(durations_ms) / len(durations_ms):.0f} ms, worst ever {series.worst_ms} ms."
        )
    if "command" in monitor.events:
        yield "SLOWLOG GET names the calls. Split large ones: SCAN instead of KEYS, fewer keys a call."
    if "expire-cycle" in monitor.events:
        yield (
            "A slice of active expiry was slow though it looks at a few hundred keys: large values take long"
            " to free, or the processor was busy with something else."
        )
    if "turn" in monitor.events:
        yield (
            "One turn of the event loop made all clients wait that long. The cause is another event listed"
            " here, one large value, or other processes using the CPU."
        )
    if "eviction-cycle" in monitor.events:
        yield (
            "Freeing memory for a command was slow: writes arrive faster than keys are evicted. Write less at"
            " a time, or raise maxmemory."
        )
    if "fast-command" in monitor.events:
        yield (
            "Commands of constant cost were slow, so something else held the process up: look for swapping"
            " (INFO memory), a busy processor, or a virtual machine that was paused."
        )


_latency = partial(command, group="server", since="2.8.13")
_ADMIN: Final = "admin noscript loading stale"
_SPECIAL: Final = "nondeterministic_output request_policy:all_nodes response_policy:special"

COMMANDS = (
    _latency(
        "latency", -2, "",
        complexity="Depends on the subcommand",
        internal_flags="on_router",
        summary="Container of commands about delays.",
        subcommands=(
            _latency(
                "latency|doctor", 2, _ADMIN,
                handler=doctor, tips=_SPECIAL,
                console="run",
                report="texts",
                summary="Explains recent delays and their likely causes.",
            ),
            _latency(
                "latency|graph", 3, _ADMIN,
                handler=graph, tips=_SPECIAL, arguments="event:string",
                console="run",
                report="texts",
                summary="Draws the samples of an event.",
            ),
            help_row(_latency, "latency"),
            _latency(
                "latency|histogram", -2, _ADMIN,
                handler=histogram, since="7.0.0", tips=_SPECIAL, arguments="[command:string...]",
                complexity="O(N) in the number of commands with calls",
                console="run",
                report="histograms",
                summary="Returns the latency distribution of commands.",
            ),
            _latency(
                "latency|history", 3, _ADMIN,
                handler=history, tips=_SPECIAL, arguments="event:string",
                console="run",
                report="history",
                summary="Returns the samples of an event.",
            ),
            _latency(
                "latency|latest", 2, _ADMIN,
                handler=latest, tips=_SPECIAL,
                console="run",
                report="latest",
                summary="Returns the newest sample of every event.",
            ),
            _latency(
                "latency|reset", -2, _ADMIN,
                handler=reset, tips="request_policy:all_nodes response_policy:agg_sum",
                arguments="[event:string...]",
                report="total", retry=False,
                summary="Forgets the samples of some events, or of all.",
            ),
        ),
    ),
)  # fmt: skip
