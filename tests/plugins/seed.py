"""`--seed N` draws Hypothesis's examples, the seeds of tests/support/seeds.py and the order of the files.

The marker `seeded` selects the tests that N can change.
"""

import hashlib

import pytest
from hypothesis import is_hypothesis_test, settings

from tests.support import seeds


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--seed", type=int, metavar="N", help="draw other examples, seeds and order of files")
    parser.addoption("--first", default="", metavar="FILE,...", help="with --seed, begin with these files")


@pytest.hookimpl(tryfirst=True)  # Hypothesis reads its options in the same hook
def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "seeded: uses Hypothesis, or its file uses tests/support/seeds.py")
    seed = config.getoption("seed")
    if seed is None:
        return

    seeds.offset = seed

    # One profile for every target, with or without $CI: a seed then gives the same examples everywhere.
    settings.register_profile("seeded", settings.default, derandomize=False, database=None)
    config.option.hypothesis_profile = "seeded"
    config.option.hypothesis_seed = str(seed)


def pytest_itemcollected(item: pytest.Function) -> None:
    imported = [
        getattr(item.module, each.__name__, None) is each
        for each in (seeds.seeds, seeds.one_seed, seeds.timed_seeds)
    ]
    if is_hypothesis_test(item.function) or any(imported):
        item.add_marker("seeded")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """The tests of one file keep their order, because they may build on one cluster."""
    seed = config.getoption("seed")
    first = config.getoption("first").split(",")

    def place(item: pytest.Item) -> tuple[bool, bytes]:
        file = item.nodeid.partition("::")[0]
        return file not in first, hashlib.sha256(f"{seed} {file}".encode()).digest()

    if seed is not None:
        items.sort(key=place)
