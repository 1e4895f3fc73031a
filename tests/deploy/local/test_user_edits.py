"""What a start takes for an edit of users, without processes."""

from dataclasses import replace

import pytest

from deploy.local.user_edits import UserVotes
from deploy.spec.plan import ClusterPlan
from deploy.spec.users import find_user_edits
from node.acl.users_record import read_users_record
from tests.support.specs import facts_of, settings


@pytest.mark.parametrize("line", ["requirepass=", "user=bob on >", "user=default on >"])
def test_the_line_in_force_is_no_edit_after_a_failed_start_with_another(tmp_path, line):
    """As an edit, it would bring back a password that a command has revoked since."""
    old, new = (ClusterPlan(1, 1, 7000, 6379, tmp_path, settings=settings(line + end)) for end in "ab")

    def start(plan, known, of_file):
        facts = replace(facts_of(known), users_record=read_users_record(tmp_path))
        edits = find_user_edits(facts, plan, "", of_file, settings())
        UserVotes(tmp_path, edits).finish()
        return edits

    start(old, None, old.settings)
    failed = start(new, old, new.settings)
    assert failed.names
    UserVotes(tmp_path, failed).take_back()
    assert not start(old, old, settings()).names
    assert not start(old, old, old.settings).names
