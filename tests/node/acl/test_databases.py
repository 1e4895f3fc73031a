"""ACL rules for databases: db=, alldbs and resetdbs. Valkey 9.1 is the oracle."""

from __future__ import annotations

import pytest

from node.commands import all_commands
from tests.node.acl.parts import OK, client, say
from tests.support.oracle import Ours, RedisServer
from tests.support.peers import needs
from tests.support.protocol import parse_reply

NOPERM = b"-NOPERM No permissions to access database\r\n"
EVERYTHING = "reset on nopass ~* &* +@all"
ROWS = [each for spec in all_commands() for each in spec.subcommands or (spec,)]
# Valkey 9.1.0 lets these through, although they use a database that the user lacks.
STRICTER = {
    "resetdbs": {"copy", "cluster|countkeysinslot", "cluster|getkeysinslot"},
    "db=0": {"cluster|flushslot"},
}
# Keyless commands that Valkey lacks. Those for administrators ignore the rules, like its SYNC and MONITOR.
OWN_WITHOUT_DATABASE = (
    "auditlog|",
    "namespace|",
    "backup|",
    "follow|",
    "hotkeys|",
    "cluster|",
    "grapevine",
    "client|",
    "json.debug|help",
    "memory|compression",
)
OWN_WITH_ALL_DATABASES = {"namespace|set", "namespace|del", "invalidate", "cluster|migration"}


@pytest.fixture(scope="module")
def valkey():
    with RedisServer(peer="valkey-9") as server:
        yield server


def words(line: str) -> list[bytes]:
    return line.encode().split()


def dry_run(spec) -> list[bytes]:
    named = words(spec.name.replace("|", " "))
    return [*words("ACL DRYRUN u"), *named, *[b"1"] * (abs(spec.arity) - len(named))]


@pytest.mark.oracle
@needs("valkey-9")
@pytest.mark.parametrize("rule", STRICTER)
def test_every_command_needs_the_same_databases_as_in_valkey(valkey, rule):
    ours, different = Ours(), set()
    with valkey.connect() as theirs:
        for server in (ours, theirs):
            assert server.call(*words(f"ACL SETUSER u {EVERYTHING} {rule}")) == OK
        for spec in ROWS:
            answer, expected = ours.call(*dry_run(spec)), theirs.call(*dry_run(spec))
            if not expected.startswith(b"-ERR Command"):
                if answer != expected:
                    assert expected == OK, spec.name
                    different.add(spec.name)
            elif spec.name in OWN_WITH_ALL_DATABASES:
                assert b"database" in answer, spec.name
            else:
                allowed = rule == "db=0" or spec.name.startswith(OWN_WITHOUT_DATABASE)
                assert (answer == OK) == allowed, spec.name
    assert different == STRICTER[rule]


@pytest.mark.oracle
@needs("valkey-9")
def test_rules_are_read_and_shown_as_in_valkey(valkey):
    ours = Ours()
    with valkey.connect() as theirs:
        for rules in (
            *("db=2,1,2", "db=1 db=2", "DB=03", "db=+1", "db=-0", "db=99999", "resetdbs", "resetdbs db=3"),
            *("db=1 alldbs", "db=1 reset", "(db=1) (resetdbs +get) (+set)", "db=", "db", "db=1,", "db=,1"),
            *("db=a", "db=*", "db=1.0", "db=-1", "db=2147483648", "db=" + "9" * 5000, "db=1 db=x"),
        ):
            replies = []
            for server in (ours, theirs):
                server.call(*words("ACL SETUSER u reset"))
                answer = server.call(*words(f"ACL SETUSER u {rules}"))
                listed = parse_reply(server.call(b"ACL", b"LIST"))[0][-1].replace(b" alldbs", b"")
                replies.append((answer, listed, server.call(*words("ACL GETUSER u"))))
            assert replies[0] == replies[1], rules[:40]


