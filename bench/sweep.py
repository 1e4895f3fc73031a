"""Processor time of every command in the table beside Redis, the worst ratio first.

    grapevine bench sweep [--count 2000] [--pipeline 16] [NAME ...]

harness/calls.py makes the calls. Commands that cannot be repeated by themselves, and calls that a server
refuses, are listed at the end.
"""

import argparse
import math
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Final

from bench.harness.calls import CALLS, ROUNDS, left_out, make_calls
from bench.harness.client import Client, CommandRefused
from bench.harness.measure import cpu_ns
from bench.harness.samples import rows
from bench.harness.servers import Server, newest_kinds, running
from chaos.launching import ServerFailed
from client.resp import encode_command
from node.command_table import CommandSpec

SECONDS_MAX: Final = 0.5  # for one command on one server
PARTS: Final = 5  # the median of so many, because a server's periodic work costs as much as hundreds of calls
OTHER_KEYS: Final = 10_000  # for KEYS and SCAN
# Arguments for one more line beside the usual call.
SECOND_CALLS: Final = {"info": "memory"}


def why_not(spec: CommandSpec) -> str:
    """Why the command cannot be repeated on a server that goes on serving; empty if it can."""
    if spec.name in ROUNDS and spec.name not in CALLS:
        return "needs other commands around it"
    return left_out(spec)


def measure(server: Server, spec: CommandSpec, arguments: str | None, calls: int, pipeline: int) -> float:
    """The server's processor time for one call, in us.

    Args:
        arguments: as in CALLS; None makes them from the command's syntax.
    Raises:
        CommandRefused: the server lacks the command, or refuses this call.
    """
    fill, _, made = make_calls(spec, calls + 1, arguments=arguments)
    requests = [request for [request] in made]
    with Client(server.port) as client:
        client.ask([encode_command("FLUSHALL", "SYNC")])
        client.ask(fill)
        if spec.name in ("keys", "scan"):
            client.ask([encode_command("SET", f"other:{number}", "x") for number in range(OTHER_KEYS)])
        client.ask([requests.pop()])  # the first call may import a module
        size = math.ceil(calls / PARTS)
        parts = [requests[at : at + size] for at in range(0, calls, size)]
        return median(_cost_us(server, client, part, pipeline) for part in parts)


def _cost_us(server: Server, client: Client, requests: Sequence[bytes], pipeline: int) -> float:
    done, deadline_s = 0, time.monotonic() + SECONDS_MAX / PARTS
    before_ns = _settled_cpu_ns(server)
    while done < len(requests) and (not done or time.monotonic() < deadline_s):
        done += len(client.ask(requests[done : done + pipeline]))
    return (_settled_cpu_ns(server) - before_ns) / 1000 / done


def _settled_cpu_ns(server: Server) -> int:
    time.sleep(0.002)  # the kernel adds a thread's time when the thread goes to sleep
    return cpu_ns(server.pid)


def sweep(servers: Sequence[Server], specs: Sequence[CommandSpec], calls: int, pipeline: int) -> None:
    """Prints a line for each command. The first server is ours, the second the peer."""
    measured: list[tuple[float, str, float, float]] = []
    reasons: dict[str, list[str]] = {}
    cases = [(spec.name, spec, CALLS.get(spec.name)) for spec in specs]
    cases += [
        (f"{spec.name} {words}", spec, words) for spec in specs if (words := SECOND_CALLS.get(spec.name))
    ]
    for name, spec, arguments in cases:
        reason, costs_us = why_not(spec), []
        for server in () if reason else servers:
            try:
                costs_us.append(measure(server, spec, arguments, calls, pipeline))
            except CommandRefused:
                reason = f"{server.name} refuses the call"
                break
        if reason:
            reasons.setdefault(reason, []).append(name)
        else:
            measured.append((costs_us[0] / max(costs_us[1], 0.001), name, costs_us[0], costs_us[1]))
    for ratio, name, ours_us, theirs_us in sorted(measured, reverse=True):
        print(name.replace("|", " "), f"{ours_us:.2f}", f"{theirs_us:.2f}", f"{ratio:.2f}", sep=" | ")
    for reason, names in reasons.items():
        print(f"\nnot measured, {reason}: {' '.join(names)}")


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench sweep", description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help="such as get or 'config|get' (default: all)")
    parser.add_argument("--count", type=int, default=2000, help="calls of each command (default: 2000)")
    parser.add_argument("--pipeline", type=int, default=16, help="calls sent together (default: 16)")
    options = parser.parse_args(words)
    specs = [spec for spec in rows() if not options.names or spec.name in options.names]
    if unknown := set(options.names) - {spec.name for spec in specs}:
        parser.error(f"unknown: {', '.join(sorted(unknown))}")
    try:
        kinds = newest_kinds()[:2]
        if len(kinds) < 2:
            raise ServerFailed("it needs redis-server or valkey-server to compare with")
        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            servers = [stack.enter_context(running(kind, directory / kind.name)) for kind in kinds]
            for server in servers:
                with Client(server.port) as client:
                    client.ask([encode_command("ACL", "SETUSER", "sweep", "on", ">secret", "~*", "+@all")])
            print("us per call", *(f"{each.name} {each.version}" for each in kinds), "ratio", sep=" | ")
            sweep(servers, specs, options.count, options.pipeline)
    except ServerFailed as error:
        print(f"grapevine bench sweep: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
