"""Gives the marker `gate` to the `extended` tests that .ci/run runs. `make release-check` runs the rest.

.ci/run runs `make test` with only the README's programs, and with `--record-ran FILE`. Its next step has all
peers, and `--gate-rest FILE` gives the marker to the short tests that have not run yet.
"""

from pathlib import Path

import pytest

# These run under virtual time, compare replies, or count processor time. None measures wall-clock time.
GATE_PATHS = (
    "tests/chaos/sim/",
    "tests/deploy/advice/test_advice_comes_true.py",
    "tests/deploy/kubernetes/test_pod.py",
    "tests/deploy/drop_in/test_preset.py",
    "tests/deploy/local/test_reshaping.py",
    "tests/deploy/machines/test_setup.py",
    "tests/gossip/test_large_clusters.py",
    "tests/gossip/test_lease.py",
    "tests/gossip/test_messages.py",
    "tests/gossip/test_register.py",
    "tests/gossip/test_simulation.py",
    "tests/kubernetes/test_chart.py",
    "tests/kubernetes/test_manifests.py",
    "tests/manage/test_api_sequences.py",
    "tests/manage/test_group_reconciler.py",
    "tests/manage/test_wire.py",
    "tests/nightly/",
    "tests/node/acl/",
    "tests/node/cluster/test_election_faults.py",
    "tests/node/commands/",
    "tests/node/config/",
    "tests/node/engine/",
    "tests/node/memory/test_at_the_limit.py",
    "tests/node/replication/test_effects_together.py",
    "tests/node/slots/test_slot_balance.py",
    "tests/plugins/",
    "tests/test_docs.py",
    "tests/test_folder_order.py",
)
BEYOND_THE_GATE = frozenset(("long", "alone", "failure_detection"))
_RAN = pytest.StashKey[set[str]]()


class Recorder:
    def __init__(self, record: Path) -> None:
        self._record = record

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed or (report.when == "call" and report.passed):
            with self._record.open("a") as record:
                print(report.nodeid, file=record)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-ran", type=Path, metavar="FILE", help="append each test that was not skipped")
    parser.addoption("--gate-rest", type=Path, metavar="FILE", help="mark the other short tests as `gate`")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "gate: runs in .ci/run, after `make test` (tests/plugins/gate.py)")
    if record := config.getoption("gate_rest"):
        config.stash[_RAN] = set(record.read_text().splitlines())

    # The controller gets the reports of all workers.
    if (record := config.getoption("record_ran")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(record))


def pytest_itemcollected(item: pytest.Item) -> None:
    markers = {marker.name for marker in item.iter_markers()}
    if "extended" in markers:
        is_wanted = item.nodeid.startswith(GATE_PATHS)
    else:
        is_wanted = _RAN in item.config.stash and item.nodeid not in item.config.stash[_RAN]

    if is_wanted and not markers & BEYOND_THE_GATE:
        item.add_marker("gate")
