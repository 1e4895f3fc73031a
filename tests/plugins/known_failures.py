"""The marker `known_failure` is a strict expected failure that also recognizes its fault under new seeds.

    @pytest.mark.known_failure("scaling stays stuck", match="for the shape", seed=[101])

`match` is a pattern for the error's message. The other keywords name the cases that must fail so, by the
test's parameters or by `run_seed`, the value of `--seed`. With `--seed`, the other cases may fail so too.
"""

import re

import pytest


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "known_failure(reason, match, **cases): a strict expected failure")


def _must_fail(item: pytest.Item, mark: pytest.Mark) -> bool:
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    case = {**parameters, "run_seed": item.config.getoption("seed")}
    return all(case[name] in values for name, values in mark.kwargs.items() if name != "match")


def _message(error: Exception) -> str:
    """Trio's nurseries wrap the error of an async test in groups."""
    while isinstance(error, ExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return str(error)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item):
    marks = list(item.iter_markers("known_failure"))
    due = [mark for mark in marks if _must_fail(item, mark)]
    possible = marks if item.config.getoption("seed") is not None else []

    try:
        result = yield
    except Exception as error:
        for mark in due or possible:
            if re.search(mark.kwargs["match"], _message(error)):
                pytest.xfail(mark.args[0])
        raise

    if due:
        pytest.fail(f"this known failure has passed. If it is mended, delete its mark: {due[0].args[0]}")
    return result
