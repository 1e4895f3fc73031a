"""Each ACL rule grants and revokes exactly what it names, also after it was written out and read again."""

from __future__ import annotations

import pytest

from node.acl.rules import RuleError, password_digest
from tests.support.oracle import Ours

PROBES = {
    "get": "GET a", "set": "SET a v", "b": "GET b", "pub": "PUBLISH c m", "d": "PUBLISH d m",
    "db0": "SELECT 0", "db1": "SELECT 1", "id": "CLIENT ID", "kill": "CLIENT KILL ID 1", "echo": "ECHO hi",
}  # fmt: skip
KEYLESS = "db0 db1 id kill echo"
ALLOWED = {
    "": "",
    "+@all": KEYLESS,
    "ALLCOMMANDS allkeys allchannels": " ".join(PROBES),
    "~* &* +@all nocommands": "",
    "~* &* +@all reset": "",
    "~* &* +@all resetkeys resetchannels": KEYLESS,
    "~a &c +@all resetkeys resetchannels": KEYLESS,
    "+get +set ~a": "get set",
    "+get +set %R~a": "get",
    "+get +set %w~a": "set",
    "+get +set %R~a %W~a": "get set",
    "+publish &c": "pub",
    "~* +@READ": "get b",
    "~* +@string -@write": "get b",
    "~* +GET +set -get": "set",
    "~* +get +select|0 -@all": "",
    "+@all -client": "db0 db1 echo",
    "+@all -client +client|id": "db0 db1 id echo",
    "+client -client|kill": "id",
    "+client|kill -client": "",
    "+select|0 +echo|HI": "db0 echo",
    "+select|0 -select": "",
    "+get ~b (+set ~a)": "b set",
    "+get ~b (+set ~a) clearselectors": "b",
    "(+echo) (+get ~a ~b) +select": "echo get b db0 db1",
}


@pytest.fixture(scope="module")
def node():
    return Ours()


def described(node, rules):
    node.users.remove(["u"])
    node.users.set_user("u", rules.split(" "))
    return node.users.accounts["u"].describe()


@pytest.mark.parametrize("rules", ALLOWED)
def test_rules_allow_what_they_name_and_nothing_else(node, rules):
    for words in (rules, described(node, rules)):
        described(node, words)
        replies = {
            name: node.call(*f"ACL DRYRUN u {probe}".encode().split()) for name, probe in PROBES.items()
        }
        assert {name for name, reply in replies.items() if reply == b"+OK\r\n"} == set(ALLOWED[rules].split())


def test_a_bad_rule_is_refused_and_changes_nothing(node):
    before = described(node, "")
    for rules in (
        "nosuch", "+nosuch", "+@nosuch", "~* ~a", "&* &a", "%X~a", "~a\tb", "&a\0", "+select|", "-select|0",
        "+client|nosuch", "+client|kill|id", "#abc", "<unknown", "(+get", "x+get)", "(on)",
    ):  # fmt: skip
        with pytest.raises(RuleError):
            node.users.set_user("u", ["on", "+set", *rules.split(" ")])
        assert node.users.accounts["u"].describe() == before


def test_the_description_repeats_nothing_and_drops_what_was_overruled(node):
    assert described(node, "") == "off sanitize-payload resetchannels -@all"
    assert described(node, "ON >a >a skip-sanitize-payload &c &c +GET +client|id -get -client") == (
        f"on skip-sanitize-payload #{password_digest(b'a')} resetchannels &c -@all -get -client"
    )
    assert (
        described(node, "SANITIZE-PAYLOAD ~* &* +@all -get +get") == "off sanitize-payload ~* &* +@all +get"
    )
    assert not node.users.engine_user("u").limited
    assert node.users.accounts["default"].describe() == "on nopass sanitize-payload ~* &* +@all"


def test_an_empty_word_in_a_selector_is_a_syntax_error():
    with pytest.raises(RuleError, match="Syntax error"):
        Ours().users.set_user("app", ['(+get "")'])


def test_very_many_passwords_keep_their_order():
    """A search of all earlier ones for each would take minutes."""
    passwords = [str(number) for number in range(100_000)]
    users = Ours().users
    users.set_user("u", [f">{each}" for each in (*passwords, "0")])
    assert list(users.accounts["u"].passwords) == [password_digest(each.encode()) for each in passwords]
