"""Runs a test that is marked `alone` while the other workers wait.

Every test holds a lock on one file: most of them share it, and those that measure wall-clock time have it to
themselves. A second lock is the queue, so that the sharing tests cannot starve the others.
"""

import fcntl
from pathlib import Path

import pytest


class Turns:
    """One worker's side of the locks in `directory`, which all workers have in common."""

    def __init__(self, directory: Path) -> None:
        self._machine = (directory / "machine.lock").open("a+")
        self._queue = (directory / "queue.lock").open("a+")
        self._held = False

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None):
        alone = is_alone(item)
        # Unlike flock, lockf is not inherited by a process that a test forks.
        if not self._held:
            fcntl.lockf(self._queue, fcntl.LOCK_EX)
            fcntl.lockf(self._machine, fcntl.LOCK_EX if alone else fcntl.LOCK_SH)
            fcntl.lockf(self._queue, fcntl.LOCK_UN)
        try:
            return (yield)
        finally:
            # Another file may not have been sent to this worker yet.
            self._held = alone and nextitem is not None and is_alone(nextitem) and nextitem.path == item.path
            if not self._held:
                fcntl.lockf(self._machine, fcntl.LOCK_UN)

    def pytest_unconfigure(self) -> None:
        self._machine.close()
        self._queue.close()


def is_alone(item: pytest.Item) -> bool:
    return item.get_closest_marker("alone") is not None


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(Turns(Path(config.option.basetemp).parent))
