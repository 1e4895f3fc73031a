"""Whether a member's login at the others would work."""

from __future__ import annotations

import pytest

from client.login import MEMBER_USER, Login
from node.config.config import SetError
from tests.node.acl.parts import OK, WRONG, say
from tests.support.oracle import Ours

OWN = ("cluster-enabled=yes", f"masteruser={MEMBER_USER}", "masterauth=own", "requirepass=clients")


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ((), ""),
        (("masterauth=a",), ""),
        (("requirepass=a", "masterauth=a"), ""),
        (("requirepass=a",), "it has no masterauth"),
        (("requirepass=a", "masteruser=m", "user=m on nopass +@all"), "it has no masterauth"),
        (("requirepass=a", "masterauth=b"), "its masterauth is not a password of its user"),
        (("masteruser=m", "masterauth=a"), "its masteruser does not exist"),
        (("masteruser=m", "masterauth=a", "user=m off >a +@all"), "its user is disabled"),
        (("masteruser=m", "masterauth=a", "user=m on >a +@all -@dangerous"), "its user may not run REPLCONF"),
        (("masteruser=m", "masterauth=a", "user=m on >b >a +psync +replconf +ping"), ""),
        (OWN, ""),
    ],
)
def test_the_problem_of_a_login(settings, problem):
    assert Ours(*settings).users.member_login_problem(replicates=True) == problem


def test_a_member_defines_the_members_user_also_beside_an_aclfile(tmp_path):
    (tmp_path / "users").write_text("user app on >a +@all\n")
    node = Ours(*OWN, f"aclfile={tmp_path / 'users'}")
    member = node.connect()
    assert say(member, b"AUTH", MEMBER_USER.encode(), b"clients") == WRONG
    assert say(member, b"AUTH", MEMBER_USER.encode(), b"own") == OK
    assert say(member, b"ACL", b"LOAD") == OK
    assert say(member, b"PING") == b"+PONG\r\n"
    assert say(node.connect(), b"AUTH", b"own") == WRONG


def test_a_stand_alone_node_does_not_define_it():
    assert MEMBER_USER not in Ours(*OWN[1:]).users.accounts


def test_config_set_creates_no_user_and_adds_no_password():
    node = Ours("cluster-enabled=yes")
    node.config.set_many([("masteruser", MEMBER_USER), ("masterauth", "mine")])
    assert MEMBER_USER not in node.users.accounts
    with pytest.raises(SetError, match="first run ACL SETUSER"):
        Ours(*OWN).config.set_many([("masteruser", MEMBER_USER), ("masterauth", "typo")])


def test_a_rewrite_does_not_keep_a_revoked_password_of_the_members(tmp_path):
    file = tmp_path / "node.conf"
    file.write_text("".join(f"{each.replace('=', ' ')}\n" for each in OWN))
    Ours(file=file).config.rewrite()
    node = Ours("masterauth=new", file=file)
    assert say(node.connect(), b"AUTH", MEMBER_USER.encode(), b"new") == OK
    assert say(node.connect(), b"AUTH", MEMBER_USER.encode(), b"own") == WRONG


def test_a_masterauth_that_default_can_never_get_is_refused():
    node = Ours(*OWN)
    node.users.decided = frozenset({"default"})
    with pytest.raises(SetError, match="first run ACL SETUSER"):
        node.config.set_many([("masterauth", "new")])
    node.config.set_many([("masterauth", "clients")])
    assert node.users.member_login_problem(replicates=True) == ""


def test_a_masterauth_may_come_before_the_new_password_of_the_members_user():
    node = Ours(*OWN)
    node.config.set_many([("masterauth", "next")])
    node.users.put(node.users.accounts[MEMBER_USER].changed([">next"], node.users.catalogue))
    node.users.return_to_member_user()
    assert node.users.member_login == Login(MEMBER_USER, "next")
