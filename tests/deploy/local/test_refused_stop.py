"""What decides that a stop is called off."""

import pytest

from deploy.local.stopping import needs_snapshot
from node.lifecycle.stop_mark import is_stopping, mark_stopping


def test_a_directory_is_marked_only_during_its_stop(tmp_path):
    with mark_stopping(tmp_path):
        assert is_stopping(tmp_path)
    assert not is_stopping(tmp_path)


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
