"""Who comes in, what a change of users does to those who are there, and where users are kept."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.acl.users import Users
from node.config.config import Config, StartError
from node.engine.memory.glob import matches
from node.engine.requests.acl import Selector, User
from tests.node.acl.parts import NOAUTH, OK, WRONG, say
from tests.support.oracle import Ours
from tests.support.protocol import parse_reply

COMMANDS = Ours().engine.registry


def test_a_password_is_wanted_from_those_who_come_after_it() -> None:
    ours = Ours()
    early = ours.connect()
    assert ours.call(b"CONFIG", b"SET", b"requirepass", b"secret") == OK
    assert say(early, b"GET", b"k") == b"$-1\r\n"
    late = ours.connect()
    assert say(late, b"GET", b"k") == NOAUTH
    assert say(late, b"NOSUCH").startswith(b"-ERR unknown command")
    assert say(late, b"HELLO", b"3").startswith(b"-NOAUTH HELLO must be called")
    assert say(late, b"AUTH", b"wrong") == WRONG
    assert say(late, b"AUTH", b"nobody", b"secret") == WRONG
    assert say(late, b"AUTH", b"default", b"secret") == OK
    assert say(late, b"GET", b"k") == b"$-1\r\n"
    assert say(late, b"RESET") == b"+RESET\r\n"
    assert say(late, b"GET", b"k") == NOAUTH
    assert say(late, b"HELLO", b"3", b"AUTH", b"default", b"secret")[:1] == b"%"
    assert ours.call(b"CONFIG", b"SET", b"requirepass", b"") == OK
    assert say(ours.connect(), b"GET", b"k") == b"$-1\r\n"


def test_several_passwords_are_right_until_one_is_taken_away() -> None:
    ours = Ours()
    assert ours.call(b"ACL", b"SETUSER", b"app", b"on", b">old", b"~*", b"+@all") == OK
    assert ours.call(b"ACL", b"SETUSER", b"app", b">new") == OK
    for password in (b"old", b"new"):
        assert say(ours.connect(), b"AUTH", b"app", password) == OK
    assert ours.call(b"ACL", b"SETUSER", b"app", b"<old") == OK
    assert say(ours.connect(), b"AUTH", b"app", b"old") == WRONG
    assert say(ours.connect(), b"AUTH", b"app", b"new") == OK


def test_new_rules_hold_for_connections_that_are_there() -> None:
    ours = Ours()
    ours.call(b"ACL", b"SETUSER", b"app", b"on", b"nopass", b"~*", b"+@all", b"&*")
    client = ours.connect()
    assert say(client, b"AUTH", b"app", b"x") == OK
    assert [say(client, b"MULTI"), say(client, b"SET", b"k", b"1")] == [OK, b"+QUEUED\r\n"]
    ours.call(b"ACL", b"SETUSER", b"app", b"-set")
    assert b"-NOPERM ACLs rules changed between" in say(client, b"EXEC")
    assert (
        say(client, b"SET", b"k", b"1") == b"-NOPERM User app has no permissions to run the 'set' command\r\n"
    )
    assert say(client, b"EVAL", b"return redis.call('set', KEYS[1], 1)", b"1", b"k").startswith(
        b"-ERR ACL failure in script: User app has no permissions to run the 'set' command"
    )
    assert ours.call(b"EXISTS", b"k") == b":0\r\n"


def test_refusals_are_logged_once_for_each_kind() -> None:
    ours = Ours()
    ours.call(b"ACL", b"SETUSER", b"app", b"on", b">p", b"~a*", b"+get")
    client = ours.connect()
    say(client, b"AUTH", b"app", b"wrong")
    say(client, b"AUTH", b"app", b"p")
    for _ in range(3):
        say(client, b"GET", b"b")
    say(client, b"SET", b"a", b"1")
    entries = ours.value(b"ACL", b"LOG")
    reported = [dict(zip(entry[::2], entry[1::2], strict=True)) for entry in entries]
    assert [(each[b"reason"], each[b"object"], each[b"count"]) for each in reported] == [
        (b"command", b"set", 1),
        (b"key", b"b", 3),
        (b"auth", b"AUTH", 1),
    ]
    assert {each[b"username"] for each in reported} == {b"app"}
    ours.call(b"CONFIG", b"SET", b"acllog-max-len", b"1")
    assert len(ours.value(b"ACL", b"LOG")) == 1
    assert ours.call(b"ACL", b"LOG", b"RESET") == OK
    assert ours.value(b"ACL", b"LOG") == []


def test_users_are_kept_in_their_file(tmp_path: Path) -> None:
    file = tmp_path / "users.acl"
    with pytest.raises(StartError, match="does not exist"):
        Ours(f"aclfile={file}")
    file.touch()
    ours = Ours(f"aclfile={file}")
    ours.call(
        b"ACL", b"SETUSER", b"app", b"on", b">p", b"~a*", b"%R~b*", b"&c", b"+@read", b"-get", b"(~x +set)"
    )
    before = ours.value(b"ACL", b"LIST")
    assert ours.call(b"ACL", b"SAVE") == OK
    assert Ours(f"aclfile={file}").value(b"ACL", b"LIST") == before
    file.write_text(file.read_text() + "user app on\nuser other +nosuch\nnonsense\n")
    answer = ours.call(b"ACL", b"LOAD")
    assert b"Duplicate user 'app' found on line 3" in answer
    assert b"users.acl:4: " in answer
    assert b"users.acl:5 should start with user keyword" in answer
    assert ours.value(b"ACL", b"LIST") == before
    with pytest.raises(StartError, match="Unknown command or category name"):
        Ours(f"aclfile={file}")


def test_channels_after_a_reset_are_those_of_new_users() -> None:
    ours = Ours("acl-pubsub-default=allchannels")
    reported = []
    for default in (b"allchannels", b"resetchannels", b"allchannels"):
        ours.call(b"CONFIG", b"SET", b"acl-pubsub-default", default)
        assert ours.call(b"ACL", b"SETUSER", b"app", b"reset", b"(+get)") == OK
        (line,) = [each for each in ours.value(b"ACL", b"LIST") if each.startswith(b"user app ")]
        reported.append((line.count(b"&*"), line.count(b"resetchannels")))
    assert reported == [(2, 0), (0, 2), (2, 0)]


def test_the_file_lies_in_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    inside, beside = tmp_path / "data", tmp_path / "elsewhere"
    for place, name in ((inside, "one"), (beside, "two")):
        place.mkdir()
        (place / "users.acl").write_text(f"user {name} on nopass\n")
    monkeypatch.chdir(beside)
    ours = Ours(f"dir={inside}", "aclfile=users.acl")
    assert ours.value(b"ACL", b"USERS") == [b"default", b"one"]
    (inside / "users.acl").unlink()
    assert ours.call(b"ACL", b"LOAD") == OK
    assert ours.value(b"ACL", b"USERS") == [b"default", b"two"]
    (beside / "users.acl").unlink()
    assert ours.call(b"ACL", b"SAVE") == OK
    assert (inside / "users.acl").read_text().count("user two ") == 1


def test_config_rewrite_keeps_users(tmp_path: Path) -> None:
    file = tmp_path / "redis.conf"
    file.write_text("user app on >old ~* +@all\nmaxclients 100\n")
    config = Config.load(file)
    assert config.user_lines == ["app on >old ~* +@all"]
    config.keep_users(["app on #123 ~* +get", "default on nopass"])
    config.rewrite()
    assert [line for line in file.read_text().splitlines() if line.startswith("user ")] == [
        "user app on #123 ~* +get",
        "user default on nopass",
    ]
    assert Config.load(file).user_lines == ["app on #123 ~* +get", "default on nopass"]


def test_a_member_that_was_removed_is_nobody() -> None:
    ours = Ours()
    ours.call(b"ACL", b"SETUSER", b"app", b"on", b"nopass", b"+@all", b"~*")
    client = ours.connect()
    say(client, b"AUTH", b"app", b"")
    assert say(client, b"ACL", b"DELUSER", b"app", b"nosuch") == b":1\r\n"
    assert parse_reply(ours.call(b"ACL", b"USERS"))[0] == [b"default"]
    assert ours.call(b"ACL", b"DELUSER", b"default").startswith(b"-ERR The 'default' user cannot be removed")


PATTERNS = ("a*", "ab", "*", "b?", "a*b", "[ab]", "ab*", "\\a*", "")


@given(
    patterns=st.lists(st.tuples(st.sampled_from(PATTERNS), st.integers(1, 3)), min_size=1, max_size=4),
    asked=st.lists(
        st.tuples(
            st.sampled_from((b"get", b"set", b"exists", b"ping")),
            st.sampled_from((b"a", b"b", b"ab", b"ba", b"abb", b"")),
        ),
        min_size=1,
        max_size=12,
    ),
)
@settings(max_examples=300)
def test_keys_are_allowed_by_patterns_however_often_one_asks(
    patterns: list[tuple[str, int]], asked: list[tuple[bytes, bytes]]
) -> None:
    """What a user ran before is looked at more quickly the next time, with the same verdict."""
    user = User(b"u", [Selector(keys=[(glob.encode(), access) for glob, access in patterns])])
    needs = {b"get": 1, b"set": 2, b"exists": 0}
    for name, key in asked:
        words = [name, key, b"value"][: {b"set": 3, b"ping": 1}.get(name, 2)]
        allowed = name == b"ping" or any(
            access & needs[name] == needs[name] and matches(glob.encode(), key) for glob, access in patterns
        )
        assert (user.check(COMMANDS.get(name.decode()), words)[0] == 0) == allowed


def test_a_password_of_migrate_is_no_key() -> None:
    ours = Ours()
    ours.call(b"ACL", b"SETUSER", b"app", b"on", b"+migrate", b"~mine")
    words = [b"MIGRATE", b"host", b"1", b"", b"0", b"5000", b"AUTH2", b"keys", b"KEYS", b"KEYS", b"mine"]
    assert ours.call(b"ACL", b"DRYRUN", b"app", *words) == OK
    assert b"'other'" in ours.call(b"ACL", b"DRYRUN", b"app", *words[:-1], b"other")


def test_an_aclfile_may_have_comments(tmp_path: Path) -> None:
    (tmp_path / "users.acl").write_text("# the shop\n  #user off\nuser shop on >secret ~shop:* +@all\n")
    ours = Ours()
    config = Config.load(None, [f"aclfile={tmp_path / 'users.acl'}"])
    assert set(Users(ours.engine, ours.pump, config, ours.users.log).accounts) == {"default", "shop"}


def test_a_refused_config_set_keeps_the_log() -> None:
    ours = Ours()
    assert say(ours.connect(), b"AUTH", b"nobody", b"x") == WRONG
    ours.users.decided = frozenset({"default"})
    refused = ours.call(b"CONFIG", b"SET", b"acllog-max-len", b"0", b"requirepass", b"x")
    assert b"the cluster has set" in refused
    assert len(ours.value(b"ACL", b"LOG")) == 1
