"""How `apply` compares a member's parameters and users with its file."""

import pytest

from client.errors import Failed
from deploy.apply.earlier_users import keep_earlier_users, read_earlier_users
from deploy.apply.parameter_drift import parameter_changes, start_lines
from deploy.apply.state import file_differences
from deploy.apply.steps import describe
from deploy.apply.user_drift import OLD_PASSWORD_MARK, FileUsers, user_changes
from deploy.machines.directory import EARLIER_USERS_FILE
from deploy.operations.rolling import describe_changes
from node.acl.rules import password_digest
from node.config.config import Config

SHOP = "user shop on >first ~* +@all"


def changes(before, after, *, restarts=False):
    present, wanted = (Config.load(None, lines=each) for each in (before, after))
    return list(parameter_changes(present.shown(), wanted, restarts=restarts))


@pytest.mark.parametrize(
    ("line", "restarts"),
    [
        ("maxmemory 100", False),
        ("zone a", False),
        ("requirepass x", False),
        ("join 10.0.0.1:7000", False),
        (SHOP, False),
        ("tcp-backlog 600", True),
        ("masterauth x", True),
        ("tls-port 7001", True),
        ("rename-commands keys x", True),
    ],
)
def test_only_what_no_reload_changes_needs_a_restart(line, restarts):
    assert bool(start_lines(f"{line}\n".encode())) == restarts


def test_without_the_command_config_every_line_needs_a_restart():
    text = b'maxmemory 100\nrename-command CONFIG ""\n'
    assert start_lines(text) == text


def test_a_change_names_both_values_but_no_secret():
    found = changes(["requirepass old", "timeout 5"], ["requirepass new", "tcp-backlog 600"], restarts=True)
    assert describe(found) == "requirepass; tcp-backlog '511' -> '600'; timeout '5' -> '0'"


def test_the_new_name_of_a_command_is_a_secret():
    before, after = "rename-commands flushall first", "rename-commands flushall second"
    values = (Config.load(None, lines=[each]).shown() for each in (before, after))
    files = (f'[parameters]\nrename-commands = "{each}"'.encode() for each in ("keys first", "keys second"))

    assert describe(changes([before], [after], restarts=True)) == "rename-commands"
    assert describe_changes(*values) == "; rename-commands changed"
    assert file_differences(*files) == ["rename-commands differs"]


@pytest.mark.parametrize(
    ("before", "after", "needs_room"),
    [
        ("maxmemory 0", "maxmemory 5mb", True),
        ("maxmemory 9mb", "maxmemory 5mb", True),
        ("maxmemory 5mb", "maxmemory 9mb", False),
        ("maxmemory 5mb", "maxmemory 0", False),
        ("", "min-replicas-to-write 2", True),
        ("min-replicas-to-write 2", "", False),
    ],
)
def test_a_tighter_value_needs_room(before, after, needs_room):
    assert [each.needs_room for each in changes([before], [after])] == [needs_room]


@pytest.mark.parametrize(
    ("name", "strict", "lenient"),
    [
        ("maxmemory", "5mb", "0"),
        ("min-replicas-to-write", "2", "0"),
        ("min-replicas-max-lag", "1", "10"),
        ("min-replicas-max-lag", "10", "0"),
        ("write-durability", "quorum", "async"),
        ("stop-writes-on-bgsave-error", "yes", "no"),
    ],
)
def test_what_may_end_a_refusal_of_writes_relieves(name, strict, lenient):
    lines = [f"{name} {strict}"], [f"{name} {lenient}"]
    assert [each.relieves for each in (*changes(*lines), *changes(*lines[::-1]))] == [True, False]


def compared(present, earlier, wanted):
    present, earlier, wanted = (
        FileUsers.parse(["requirepass a", *each]) for each in (present, earlier, wanted)
    )
    return list(user_changes([present.by_name], wanted, [earlier]))


@pytest.mark.parametrize(
    ("present", "earlier", "wanted", "expected"),
    [
        ([SHOP], [SHOP], [SHOP], []),
        ([SHOP], [], [], []),
        (["user default on >a ~a* +get"], [], [], []),
        ([SHOP], [SHOP], [], [("shop", "is deleted", False)]),
        ([SHOP.replace("first", "second")], [SHOP], [], [("shop", "is deleted", True)]),
        ([SHOP], [SHOP], [f"{SHOP} >second"], [("shop", "gets 1 password", False)]),
        ([], [], ["requirepass b"], [("default", "gets 1 password and loses 1 password", False)]),
        (["requirepass b"], [], [], [("default", "gets 1 password and loses 1 password", True)]),
        (["user default on >a >leaked ~* &* +@all"], [], [], [("default", "loses 1 password", True)]),
    ],
)
def test_an_edit_differs_from_an_override(present, earlier, wanted, expected):
    assert [
        (each.name, each.text, each.is_override) for each in compared(present, earlier, wanted)
    ] == expected


def test_a_user_that_a_command_has_deleted_does_not_come_back_unasked():
    (change,) = compared([], [SHOP], [SHOP])
    assert (change.is_override, password_digest(b"first") in f"{change.text}{change!r}") == (True, False)


def test_a_rotation_leaves_the_rules_of_default_alone():
    old, new = password_digest(b"a"), password_digest(b"b")
    (change,) = compared(["user default on >a ~a* +get"], [], ["requirepass b", f"{OLD_PASSWORD_MARK}{old}"])
    assert change.command == ("SETUSER", "default", "resetpass", *sorted([f"#{old}", f"#{new}"]))


def test_the_directory_keeps_earlier_users_without_their_passwords(tmp_path):
    lines = [["requirepass first"], [f"{SHOP} (~a* +get)", "user default on nopass ~b* +get"]]
    files = list(map(FileUsers.parse, lines))
    keep_earlier_users(tmp_path, files)
    assert read_earlier_users(tmp_path) == files
    assert "first" not in (tmp_path / EARLIER_USERS_FILE).read_text()

    keep_earlier_users(tmp_path, [])
    assert (read_earlier_users(tmp_path), list(tmp_path.iterdir())) == ([], [])


@pytest.mark.parametrize(
    ("text", "reason"), [("{", "damaged"), ("[]", "damaged"), ('{"format": 2}', "newer")]
)
def test_earlier_users_that_cannot_be_read(tmp_path, text, reason):
    (tmp_path / EARLIER_USERS_FILE).write_text(text)
    with pytest.raises(Failed, match=reason):
        read_earlier_users(tmp_path)
