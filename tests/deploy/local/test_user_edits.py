"""What a start takes for an edit of users, without processes."""

import pytest

from deploy.local.user_edits import EditsAtStart, UserEdits
from deploy.spec.plan import ClusterPlan


@pytest.mark.parametrize("line", ["requirepass=", "user=bob on >", "user=default on >"])
def test_the_line_in_force_is_no_edit_after_a_failed_start_with_another(tmp_path, line):
    """As an edit, it would bring back a password that a command has revoked since."""
    old, new = (f"{line}a",), (f"{line}b",)

    def start(settings, before, of_file):
        plan = ClusterPlan(1, 1, 7000, 6379, tmp_path, settings=settings)
        edits = UserEdits(plan, before, of_file, ())
        EditsAtStart(edits, plan, is_new=before is None, warns=True)
        return edits

    start(old, None, old)
    failed = start(new, old, new)
    assert failed.names
    failed.take_back()
    assert not start(old, old, ()).names
    assert not start(old, old, old).names
