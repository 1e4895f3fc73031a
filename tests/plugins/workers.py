"""Saves what several workers would cost beyond one process."""

import fcntl
import pickle
import zlib
from pathlib import Path

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    """One worker at a time imports a test file. The first compiles it, and the others find its bytecode."""
    if not (isinstance(collector, pytest.Module) and hasattr(collector.config, "workerinput")):
        return (yield)
    with Path(collector.config.option.basetemp).with_name("imports.lock").open("a") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX, 1, zlib.crc32(collector.nodeid.encode()))
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_report_to_serializable():
    """xdist would encode each field in Python, which takes longer than most tests."""
    return {"pickled": pickle.dumps((yield))}


@pytest.hookimpl(wrapper=True)
def pytest_report_from_serializable(data: dict):
    data.update(pickle.loads(data.pop("pickled")))
    return (yield)
