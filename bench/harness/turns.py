"""Clients that load a deployment in turns. They stay connected between turns, so handshakes do not count."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from bench.harness import load
from bench.harness.deployments import Deployment
from bench.harness.load import Case, LoadFailed
from bench.harness.measure import resting_cpu_ns
from bench.harness.probe import Probe
from chaos.launching import READY_S

ENDLESS_REQUESTS: Final = 2_000_000_000


@dataclass(frozen=True, slots=True)
class Turn:
    requests: int
    seconds: float
    cpu_ns: int

    @property
    def cpu_us(self) -> float:
        """For one request."""
        return self.cpu_ns / 1000 / self.requests


# Takes a turn of so many requests. Raises LoadFailed if a reply is an error or a redirection.
TakeTurn = Callable[[int], Turn]


def access(server: Deployment) -> dict[str, int | str | bool]:
    """The options with which the probe reaches a deployment."""
    options: dict[str, int | str | bool] = {"tls": server.shape.tls}
    if server.shape.login:
        options["user"], options["password"] = server.shape.login
    return options


@contextmanager
def probe_turns(server: Deployment, probe: Probe, **options: int | str | bool) -> Iterator[TakeTurn]:
    """Turns of our own client, with these options of the probe. The first turn includes connecting."""
    with probe.start(server.port, turns=True, **access(server), **options) as clients:

        def take(requests: int) -> Turn:
            before_ns = resting_cpu_ns(server.pids)
            phase = clients.take_turn(requests)
            return Turn(phase.requests, phase.seconds, server.finished_cpu_ns() - before_ns)

        yield take


@contextmanager
def redis_benchmark_turns(server: Deployment, case: Case, seconds: float) -> Iterator[TakeTurn]:
    """Turns of redis-benchmark. It cannot pause after a count, so a signal stops it after `seconds`."""
    command = case.command.split()[0].lower()
    words = load.arguments(case, server.port, ENDLESS_REQUESTS)
    at_start = server.calls(command)
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as clients:

        def run_until(calls: int) -> tuple[int, float, int]:
            """The server's calls and processor time afterwards, and between them the seconds of load."""
            assert clients.stderr is not None
            ran_s = 0.0
            while ran_s < READY_S:
                began_s = time.monotonic()
                os.kill(clients.pid, signal.SIGCONT)
                time.sleep(seconds)
                os.kill(clients.pid, signal.SIGSTOP)
                os.waitid(os.P_PID, clients.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
                ran_s += time.monotonic() - began_s
                if clients.poll() is not None:
                    raise LoadFailed(f"{load.PROGRAM} ended early: {clients.stderr.read().strip()}")
                used_ns = server.finished_cpu_ns()
                if (seen := server.calls(command)) >= calls:
                    return seen, ran_s, used_ns
            raise LoadFailed(f"the requests of {load.PROGRAM} do not arrive within {READY_S:.0f} s")

        def take(_requests: int) -> Turn:
            before, before_ns = server.calls(command), resting_cpu_ns(server.pids)
            after, ran_s, after_ns = run_until(before + 1)
            return Turn(after - before, ran_s, after_ns - before_ns)

        try:
            run_until(at_start + 20 * case.connections * case.pipeline)  # by then all are connected
            yield take
        finally:
            clients.kill()
