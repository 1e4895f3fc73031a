"""A password that was set stays, and one that was revoked stays revoked."""

from __future__ import annotations

import pytest

from gossip.register import ChangeRefused
from node.acl import user_lists
from node.acl.rules import password_digest
from node.config.config import Config
from tests.node.acl.parts import NOAUTH, OK, Member, say, valid_passwords
from tests.support.oracle import Ours


def started(monkeypatch, file, *settings):
    """A node that has read this configuration file, and whose session has logged in."""
    load = Config.load
    with monkeypatch.context() as patch:
        patch.setattr(Config, "load", lambda _file, settings: load(file, settings))
        node = Ours(*settings)
    node.session.authenticated = True
    return node


@pytest.mark.parametrize(
    "users", [None, "", "user default on >a ~* &* +@all", "user default on nopass +@all"]
)
@pytest.mark.parametrize("change", ["ACL SETUSER default >b <a", "CONFIG SET requirepass b"])
def test_a_saved_rotation_survives_a_load_and_a_restart(monkeypatch, tmp_path, users, change):
    file, acl = tmp_path / "node.conf", tmp_path / "users.acl"
    acl.write_text(f"{users}\n")
    file.write_text("requirepass a\n" + ("" if users is None else f"aclfile {acl}\n"))
    node = started(monkeypatch, file)
    if users is not None:
        assert node.call(b"ACL", b"LOAD") == OK
    assert valid_passwords(node) == "a"
    assert node.call(*change.encode().split()) == OK
    saves = "ACL SAVE" if users is not None and change.startswith("ACL") else "CONFIG REWRITE"
    assert node.call(*saves.encode().split()) == OK
    if users is not None:
        assert node.call(b"ACL", b"LOAD") == OK
    assert valid_passwords(node) == valid_passwords(started(monkeypatch, file)) == "b"


def test_an_edit_of_requirepass_counts_after_a_rewrite(monkeypatch, tmp_path):
    file = tmp_path / "node.conf"
    file.write_text("requirepass a\n")
    node = started(monkeypatch, file)
    assert node.call(b"ACL", b"SETUSER", b"app") == node.call(b"CONFIG", b"REWRITE") == OK
    file.write_text(file.read_text().replace("requirepass a", "requirepass b"))
    assert valid_passwords(started(monkeypatch, file)) == "b"


@pytest.mark.parametrize("in_aclfile", [False, True])
def test_requirepass_fills_a_line_without_passwords_unless_they_were_removed(
    monkeypatch, tmp_path, in_aclfile
):
    file, acl, line = tmp_path / "node.conf", tmp_path / "users.acl", "user default on ~* +@all -flushall\n"
    acl.write_text(line)
    file.write_text("requirepass a\n" + (f"aclfile {acl}\n" if in_aclfile else line))
    node = started(monkeypatch, file)
    if in_aclfile:
        assert node.call(b"ACL", b"LOAD") == OK
    assert valid_passwords(node) == "a"
    assert node.call(b"ACL", b"SETUSER", b"default", b"<a") == OK
    assert node.call(*([b"ACL", b"SAVE"] if in_aclfile else [b"CONFIG", b"REWRITE"])) == OK
    assert valid_passwords(started(monkeypatch, file)) == ""


def test_a_password_that_was_set_and_removed_while_running_stays_removed(monkeypatch, tmp_path):
    file = tmp_path / "node.conf"
    file.touch()
    node = started(monkeypatch, file)
    for command in (b"CONFIG SET requirepass a", b"ACL SETUSER default <a", b"CONFIG REWRITE"):
        assert node.call(*command.split()) == OK
    assert valid_passwords(started(monkeypatch, file)) == ""


@pytest.mark.parametrize(
    ("change", "typed", "valid"),
    [
        ("PING", "c", "c"),
        ("ACL SETUSER default -flushall", "c", "c"),
        ("PING", "", "a"),
        ("ACL SETUSER default >b <a", "a", "b"),
        ("CONFIG SET requirepass b", "a", "b"),
    ],
)
def test_a_password_on_the_command_line_yields_only_to_a_saved_rotation(
    monkeypatch, tmp_path, change, typed, valid
):
    file = tmp_path / "node.conf"
    file.touch()
    node = started(monkeypatch, file, "requirepass=a")
    assert not node.call(*change.encode().split()).startswith(b"-")
    assert node.call(b"CONFIG", b"REWRITE") == OK
    for _ in range(2):
        node = started(monkeypatch, file, *([f"requirepass={typed}"] if typed else []))
        assert valid_passwords(node) == valid
        assert node.call(b"ACL", b"SETUSER", b"app") == node.call(b"CONFIG", b"REWRITE") == OK


