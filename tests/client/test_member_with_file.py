"""Whether `grapevine config` has a drop-in's file to write to."""

import pytest

from client.settings import member_with_file
from tests.support.member_answers import A, view


@pytest.mark.parametrize(("info", "member"), [("grapevine_local_drop_in:1\r\n", A), ("", None)])
def test_without_a_router_only_a_launchers_node_may_have_one(info, member):
    assert member_with_file({A: view(A, info=info)}) == member
