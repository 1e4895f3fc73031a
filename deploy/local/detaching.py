"""Runs a launcher in the background, for `grapevine up --detach`."""

import gc
import os
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from deploy.container import find_container
from deploy.local.record import cannot_write
from deploy.local.report import InteractiveReporter, PipeReporter, Reporter, relay
from node.memory.guests import become_guest


def run_detached(
    directory: Path, launch: Callable[[Reporter, Sequence[int]], int], reporter: InteractiveReporter
) -> int:
    """Runs the launcher in its own session, and returns when the launcher is ready or has failed.

    It forks instead of running a second command line, so the options need no re-encoding. In the child, this
    function returns when the cluster has stopped.

    Args:
        launch: also gets the descriptors that no child may inherit, and returns the exit status.
    """
    try:
        directory.mkdir(parents=True, exist_ok=True)
        log = os.open(directory / "launcher.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    except OSError as error:
        raise cannot_write(directory, error) from None

    reading, writing = os.pipe()
    sys.stdout.flush()
    sys.stderr.flush()
    gc.freeze()  # otherwise the collector would copy the pages that both processes share
    pid = os.fork()
    if pid == 0:
        os.close(reading)
        os.setsid()
        for descriptor, stream in ((os.open(os.devnull, os.O_RDONLY), 0), (log, 1), (log, 2)):
            os.dup2(descriptor, stream)
        return launch(PipeReporter(writing), [writing])

    os.close(writing)
    os.close(log)
    if find_container() is not None:
        become_guest()  # otherwise a full cache would evict keys for this process, which only waits
    try:
        is_ready = relay(reading, reporter, directory / "launcher.log")
    except KeyboardInterrupt:
        reporter.quiet()
        os.kill(pid, signal.SIGINT)  # safe: the pid of an unreaped child cannot be reused
        os.waitpid(pid, 0)
        reporter.failed("interrupted before it was ready")
        return 130

    if not is_ready:
        os.waitpid(pid, 0)
        return 1
    return 0
