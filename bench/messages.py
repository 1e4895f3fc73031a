"""Pub/sub, client tracking and BLPOP, beside redis-server.

    PUBLISH to 1, 50 and 1,000 subscribers     one request is one message; the subscribers are subscribers.c
    GET by clients with CLIENT TRACKING        while others SET the same keys, which causes invalidations
    RPUSH to 50 clients in BLPOP               one request is one element handed over

The loads are redis-benchmark's. Where two run at once the request counted is the first one's, and the server
is charged with the processor time of both.
"""

import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from bench.compare import CPU, Comparison
from bench.harness.load import RUN_S_MAX, Case, LoadFailed, Sample, arguments, parse
from bench.harness.measure import cpu_ns
from bench.harness.paired import alternate
from bench.harness.servers import Server, built

SUBSCRIBERS: Final = (1, 50, 1_000)
PUBLISHERS: Final = 10
REPEATS: Final = 5
END_S: Final = 10.0
_PUBLISH: Final = f"PUBLISH news {'x' * 32}"


@dataclass(frozen=True, slots=True)
class Scene:
    """One row.

    Attributes:
        case: the load that is counted.
        beside: runs at the same time, with `beside_share` of its requests.
        flags: of redis-benchmark, for the load that is counted.
        subscribers: clients that hear what is published.
        requests: in one run.
    """

    name: str
    case: Case
    requests: int
    beside: Case | None = None
    beside_share: float = 1.0
    flags: tuple[str, ...] = ()
    subscribers: int = 0


def scenes(*, quick: bool) -> list[Scene]:
    found = [
        Scene(
            f"PUBLISH to {count:,}",
            Case(_PUBLISH, PUBLISHERS, pipeline),
            max(1_000, (60_000 if pipeline == 1 else 300_000) // count),
            subscribers=count,
        )
        for count in SUBSCRIBERS
        for pipeline in (1, 16)
    ]
    found += [
        Scene(
            "GET, tracked, while 1 in 10 is a SET",
            Case("get", 50, pipeline, keys=10_000),
            40_000 if pipeline == 1 else 300_000,
            beside=Case("set", 10, pipeline, keys=10_000),
            beside_share=0.1,
            flags=("-3", "--enable-tracking"),
        )
        for pipeline in (1, 16)
    ]
    found.append(
        Scene("BLPOP", Case("BLPOP queue 0", 50, 1), 40_000, beside=Case("RPUSH queue xxx", 50, 1)),
    )
    return [replace(each, requests=1_000) for each in found] if quick else found


def measure(servers: Sequence[Server], directory: Path, *, quick: bool) -> Iterator[tuple[Scene, Comparison]]:
    """Raises: LoadFailed, ServerFailed."""
    program = built("subscribers.c", directory)
    for scene in scenes(quick=quick):
        with ExitStack() as stack:
            for server in servers:
                stack.enter_context(_hearing(program, server.port, scene.subscribers))
                _run(scene, server)  # warm
            turns = {server.name: partial(_run, scene, server) for server in servers}
            samples = alternate(turns, CPU, 1 if quick else REPEATS)
        yield scene, Comparison(scene.case, samples)


@contextmanager
def _hearing(program: Path, port: int, count: int) -> Iterator[None]:
    """So many subscribers while the block runs."""
    if count == 0:
        yield
        return
    words = [str(program), str(port), str(count), "SUBSCRIBE news"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as ears:
        assert ears.stdin is not None
        assert ears.stdout is not None
        if ears.stdout.readline() != "ready\n":
            raise LoadFailed(f"{count} subscribers could not subscribe")
        yield
        ears.stdin.close()
        if not ears.stdout.read():
            raise LoadFailed("the server ended a subscriber")


def _run(scene: Scene, server: Server) -> Sample:
    loads = [arguments(scene.case, server.port, scene.requests)]
    loads[0][1:1] = scene.flags
    if scene.beside is not None:
        loads.append(arguments(scene.beside, server.port, int(scene.requests * scene.beside_share)))
    before_ns, began = cpu_ns(server.pid), time.monotonic()
    running = [subprocess.Popen(words, stdout=subprocess.PIPE, text=True) for words in loads]
    try:
        output = [process.communicate(timeout=RUN_S_MAX)[0] for process in running]
    except subprocess.TimeoutExpired:
        raise LoadFailed(f"{scene.name} did not end within {RUN_S_MAX:.0f} s") from None
    finally:
        for process in running:
            process.kill()
            process.wait(END_S)
    seconds, used_ns = time.monotonic() - began, cpu_ns(server.pid) - before_ns
    if any(process.returncode for process in running):
        raise LoadFailed(f"{scene.name}: redis-benchmark failed")
    figures = parse(output[0])
    return Sample(
        requests=scene.requests,
        requests_per_s=scene.requests / seconds if scene.beside is not None else figures["rps"],
        p50_ms=figures["p50_ms"],
        p99_ms=figures["p99_ms"],
        p999_ms=figures["p999_ms"],
        cpu_us_per_request=used_ns / 1000 / scene.requests,
    )
