"""What holds for all tests."""

import gc
import os
import signal
import zlib

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.internal.conjecture import providers

from client.login import log_in_as, present_login
from client.ports import use_port_share
from client.tls import present_tls, speak_tls
from node.engine.memory.checkpoints import set_debug_halts
from node.engine.reports.kept import verify_kept

pytest_plugins = [
    f"tests.plugins.{name}"
    for name in (
        "alone",
        "failures",
        "file_times",
        "gate",
        "known_failures",
        "resume",
        "seed",
        "skips",
        "time_limit",
        "workers",
    )
]

# A failed assert in a shared helper shows its values, as one in a test does.
pytest.register_assert_rewrite("tests.support")

# A busy machine takes far longer for an example than a quiet one: time proves nothing, and a test that
# fails for it is noise. What must be quick is counted, not timed.
settings.register_profile("house", deadline=None, suppress_health_check=[HealthCheck.too_slow])
# `make test` gives one verdict for one commit. Every other run draws new examples.
settings.register_profile(
    "repeatable",
    settings.get_profile("house"),
    derandomize=True,
    max_examples=100 if os.environ.get("CI") else 50,
)
# mutmut runs the tests several times in one process, and needs no minimal example of a failure.
settings.register_profile(
    "mutants", deadline=None, derandomize=True, max_examples=25, phases=(Phase.explicit, Phase.generate),
    suppress_health_check=list(HealthCheck),
)  # fmt: skip
settings.load_profile("mutants" if "MUTANT_UNDER_TEST" in os.environ else "house")
# Hypothesis also draws the constants of our imported modules, and has no setting against that. The
# examples would then depend on which tests a worker has run before, and no run could be repeated.
if hasattr(providers, "_get_local_constants"):
    providers._get_local_constants = lambda: providers._local_constants


def pytest_configure(config: pytest.Config) -> None:
    # A shell starts its background jobs with SIGINT ignored. Our child processes would inherit that.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if worker := getattr(config, "workerinput", None):
        count = worker["workercount"]
        use_port_share(int(worker["workerid"].removeprefix("gw")) % count, count)
        # Linux shares the processor between sessions (autogroups), and each node has its own. In one common
        # session, the workers and their clients would starve whenever one of them starts a cluster.
        os.setsid()


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Collecting makes millions of objects that stay, and the garbage collector would walk them in vain."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(10_000, 5)  # at the default of 700, most objects of a test are walked three times
        gc.enable()


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Tests that need AWS's clients, a Kubernetes or another system run only when -m names their marker.

    With several workers, the files run in a fixed shuffled order. Tests that wait then overlap with tests
    that compute, and not all clusters start at once.
    """
    if hasattr(config, "workerinput"):
        items.sort(key=lambda each: zlib.crc32(each.nodeid.partition("::")[0].encode()))
    for marker in ("aws_clients", "kubernetes", "systems"):
        if marker not in config.getoption("markexpr"):
            config.hook.pytest_deselected(items=[each for each in items if each.get_closest_marker(marker)])
            items[:] = [each for each in items if not each.get_closest_marker(marker)]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Chooses the timings before a fixture starts a cluster. Mark a file that shares one as a whole."""
    from tests.support import timings

    timings.is_patient = item.get_closest_marker("failure_detection") is None


@pytest.fixture(autouse=True, scope="module")
def _short_collections() -> None:
    """Hides pytest's own millions of objects from the collector, whose pauses would upset timed tests."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True, scope="module")
def _verified_info() -> None:
    """Each INFO of a node in this process also proves that no kept line is outdated."""
    verify_kept(True)


@pytest.fixture(autouse=True, scope="module")
def _own_process_settings():
    """A command or a node that runs in a test's process sets these for all later test files."""
    login, tls = present_login(), present_tls()
    yield
    log_in_as(login)
    speak_tls(tls)
    set_debug_halts(0)
