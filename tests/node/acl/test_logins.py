"""Who can log in, for every state of a user, and which connections end when a user changes."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from node.acl.rules import RuleError, password_digest
from node.acl.tokens import TokenKeys, signing_key, write_keys
from node.acl.users import Users, new_password
from node.config.config import Config
from tests.node.acl.parts import NOAUTH, OK, SECRET, WRONG, client, say, token, valid_passwords
from tests.support.oracle import Ours

A = password_digest(b"a")
VALID = {
    "": "", "nopass": "abc", "NOPASS": "abc", ">a": "a", ">a >b": "ab", ">a >b <a": "b", ">a >a <a": "",
    "nopass >a": "a", "nopass >a <a": "", ">a nopass >b": "b", ">a resetpass": "", "nopass resetpass": "",
    f"#{A}": "a", f">a >b !{A}": "b",
}  # fmt: skip


@pytest.mark.parametrize("name", ["default", "app"])
@pytest.mark.parametrize("switch", ["on", "off"])
def test_a_login_needs_an_enabled_user_and_a_current_password(ours, name, switch):
    ours.users.set_user("default", ["reset"])
    for rules, valid in VALID.items():
        ours.users.set_user(name, ["reset", switch, "+@all", *rules.split()])
        assert valid_passwords(ours, name) == (valid if switch == "on" else ""), rules
        is_open = (name, switch, valid) == ("default", "on", "abc")
        assert (say(ours.connect(), b"PING") != NOAUTH) == is_open, rules


def test_requirepass_replaces_the_old_password_unless_the_cluster_has_set_one():
    node = Ours("requirepass=a")
    admin = client(node, "AUTH a", "CONFIG SET requirepass b")
    assert password_digest(b"b") in node.config.user_lines[0]
    node.users.decided = frozenset({"default"})
    assert b"ACL SETUSER" in say(admin, b"CONFIG", b"SET", b"requirepass", b"")
    assert valid_passwords(node) == "b"


def test_protected_mode_applies_while_there_is_no_password(ours):
    for name, value, protected in (
        ("protected-mode", "no", False),
        ("protected-mode", "yes", True),
        ("requirepass", "a", False),
    ):
        ours.config.set_many([(name, value)])
        assert ours.pump.protected_mode == protected


def test_a_member_that_may_lack_users_asks_for_masterauth():
    node = Ours("masterauth=b")
    for unconfirmed, valid in ((True, "b"), (False, "abc")):
        node.users.set_unconfirmed(unconfirmed)
        assert (valid_passwords(node), say(node.connect(), b"PING") == NOAUTH) == (valid, unconfirmed)


def test_a_token_works_for_an_enabled_user_with_a_key_file(ours, tmp_path):
    now, file = datetime.now(UTC), tmp_path / "keys"
    keys = {f"KEY/{now:%Y%m%d}/local": signing_key(SECRET, f"{now:%Y%m%d}", "local").hex()}
    file.write_bytes(write_keys(TokenKeys("prod", ["app"], keys)))
    for path, switch, secret, reply in (
        (file, "on", SECRET, OK), (file, "off", SECRET, WRONG), (file, "on", "wrong", WRONG),
        ("", "on", SECRET, WRONG), (tmp_path / "none", "on", SECRET, WRONG),
    ):  # fmt: skip
        ours.config.set_many([("iam-key-file", str(path))])
        ours.users.set_user("app", [switch])
        assert say(ours.connect(), b"AUTH", b"app", token(at=now, secret=secret)) == reply


@pytest.mark.parametrize("remove", [lambda users: users.delete(["app"]), lambda users: users.replace({})])
def test_a_removed_user_loses_its_connections_and_nobody_else_does(ours, remove):
    ours.users.set_user("app", ["on", ">a", "+@all"])
    app, other = client(ours, "AUTH app a"), client(ours, "PING")
    remove(ours.users)
    assert (app.closing, app.authenticated, app.user.name, other.closing) == (True, False, b"default", False)
    assert valid_passwords(ours, "app") == ""


def test_a_deleted_user_is_not_written_back_and_default_stays(ours):
    ours.users.set_user("app", [])
    with pytest.raises(RuleError, match="cannot be removed"):
        ours.users.delete(["app", "default"])
    with pytest.raises(RuleError, match="spaces"):
        ours.users.set_user("a b", [])
    assert ours.users.delete(["app", "none"]) == 1
    assert (list(ours.users.accounts), ours.config.user_lines) == (["default"], [])  # it needs no line


@pytest.mark.parametrize(
    ("before", "rule", "ends"),
    [
        ("nopass", ">a", True),
        (">a", "off", True),
        (">a", "<a", True),
        (">a", ">b", False),
        (">a", "nopass", False),
        (">a", "+get", False),
    ],
)
def test_rules_that_arrive_late_end_logins_that_they_would_have_refused(ours, before, rule, ends):
    users = ours.users
    users.correct(users.new_account("app").changed(["on", before], users.catalogue))
    session = client(ours, "AUTH app a")
    users.correct(users.accounts["app"].changed([rule], users.catalogue))
    assert session.closing == ends


def test_subscribers_of_a_revoked_channel_are_disconnected(ours):
    ours.users.set_user("app", ["on", ">a", "&*", "+@all"])
    ends = {
        "SUBSCRIBE a1": False,
        "SUBSCRIBE a1 b": True,
        "PSUBSCRIBE a*": False,
        "PSUBSCRIBE a1*": True,
        "PING": False,
    }
    sessions, other = {each: client(ours, "AUTH app a", each) for each in ends}, client(ours, "SUBSCRIBE b")
    ours.users.set_user("app", ["resetchannels", "&a*", "(+get)"])
    assert {each: session.closing for each, session in sessions.items()} == ends
    assert not other.closing


def test_one_bad_line_in_the_acl_file_changes_no_user(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user bare\n\nuser default on >a\n")
    node = Ours(f"dir={tmp_path}", "aclfile=users.acl")
    for line, text in (
        ("user", ":2 should"),
        ("users x", ":2 should"),
        ("user default", "user 'default'"),
        ("user x ?", ":2: "),
    ):
        file.write_text(f"user default on nopass\n{line}\n")
        with pytest.raises(RuleError, match=text):
            node.users.load()
        assert valid_passwords(node) == "a"


def test_a_generated_password_has_the_bits_that_were_asked_for():
    assert [len(new_password(bits)) for bits in (1, 4, 5, 9, 256)] == [1, 1, 2, 3, 64]


def test_users_come_from_the_configuration_or_the_acl_file_and_never_from_both(ours, tmp_path):
    def start(*settings):
        ours.users = Users(ours.engine, ours.pump, Config.load(tmp_path / "conf", settings), ours.users.log)

    (tmp_path / "conf").write_text("user default on >a\n")
    start()
    assert valid_passwords(ours) == "a"
    with pytest.raises(RuleError, match="keep them in one"):
        start(f"aclfile={tmp_path / 'conf'}")
    (tmp_path / "conf").write_text("")
    with pytest.raises(RuleError, match="does not exist"):
        start(f"aclfile={tmp_path / 'none'}")
