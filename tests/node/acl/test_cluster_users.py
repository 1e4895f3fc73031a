"""Users that the cluster decides: what is refused, and when a member trusts what it knows."""

from __future__ import annotations

import pytest
import trio

from gossip.register import ChangeRefused
from node.acl.cluster_users import CATCH_UP_S, CONFIRM_S
from node.acl.recent_changes import KEPT_S
from node.acl.rules import Account, RuleError, joined_selectors
from tests.node.acl.parts import Member, client, valid_passwords


async def test_a_change_builds_on_what_the_cluster_decided_and_holds_at_once():
    member = Member()
    member.node.users.set_user("app", ["on", ">a"])
    await member.users.set_user("app", [">b"])
    assert valid_passwords(member.node, "app") == "ab"
    member.decide(app="on +newer-command >b >c")
    await member.users.set_user("app", ["<b"])
    assert (valid_passwords(member.node, "app"), member.node.users.decided) == ("c", {"app"})
    assert await member.users.delete(["app", "app", "none"]) == 1
    assert list(member.node.users.accounts) == ["default"]


async def test_a_change_that_another_node_has_made_is_answered_once_as_its_own(autojump_clock):
    member = Member()
    for rules in (["on", ">a", ">b"], ["<a"], ["(~extra", "+get)"]):
        other = Member()
        other.decide(**member.topology.users)
        await other.users.set_user("app", rules)
        member.decide(**other.topology.users)
        member.users.apply_register()

        await member.users.set_user("app", rules)
        assert member.topology.users == other.topology.users
    with pytest.raises(ChangeRefused, match="password"):
        await member.users.set_user("app", ["<a"])

    for wait_s, counts in ((0, [1, 0]), (KEPT_S, [0, 0])):
        await member.users.set_user("app", ["on"])
        member.decide(app="")
        member.users.apply_register()
        await trio.sleep(wait_s)
        assert [await member.users.delete(["app"]) for _ in counts] == counts


@pytest.mark.parametrize(("name", "rule"), [("shop", "~shop\u00a0allkeys"), ("shop\u00a0on", "on")])
async def test_a_user_with_a_no_break_space_can_be_stored_and_revoked(name, rule):
    member = Member()
    await member.users.set_user(name, [rule])
    assert "~*" not in member.node.users.accounts[name].describe()

    await member.users.set_user(name, ["off"])
    assert await member.users.delete([name]) == 1


async def test_changes_that_would_break_the_cluster_are_refused():
    member = Member()
    for change, arguments, text in (
        (member.users.set_user, ("a b", []), "spaces"),
        (member.users.set_user, ("a" * 101, []), "at most"),
        (member.users.set_user, ("app", ["?"]), "Syntax"),
        (member.users.set_user, ("default", [">a"]), "masterauth"),
        (member.users.delete, (["default"],), "cannot be removed"),
    ):
        with pytest.raises(ChangeRefused, match=text):
            await change(*arguments)
    assert member.topology.users == {}
    for name in ("default", "a" * 100):
        await member.users.set_user(name, ["-keys"])
    await Member("masterauth=a").users.set_user("default", [">a"])


@pytest.mark.parametrize(
    ("view", "at_once", "after_exchange"),
    [
        ({"members": "a"}, True, True),
        ({"voters": "ab", "seeds": ["b"]}, True, True),
        ({"members": "a", "seeds": ["b"]}, False, True),
        ({"voters": "abc"}, False, True),
        ({"voters": "b"}, False, True),
        ({"searches": True}, False, False),
        ({"searches": True, "ranges": [(0, 0, "s")]}, True, True),
    ],
)
async def test_nopass_counts_only_when_no_decision_can_have_been_missed(
    autojump_clock, view, at_once, after_exchange
):
    member = Member("masterauth=b", **view)
    await member.users.wait_confirmed()
    assert (trio.current_time(), valid_passwords(member.node)) == (
        (0, "abc") if at_once else (CONFIRM_S, "b")
    )
    member.on_exchange()
    assert valid_passwords(member.node) == ("abc" if after_exchange else "b")


@pytest.mark.parametrize(
    ("voters", "after_s", "cluster_id", "ends"),
    [("a", CATCH_UP_S, "one", False), ("a", 1, "one", True), ("a", 60, "two", True), ("b", 60, "one", True)],
)
async def test_a_password_that_a_member_learns_late_ends_connections_without_one(
    autojump_clock, voters, after_s, cluster_id, ends
):
    member = Member(voters=voters)
    member.users.apply_register()
    session = client(member.node, "PING")
    await trio.sleep(after_s)
    member.cluster_id = cluster_id
    member.decide(default="on >a +@all")
    member.on_exchange()
    assert session.closing == ends


async def test_a_member_asks_living_members_until_one_answers_and_then_follows(nursery, autojump_clock):
    member = Member(voters="abc", c={"status": "dead"})
    nursery.start_soon(member.users.run)
    await trio.sleep(5.1)
    member.on_exchange()
    session = client(member.node, "PING")
    member.decide(default="on >a +@all")
    await trio.sleep(5)
    assert [each.args for each in member.exchange_soon.call_args_list] == [("b",)] * 20
    assert (valid_passwords(member.node), session.closing) == ("a", False)


@pytest.mark.parametrize("rules", ["~a) ~%;b db=1 +@all -keys (~c +get)", "~a +ping (~* db=1 +@all)"])
async def test_the_permissions_of_a_user_with_a_database_limit_are_stored_as_one_word(rules):
    member, other = Member(members="a"), Member()
    await member.users.set_user("app", ["on", ">a", *rules.split()])
    other.decide(**member.topology.users)
    other.users.apply_register()
    expected = Account("app").changed(joined_selectors(["on", ">a", *rules.split()]), member.users.catalogue)
    assert other.node.users.accounts["app"].describe() == expected.describe()
    login, _, last = member.topology.users["app"].rpartition(" ")
    assert login == expected.login_rules
    with pytest.raises(RuleError, match="Syntax"):
        expected.changed([last], member.users.catalogue)


@pytest.mark.parametrize("databases", ["alldbs", "db=0"])
@pytest.mark.parametrize("selector", ['(+get "~it\'s")', "(+get '~\"a\"')", '("~a)" +get)'])
async def test_the_register_gives_back_the_rules_that_were_sent(databases, selector):
    member, rules = Member(members="a"), ["on", databases, selector]
    await member.users.set_user("app", rules)
    wanted = Account("app").changed(rules, member.users.catalogue)
    assert member.node.users.accounts["app"].describe() == wanted.describe()


async def test_a_first_argument_with_a_blank_does_not_become_another_rule():
    member = Member()
    with pytest.raises(ChangeRefused, match="cannot contain spaces"):
        await member.users.set_user("app", ["on", "+echo|a +@all"])
    assert "app" not in member.node.users.accounts


@pytest.mark.parametrize("rules", ["-@all +relay +invalidated", "+@all -relay -ft._shard"])
async def test_a_member_without_the_commands_of_shards_keeps_their_rules(rules):
    router = Member()
    assert router.node.engine.registry.get("relay") is None
    router.decide(app=f"on >a {rules} (~k {rules})")
    await router.users.set_user("app", [">b"])
    assert router.topology.users["app"].endswith(f"{rules} (~k resetchannels {rules})")
    await router.users.set_user("new", rules.upper().split())
    assert router.topology.users["new"].endswith(rules)
