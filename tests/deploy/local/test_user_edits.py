"""What a start takes for an edit of users, without processes."""

import pytest

from deploy.local.access.user_edits import EditsAtStart, UserEdits
from deploy.local.plan import ClusterPlan


@pytest.mark.parametrize("line", ["requirepass=", "user=bob on >", "user=default on >"])
def test_the_line_in_force_is_no_edit_after_a_failed_start_with_another(tmp_path, line):
    """As an edit, it would bring back a password that a command has revoked since."""
    old, new = (f"{line}a",), (f"{line}b",)

    def start(settings, before, of_file):
        plan = ClusterPlan(1, 1, 7000, 6379, tmp_path, settings)
        edits = UserEdits(plan, before, of_file, ())
        EditsAtStart(edits, plan, is_new=before is None)
        return edits.names

    start(old, None, old)
    assert start(new, old, new)  # it fails, so the old settings return
    assert not start(old, old, ())
    assert not start(old, old, old)
