"""What decides that a stop is called off, and how `down` learns of it."""

import pytest

from deploy.local.refused_stop import is_forced, mark_attempt, mark_forced, present_attempt
from deploy.operations.stopping import needs_snapshot
from node.lifecycle.stop_mark import is_stopping, mark_stopping


def test_the_marks_of_a_directory_are_independent(tmp_path):
    def marks():
        return present_attempt(tmp_path), is_forced(tmp_path), is_stopping(tmp_path)

    with mark_forced(tmp_path):
        assert marks() == (0, True, False)
    with mark_attempt(tmp_path, 3):
        assert marks() == (3, False, False)
        with mark_forced(tmp_path), mark_stopping(tmp_path):
            assert marks() == (3, True, True)
    assert marks() == (0, False, False)


def test_a_missing_directory_has_no_mark(tmp_path):
    with mark_attempt(tmp_path / "gone", 1):
        assert present_attempt(tmp_path / "gone") == 0


@pytest.mark.parametrize(
    ("values", "shutdown", "needs"),
    [
        ({"save": "1 1", "appendonly": "yes"}, None, True),
        ({"save": "", "appendonly": "yes"}, None, False),
        ({"save": "1 1", "shutdown-on-sigterm": "force"}, None, False),
        ({"save": "1 1", "shutdown-on-sigterm": "nosave"}, None, False),
        ({"save": "1 1", "shutdown-on-sigterm": "nosave"}, [], True),
        ({"save": ""}, ["save"], True),
    ],
)
def test_which_stops_need_a_snapshot(values, shutdown, needs):
    assert needs_snapshot(values, shutdown) == needs