def test_a_file_without_the_default_user_does_not_open_it(tmp_path):
    (tmp_path / "users.acl").touch()
    node = Ours(f"aclfile={tmp_path / 'users.acl'}")
    assert node.call(b"ACL", b"SETUSER", b"default", b">a") == node.call(b"ACL", b"LOAD") == OK
    assert say(node.connect(), b"PING") == NOAUTH


def test_a_refused_config_set_changes_no_password():
    node = Ours()
    node.users.set_user("default", [">a", ">b"])

    def refuse(_value):
        raise ValueError("no")

    node.config.on_change("timeout", refuse, now=False)
    assert node.call(b"CONFIG", b"SET", b"requirepass", b"c", b"timeout", b"1").startswith(b"-ERR")
    assert valid_passwords(node) == "ab"


async def test_acl_load_leaves_what_the_cluster_has_decided(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user leaver on >a\nuser local on >a\n")
    member = Member(f"aclfile={file}", "masterauth=b")
    await member.users.set_user("default", [">b"])
    await member.users.set_user("app", ["on", ">c"])
    assert await member.users.delete(["leaver"]) == 1
    file.write_text("user leaver on >a\nuser local on >b\nuser default on nopass\n")
    member.node.users.load()
    valid = [valid_passwords(member.node, name) for name in ("default", "app", "leaver", "local")]
    assert valid == ["b", "c", "", "b"]


async def test_a_deletion_does_not_depend_on_what_this_member_knows():
    member = Member()
    member.decide(fresh="on >a")  # decided, and not applied here yet
    assert await member.users.delete(["fresh", "elsewhere", "no name"]) == 1
    assert member.topology.users == {"fresh": "", "elsewhere": ""}


async def test_a_wrong_rule_takes_no_register():
    member = Member()
    member.propose = None
    with pytest.raises(ChangeRefused, match="Unknown command"):
        await member.users.set_user("app", ["+nothing"])


async def test_names_that_come_and_go_take_a_bounded_room(monkeypatch):
    for name, value in (("OWN_REGISTERS_MAX", 3), ("LIST_COUNT", 2), ("DELETED_MAX", 2)):
        monkeypatch.setattr(user_lists, name, value)
    member, away = Member("masterauth=c"), Member()
    for number in range(40):
        await member.users.set_user(f"u{number}", ["on", ">a", "(~x;=% +get)"])
        if number == 5:
            away.decide(**member.topology.users)
            away.users.apply_register()
        if number % 10:
            assert await member.users.delete([f"u{number}"]) == 1
    await member.users.set_user("u30", ["<a", ">b"])
    await member.users.set_user("default", [">c"])
    registers = member.topology.users
    assert sorted(registers) == [" 0", " 1", "default", "u0", "u1", "u2"]
    assert len(user_lists.all_users(registers)) <= 4 + 3 + 2 * 2
    assert password_digest(b"c") in registers["default"]
    away.decide(**registers)
    away.users.apply_register()
    assert away.node.users.lines() == member.node.users.lines()
    assert sorted(away.node.users.accounts) == ["default", "u0", "u10", "u20", "u30"]
    assert valid_passwords(away.node, "u30") == "b"


def test_a_rewritten_requirepass_reaches_the_aclfile_behind_a_link(tmp_path):
    file, link, acl = tmp_path / "node.conf", tmp_path / "link", tmp_path / "users.acl"
    file.write_text(f"aclfile {link}\n")
    acl.write_text("user default on >a ~* &* +@all\n")
    link.symlink_to(acl)
    config = Ours(file=file).config
    config.set_many([("requirepass", "b")])
    config.rewrite()
    assert valid_passwords(Ours(f"aclfile={acl}")) == "b"
