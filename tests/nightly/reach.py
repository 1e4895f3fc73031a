"""A plugin for `--collect-only` that fails if no step of the release check would run a collected test."""

from collections import Counter
from collections.abc import Mapping, Sequence, Set
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from tests.nightly.steps import Pytest

_collected: list[pytest.Item] = []


def gaps(tests: Mapping[str, Set[str]], steps: Sequence[Pytest]) -> list[str]:
    """Names the tests without a step, and the steps without a test. `tests` has the markers of each id."""
    found = []
    counts: Counter[str] = Counter()
    for test, markers in tests.items():
        names = [step.name for step in steps if step.selects(test, markers)]
        counts.update(names)
        if not names:
            found.append(f"no step runs {test}")
    return found + [f"the step {step.name} has no test" for step in steps if not counts[step.name]]


def pytest_itemcollected(item: pytest.Item) -> None:
    _collected.append(item)


def pytest_collection_finish(session: pytest.Session) -> None:
    # pytest loads this plugin before tests/conftest.py, which must be the first to import the helpers.
    from tests.nightly.parts import IN_THE_GATE, release_parts
    from tests.nightly.steps import Pytest

    tests = {item.nodeid: {mark.name for mark in item.iter_markers()} for item in session.items}
    steps = [step for part in release_parts() for step in part.steps if isinstance(step, Pytest)]

    hidden = [f"a conftest.py leaves out {item.nodeid}" for item in _collected if item.nodeid not in tests]
    if found := hidden + gaps(tests, [IN_THE_GATE, *steps]):
        pytest.exit("\n".join(["tests/nightly/parts.py must reach every test:", *found]), returncode=1)
    print(f"\n{len(tests)} tests have a step")