@pytest.mark.oracle
@needs("valkey-9")
def test_a_limited_client_gets_valkeys_replies_and_log(valkey):
    lines = (
        "ACL LOG RESET", f"ACL SETUSER u {EVERYTHING} db=1,2 (+get +select ~a* db=3)", "AUTH u x",
        "GET a", "PING", "PUBLISH c m", "SELECT 4", "SELECT 99", "SELECT x", "FLUSHALL", "SWAPDB 1 0",
        "MULTI", "SELECT 1", "SET a 1", "EXEC", "MULTI", "SELECT 0", "EXEC", "MULTI", "SELECT 99", "GET a",
        "DISCARD", "MOVE a 4", "COPY a b DB 4", "COPY a b DB 2", "SWAPDB 1 2", "MOVE b 2", "FLUSHDB",
        "SELECT 3", "GET a", "GET b", "SET a 1", "DBSIZE", "ACL DRYRUN u KEYS *", "SELECT 1",
        "MULTI", "GET a", "SELECT 3", "SET a 1", "DISCARD",
        "MULTI", "ACL SETUSER u db=2", "GET a", "EXEC", "GET a", "RESET", "GET a",
    )  # fmt: skip
    ours = Ours()
    with valkey.connect() as theirs:
        for line in lines:
            assert ours.call(*words(line)) == theirs.call(*words(line)), line
        logs = [parse_reply(server.call(*words("ACL LOG 100")))[0] for server in (ours, theirs)]
    assert [entry[:10] for entry in logs[0]] == [entry[:10] for entry in logs[1]]
    denied = sum(entry[1] for entry in logs[1] if entry[3] == b"database")
    assert b"acl_access_denied_db:%d\r\n" % denied in ours.call(b"INFO", b"stats")


@pytest.mark.parametrize(
    "line",
    [
        "SELECT 1|COPY a b REPLACE DB 0",
        "SELECT 1|COPY a b DB 1 DB 0",
        "COPY a b DB 1",
        "MOVE a 1",
        "SELECT 1|GET a|SET a 1|RESET|AUTH u x|GET a",  # the engine remembers an allowed command
    ],
)
def test_no_spelling_reaches_another_database(line):
    *before, last = line.split("|")
    session = client(Ours(), "SET a secret", f"ACL SETUSER u {EVERYTHING} db=1", "AUTH u x", *before)
    assert say(session, *words(last)) == NOPERM


def test_scripts_obey_the_rules():
    node = Ours()
    session = client(node, f"ACL SETUSER u {EVERYTHING} db=1,2", "AUTH u x", "SELECT 1")
    assert say(session, b"EVAL", b"redis.call('select', 2) return redis.call('set', 'a', 1)", b"0") == OK
    for call in (b"'select', 0", b"'copy', 'a', 'b', 'db', 0", b"'flushall'"):
        assert b"No permissions to access database" in say(session, b"EVAL", b"redis.call(%b)" % call, b"0")
        assert say(session, b"EVAL", b"return redis.acl_check_cmd(%b)" % call, b"0") == b"$-1\r\n"


def test_sort_reads_by_pattern_only_where_the_user_may_read_all_keys():
    rules = f"ACL SETUSER u {EVERYTHING} db=1 (+sort ~list db=0)"
    session = client(Ours(), "RPUSH list 1", "SET secret1 x", rules, "AUTH u x")
    assert b"insufficient ACL permissions" in say(session, *words("SORT list GET secret*"))


def test_the_rules_survive_the_acl_file(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user a on nopass alldbs +@all (~* resetdbs +get)\nuser b on nopass db=2,1 +@all\n")
    node = Ours(f"aclfile={file}")
    assert node.call(b"ACL", b"SAVE") == OK
    assert Ours(f"aclfile={file}").value(b"ACL", b"LIST")[:2] == [
        b"user a on nopass sanitize-payload resetchannels +@all (~* resetchannels resetdbs -@all +get)",
        b"user b on nopass sanitize-payload resetchannels db=1,2 +@all",
    ]
