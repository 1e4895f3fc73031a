"""What the tools foresee of a change, against a real node, and how they ask."""

import re
import sys
from unittest.mock import AsyncMock

import pytest
import trio

from client.call import call
from client.inspection.finding import Finding
from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import observe_all
from client.login import MEMBER_USER, Login, acting_as
from client.resp import ErrorReply
from deploy.advice import parameter_checks
from deploy.advice.parameter_checks import check_after_start, check_data_files, check_parameters
from deploy.commands.screen import Screen
from deploy.operations.consent import is_accepted
from deploy.operations.namespaces import check_quotas, read_definitions
from node.config.namespace_definitions import Definition, parse_definition
from tests.support.in_process import start_node
from tests.support.waiting import until

KEYS = 400


@pytest.fixture
async def address(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await call(address, "CONFIG", "SET", "maxmemory-policy", "allkeys-s3fifo")
    await call(address, "MSET", *(word for number in range(KEYS) for word in (f"k{number}", "v" * 20_000)))
    return address


@pytest.mark.parametrize(
    ("values", "harm"),
    [
        ({"maxmemory": "512"}, "evict"),
        ({"maxmemory": "4000000"}, "evict"),
        ({"maxmemory": "100000000"}, ""),
        ({"maxmemory": "4000000", "maxmemory-policy": "noeviction"}, "refuse"),
        ({"maxmemory": "4000000", "maxmemory-policy": "volatile-lru"}, "refuse"),
        ({"maxmemory-policy": "noeviction"}, ""),
        ({"hz": "20"}, ""),
    ],
)
async def test_the_foreseen_harm_is_the_real_one(address, values, harm):
    said = " ".join(map(str, await check_parameters(await observe_all([address]), values)))
    assert [each for each in ("evict", "refuse") if f"will {each}" in said] == [harm] * bool(harm)
    await call(address, "CONFIG", "SET", *(word for pair in values.items() for word in pair))
    is_refused = isinstance(await call(address, "SET", "k", "v"), ErrorReply)

    async def evicts_as_foreseen():
        return (await call(address, "DBSIZE") < 0.8 * KEYS) == (harm == "evict")

    await until(evicts_as_foreseen)
    assert is_refused == (harm == "refuse") or values["maxmemory"] == "512"


async def test_a_small_eviction_is_foreseen_too(address):
    members = await observe_all([address])
    (said,) = await check_parameters(members, {"maxmemory": str(members[address].data_bytes * 95 // 100)})
    assert f"will evict about {KEYS // 20} keys" in said.text


async def test_a_lockout_is_foreseen_and_old_harm_is_not_repeated(address, monkeypatch):
    async def remote(*_):
        return "10.0.0.9"

    monkeypatch.setattr(parameter_checks, "_own_host", remote)
    members = await observe_all([address])
    for values, text in (
        ({"client-allow": "10.0.0.0/24"}, ""),
        ({"client-allow": "10.1.0.0/16"}, "lacks 10.0.0.9"),
        ({"maxclients": "1"}, "at its connection limit"),
        ({"min-replicas-to-write": "1"}, "refuse all writes"),
    ):
        assert [text in each.text for each in await check_parameters(members, values)] == [True] * bool(text)
    await call(address, "CONFIG", "SET", "min-replicas-to-write", "1")
    assert await check_parameters(members, {"min-replicas-to-write": "2"}) == []


async def test_a_quota_below_the_data_is_a_harm(address):
    members, shop = await observe_all([address]), Definition("shop", prefixes=("k",))
    assert await check_quotas(members, {}, "shop", shop._replace(maxmemory="1gb")) == []
    assert await check_quotas(members, {}, "shop", shop._replace(prefixes=("?",), maxmemory="1mb")) == []
    await call(address, "CONFIG", "SET", "maxmemory", members[address].data_bytes * 101 // 100)
    (found,) = await check_quotas(members, {"shop": shop._replace(evicts=False)}, "shop", None)
    assert "may then evict" in found.text


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize(
    ("present", "change"),
    [
        ((), "shop PREFIX k MAXMEMORY 1mb"),
        (("shop PREFIX k",), "shop PREFIX k MAXMEMORY 1mb"),
        (("shop PREFIX k", "deep PREFIX k11"), "part PREFIX k1 MAXMEMORY 1mb"),
        (("shop DB 0 MAXMEMORY 1mb", "part PREFIX k"), "part"),
        (("shop DB 0 MAXMEMORY 1mb", "part PREFIX k"), "part PREFIX k1"),
    ],
)
async def test_a_quota_evicts_as_many_keys_as_foretold(address, present, change):
    async def is_settled():
        usages = dict(node_usage((await observe_all([address]))[address].info)).values()
        return all(not each.counting and each.fullness <= 1 for each in usages)

    await call(address, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    for line in reversed(present):
        assert await call(address, "NAMESPACE", "SET", *line.split()) == b"OK"
    await until(is_settled)
    members, (name, *options) = await observe_all([address]), change.split()
    new = parse_definition(change.split()) if options else None
    (found,) = await check_quotas(members, await read_definitions([members[address]]), name, new)
    foretold = re.fullmatch(r"about (\d+) keys above the quota of .* are evicted", found.text)

    await call(address, "NAMESPACE", "SET" if options else "DEL", name, *options)
    await until(is_settled)
    assert KEYS - await call(address, "DBSIZE") == pytest.approx(int(foretold[1]), abs=3)


async def test_a_quota_that_an_index_may_fill_gets_a_warning(address):
    await call(address, "HSET", "doc:1", "title", "grapes")
    members, docs = await observe_all([address]), Definition("docs", prefixes=("doc:",), maxmemory="1mb")
    assert await check_quotas(members, {}, "docs", docs) == []

    await call(address, *["FT.CREATE", "titles", "PREFIX", "1", "doc:", "SCHEMA", "title", "TAG"])
    (found,) = await check_quotas(members, {}, "docs", docs)
    assert "could be counted" in found.text


async def test_keys_that_cannot_be_counted_are_not_taken_for_none(address):
    members, shop = await observe_all([address]), Definition("shop", prefixes=("k",), maxmemory="1mb")
    for rules in ("~* -scan", "resetkeys ~other"):
        await call(address, *f"ACL SETUSER ops on >word +@all {rules}".split())
        with acting_as(Login("ops", "word")):
            (found,) = await check_quotas(members, {}, "shop", shop)
        assert found.text.startswith("not all of its memory could be counted: any keys above")


@pytest.mark.parametrize(
    ("asks", "is_terminal", "typed", "goes_on"),
    [
        (True, True, "yes", True),
        (True, True, "", False),
        (True, False, "yes", False),
        (False, False, "", True),
    ],
)
async def test_a_loss_needs_an_answer_or_yes(monkeypatch, capsys, asks, is_terminal, typed, goes_on):
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    monkeypatch.setattr("builtins.input", lambda _prompt: typed)
    screen = Screen()
    screen.asks = asks
    assert screen.accepts([])
    hurts = [Finding("it hurts", destroys=True)]
    assert screen.accepts(hurts) == await is_accepted(screen, hurts, trio.Event()) == goes_on
    assert capsys.readouterr().err.count("warning: it hurts") == 2
    assert screen.accepts([Finding("it is slow")]) == (goes_on or not is_terminal)


def test_a_lower_limit_is_held_against_the_files_of_a_stopped_node(tmp_path):
    (tmp_path / "dump.rdb").write_bytes(bytes(2_000))
    assert "may evict" in check_data_files([tmp_path], {}, {"maxmemory": "1000"})[0].text
    assert not check_data_files([tmp_path], {}, {"maxmemory": "3000"})
    assert not check_data_files([tmp_path], {"maxmemory": "1000"}, {"maxmemory": "1000"})


async def test_evictions_after_a_start_are_named(address):
    assert not await check_after_start(await observe_all([address]))
    await call(address, "CONFIG", "SET", "maxmemory", "4000000")
    assert "will evict" in (await check_after_start(await observe_all([address])))[0].text


async def test_protected_mode_goes_by_the_default_user_whatever_our_login(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr(parameter_checks, "_own_host", AsyncMock(return_value="10.0.0.9"))
    _, address = await start_node(nursery, tmp_path)
    await call(address, "ACL", "SETUSER", MEMBER_USER, "on", ">m", "+@all")
    await call(address, "CONFIG", "SET", "protected-mode", "no")

    with acting_as(Login(MEMBER_USER, "m")):
        for rules, locks_out in (("on", True), ("-@all", True), ("off", False), ("on >a", False)):
            await call(address, "ACL", "SETUSER", "default", *rules.split())
            found = await check_parameters(await observe_all([address]), {"protected-mode": "yes"})
            assert bool(found) == locks_out, rules
