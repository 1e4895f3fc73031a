"""No load, rewrite, restart or special login admits somebody whom the owner has not admitted."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from client.login import MEMBER_USER
from node.acl.users import Users
from node.config.config import Config, ConfigError
from tests.node.acl.parts import NOAUTH, OK, WRONG, client, say, valid_passwords
from tests.support.oracle import Ours

OWN = ("cluster-enabled=yes", f"masteruser={MEMBER_USER}", "masterauth=a")
ALL = "~* &* +@all"


@pytest.fixture
def write(tmp_path):
    def write(name, *lines):
        (tmp_path / name).write_text("".join(f"{line}\n" for line in lines))
        return tmp_path / name

    return write


def run(node, *lines):
    node.session.authenticated = True
    for line in lines:
        assert not node.call(*line.encode().split()).startswith(b"-"), line


def test_a_certificate_logs_in_only_an_enabled_user(ours):
    run(ours, "ACL SETUSER app on +ping", "ACL SETUSER retired off +@all", "ACL SETUSER default >a")
    session, ours.users.on_certified = ours.connect(), Mock()
    assert [ours.users.certify(session, name) for name in ("retired", "unknown")] == [False, False]
    assert say(session, b"PING") == NOAUTH

    assert ours.users.certify(session, "app")
    assert [say(session, b"PING"), say(session, b"DBSIZE")[:7]] == [b"+PONG\r\n", b"-NOPERM"]
    ours.users.on_certified.assert_called_once_with(session)


def test_a_proxy_hears_of_each_login_and_each_change(ours):
    """Otherwise a client would keep the node connections of its former user."""
    ours.users.on_login, watcher = Mock(), Mock()
    ours.users.watchers.append(watcher)
    for line in ("ACL SETUSER app on >a", "ACL DELUSER app", "ACL SETUSER app on >a"):
        watcher.reset_mock()
        run(ours, line)
        assert watcher.called, line

    session = ours.connect()
    assert [say(session, b"AUTH", b"app", each) for each in (b"b", b"a")] == [WRONG, OK]
    ours.users.on_login.assert_called_once_with(session, b"app", b"a")


def test_only_a_login_with_a_password_proves_something():
    node = Ours("masterauth=c", "user=app on >a")
    names = ("", "default", "app", "unknown")
    assert list(filter(node.users.has_password, names)) == ["app"]
    node.users.set_unconfirmed(True)
    assert list(filter(node.users.has_password, names)) == ["", "default", "app"]


@pytest.mark.parametrize(
    ("settings", "has_logins"),
    [((), False), (OWN, False), (["requirepass=a"], True), (["user=app on"], True)],
)
def test_a_password_or_a_user_of_clients_counts_as_a_login(settings, has_logins):
    assert Ours(*settings).users.has_logins() == has_logins


def test_denied_commands_are_those_that_no_selector_allows(ours):
    run(ours, "ACL SETUSER app %R~* +get +set +flushdb (~a +del)")
    denied = ours.users.denied_commands(ours.users.engine_user("app"))
    assert {"get", "set", "flushdb", "del", "ping", "memcached"}.intersection(denied) == {"set", "ping"}
    assert ours.users.denied_commands(ours.engine.default_user) == []


def test_a_job_that_outlives_its_user_may_do_nothing(ours):
    run(ours, f"ACL SETUSER app on >a {ALL}")
    job = ours.connect()  # no pump has it, so it is not closed
    assert say(job, b"AUTH", b"app", b"a") == OK
    run(ours, "ACL DELUSER app")
    assert say(job, b"GET", b"k").startswith(b"-NOPERM")


def test_rules_for_databases_cover_all_that_a_router_may_offer():
    node = Ours("cluster-enabled=yes", f"user=app on >a {ALL} db=0")
    assert say(client(node, "AUTH app a"), b"GET", b"{db900}:k").startswith(b"-NOPERM")


# --- the members' user ------------------------------------------------------------------------------------


def test_the_password_of_another_masteruser_opens_no_members_user():
    assert valid_passwords(Ours("cluster-enabled=yes", "masteruser=mine", "masterauth=a"), MEMBER_USER) == ""


def test_a_load_brings_back_no_password_of_the_members_that_the_cluster_has_revoked(write):
    node = Ours(*OWN, f"aclfile={write('acl')}")
    node.users.decided = frozenset({MEMBER_USER})
    node.users.set_user(MEMBER_USER, ["<a", ">b"])
    node.users.load()
    assert valid_passwords(node, MEMBER_USER) == "b"


def test_a_load_removes_a_members_user_that_only_the_file_had(write):
    node = Ours(f"aclfile={write('acl', f'user {MEMBER_USER} on >a')}")
    write("acl")
    run(node, "ACL LOAD")
    assert valid_passwords(node, MEMBER_USER) == ""


def test_the_owners_line_restricts_the_members_user_also_after_a_rewrite(write):
    file = write("conf", f"user {MEMBER_USER} on +ping")
    run(Ours(*OWN, file=file), "ACL SETUSER app", "CONFIG REWRITE")
    node = Ours(*OWN, file=file)
    assert [node.users.member_may_run((name,)) for name in ("ping", "select")] == [True, False]


# --- files ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("before", "after", "valid"),
    [("off nopass", "", ""), ("on >a", "off >a", ""), ("on >a", "on >b", "b"), ("on >a", "on", ""),
     ("on >a", "on nopass", "abc")],
)  # fmt: skip
def test_a_load_opens_the_default_user_only_as_the_file_says(write, before, after, valid):
    node = Ours(f"aclfile={write('acl', f'user default {before}')}")
    write("acl", after and f"user default {after}")
    node.users.load()
    assert valid_passwords(node) == valid


def test_requirepass_yields_to_an_aclfile_and_opens_no_other_user(write):
    node = Ours("requirepass=a", f"aclfile={write('acl', 'user default on >b', 'user app on')}")
    assert [valid_passwords(node), valid_passwords(node, "app")] == ["b", ""]


def test_requirepass_yields_to_a_line_of_the_same_file(write):
    assert valid_passwords(Ours(file=write("conf", "requirepass a", "user default on >b"))) == "b"


def test_a_rewrite_does_not_undo_an_edit_of_the_aclfile(write):
    acl = write("acl", f"user default on >a {ALL}")
    file = write("conf", f"aclfile {acl}")
    node = Ours(file=file)
    for lines in ((), ("CONFIG SET requirepass b", "CONFIG REWRITE")):
        run(node, *lines)
        write("acl", f"user default on >c {ALL}")
        run(node, "CONFIG REWRITE")
        assert valid_passwords(Ours(file=file)) == "c"


def test_a_rewritten_requirepass_changes_only_the_line_of_default(write):
    file = write("conf", f"aclfile {write('acl', f'user default on >a {ALL}', 'user app on >c')}")
    run(Ours(file=file), "CONFIG SET requirepass b", "CONFIG REWRITE")
    node = Ours(file=file)
    assert [valid_passwords(node), valid_passwords(node, "app")] == ["b", "c"]


@pytest.mark.parametrize("change", ["ACL SETUSER other", "CONFIG SET requirepass c"])
def test_a_rewrite_does_not_outlast_a_revocation_in_an_included_file(write, change):
    file = write("conf", f"include {write('users', 'user app on >a')}")
    run(Ours(file=file), change, "CONFIG REWRITE")
    write("users", "user app on >b")
    assert valid_passwords(Ours(file=file), "app") == "b"


@pytest.mark.parametrize("change", ["ACL SETUSER default <a >b", "CONFIG SET requirepass b"])
def test_an_included_line_brings_no_revoked_password_back(write, change):
    file = write("conf", f"include {write('users', f'user default on >a {ALL}')}")
    for line in (change, "ACL SETUSER other"):
        run(Ours(file=file), line, "CONFIG REWRITE")
        assert valid_passwords(Ours(file=file)) == "b"


def test_a_rewrite_is_refused_while_a_deleted_user_would_return(write):
    node = Ours(file=write("conf", f"include {write('users', 'user app on >a', 'user other on')}"))
    run(node, "ACL DELUSER app")
    with pytest.raises(ConfigError, match="'app' would return"):
        node.config.rewrite()
    write("users", "user other on")
    node.config.rewrite()


@pytest.mark.parametrize(("name", "rule"), [("", "on"), ("app", "+select|0 nopass")])
def test_a_user_that_would_be_read_back_as_another_is_not_saved(write, name, rule):
    acl = write("acl")
    node = Ours(f"aclfile={acl}")
    node.users.set_user(name, [rule])
    assert node.call(b"ACL", b"SAVE").startswith(b"-ERR")
    assert acl.read_text() == ""


def test_nor_is_it_rewritten(write):
    node = Ours(file=write("conf"))
    node.users.set_user("app", ["+select|0 nopass"])
    with pytest.raises(ConfigError, match="cannot hold"):
        node.config.rewrite()


def test_a_saved_revocation_outlasts_the_first_requirepass(write):
    settings = "requirepass=a", f"aclfile={write('acl', 'user app on >c')}"
    node = Ours(*settings)
    node.config.set_many([("requirepass", "")])
    run(node, "ACL SETUSER default resetpass", "ACL SAVE")
    node = Ours(*settings)
    assert [valid_passwords(node), valid_passwords(node, "app")] == ["", "c"]


def test_requirepass_on_a_command_line_for_redis_yields_to_the_file(ours, write):
    config = Config.load(write("conf", "user default on >b"), ["requirepass=a"])
    config.like_redis = True
    ours.users = Users(ours.engine, ours.pump, config, ours.users.log)
    assert valid_passwords(ours) == "b"
