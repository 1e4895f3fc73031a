"""Gives the marker `gate` to the `extended` tests that .ci/run runs. `make nightly` runs all the others."""

import pytest

# These run under virtual time, compare replies, or count processor time. None measures wall-clock time.
GATE_PATHS = (
    "tests/chaos/sim/",
    "tests/deploy/advice/test_advice_comes_true.py",
    "tests/deploy/kubernetes/test_pod.py",
    "tests/deploy/local/test_drop_in_preset.py",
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
NIGHTLY_MARKERS = frozenset(("long", "alone", "failure_detection"))


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "gate: is `extended`, and runs in .ci/run (tests/plugins/gate.py)")


def pytest_itemcollected(item: pytest.Item) -> None:
    markers = {marker.name for marker in item.iter_markers()}
    if "extended" in markers and not markers & NIGHTLY_MARKERS and item.nodeid.startswith(GATE_PATHS):
        item.add_marker("gate")
