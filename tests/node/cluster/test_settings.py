"""Changes of a cluster's settings, on members in this process."""

from contextlib import suppress

import pytest
import trio

from gossip.register import ChangeRefused
from gossip.settings_register import CHANGING_ROW, SETTINGS_REGISTER, Settings
from gossip.votes import VOTERS, Value
from node.cluster import settings as module
from node.cluster.settings import ClusterSettings, Outcome
from node.commands import cluster_settings
from node.config.cluster_parameters import why_not_shared
from node.config.config import SetError
from node.config.redis_conf import EFFECTIVE_PARAMETERS
from node.engine.requests.reply import CommandError
from node.network import inquiry
from node.network.inquiry import SILENT
from tests.node.follow.clusters import start_ours
from tests.support.in_process import call
from tests.support.waiting import until

ROOM = "spread-databases-limit=16"
ODD_VALUES = (
    "",
    "yes",
    "no",
    "-1",
    "0",
    "1",
    "x",
    "a b",
    "1 1",
    "\udcff",
    "10.0.0.1/8",
    str(1 << 31),
    str((1 << 63) - 1),
)


@pytest.fixture(autouse=True)
def _patient_confirmations(monkeypatch):
    monkeypatch.setattr(module, "CONFIRM_MS", 20_000)
    monkeypatch.setattr(inquiry, "UNCHANGED_MS", 20_000)


@pytest.fixture
async def pair(nursery, tmp_path):
    return await start_ours(nursery, tmp_path, 2, ROOM)


@pytest.fixture
async def node(nursery, tmp_path):
    """A cluster of one member."""
    return (await start_ours(nursery, tmp_path, 1, ROOM)).nodes[0]


def values(cluster, name):
    return [each.config.show(name) for each in cluster.nodes]


def refuse(node, name, value):
    def check(new):
        if str(new) == value:
            raise ValueError("not here")

    node.config.on_change(name, check, now=False)


def after_each_vote(monkeypatch, node, react):
    """`react` gets the number of the vote, from 1, and its function."""
    propose, votes = node.service.propose, []

    async def proposing(register, change, **options):
        data = await propose(register, change, **options)
        if register == SETTINGS_REGISTER:
            votes.append(change)
            await react(len(votes), change)
        return data

    monkeypatch.setattr(node.service, "propose", proposing)
    return propose


async def test_all_members_have_a_change_when_it_returns(pair):
    first, second = (each.settings for each in pair.nodes)
    assert await first.set([("hz", "20"), ("timeout", "5")]) == Outcome()
    assert values(pair, "hz") == ["20", "20"]
    assert await second.reset(["HZ"]) == Outcome()
    assert (values(pair, "hz"), values(pair, "timeout")) == (["10", "10"], ["5", "5"])
    fields = dict(first.info_fields())
    assert (fields["grapevine_settings_revision"], fields["grapevine_settings_count"]) == (2, 1)


async def settled(cluster, register=SETTINGS_REGISTER):
    """Returns when all members know the same of this register and of the voters."""
    cores = [each.service.core for each in cluster.nodes]

    def agree(name):
        versions = {core.settled_version(name) for core in cores}
        return len(versions) == 1 and None not in versions

    await until(lambda: agree(register) and agree(VOTERS))


def count_votes(monkeypatch, node, register):
    propose, votes = node.service.propose, []

    async def proposing(name, change, **options):
        if name == register:
            votes.append(change)
        return await propose(name, change, **options)

    monkeypatch.setattr(node.service, "propose", proposing)
    return votes


async def test_a_change_that_changes_nothing_gets_no_vote(pair, monkeypatch):
    first, second = (each.settings for each in pair.nodes)
    await first.set([("hz", "20"), ("timeout", "5")])
    await first.reset(["timeout"])
    await settled(pair)
    votes = count_votes(monkeypatch, pair.nodes[1], SETTINGS_REGISTER)

    assert await second.set([("HZ", "20")]) == await second.reset(["timeout"]) == Outcome()
    assert not votes

    await second.set([("hz", "20"), ("timeout", "6")])
    assert votes
    assert values(pair, "timeout") == ["6", "6"]


@pytest.mark.parametrize("differing", [0, 1])
async def test_the_same_value_again_replaces_a_members_own(pair, differing):
    await pair.nodes[0].settings.set([("hz", "20")])
    await settled(pair)
    pair.nodes[differing].config.set_many([("hz", "30")])

    await pair.nodes[0].settings.set([("hz", "20")])
    assert values(pair, "hz") == ["20", "20"]


@pytest.mark.parametrize("stale", [0, 1])
async def test_a_member_that_has_missed_a_change_does_not_take_its_value_for_the_same(
    pair, monkeypatch, stale
):
    behind, ahead = pair.nodes[stale], pair.nodes[1 - stale]
    await behind.settings.set([("hz", "20")])
    await behind.users.cluster.set_user("app", ["on"])
    await settled(pair)

    monkeypatch.setattr(module, "CONFIRM_MS", 200)
    monkeypatch.setattr(behind.service.core, "learn", lambda _news: None)
    await ahead.settings.set([("hz", "30")])
    await ahead.users.cluster.set_user("app", ["off"])
    assert (behind.config.show("hz"), behind.users.accounts["app"].enabled) == ("20", True)

    await behind.settings.set([("hz", "20")])
    assert await behind.users.cluster.set_user("app", ["on"])
    await until(lambda: ahead.config.show("hz") == "20" and ahead.users.accounts["app"].enabled)


async def test_a_value_that_a_voter_has_accepted_in_silence_is_not_left_to_win_later(pair):
    await pair.nodes[0].settings.set([("hz", "20")])
    await settled(pair)
    voter = next(each for each in pair.nodes if each.service.core.voting.registers.is_voter)
    asker = next(each for each in pair.nodes if each is not voter)
    assert await asker.settings.has_already([("hz", "20")])

    ledger = voter.service.core.voting.registers.acceptor.ledgers[SETTINGS_REGISTER]
    newer = voter.settings.applied.decided.changed({"hz": "30"})
    ledger.accepted = Value(ledger.accepted.version + 1, newer.to_data())
    assert not await asker.settings.has_already([("hz", "20")])
    assert not await voter.settings.has_already([("hz", "20")])


async def test_rules_that_a_user_has_already_get_no_vote(pair, monkeypatch):
    rules = ["on", ">secret", "~app:*", "+@read"]
    assert await pair.nodes[0].users.cluster.set_user("app", rules)
    await settled(pair, "user/app")
    votes = count_votes(monkeypatch, pair.nodes[1], "user/app")

    assert not await pair.nodes[1].users.cluster.set_user("app", rules)
    assert not votes
    assert await pair.nodes[1].users.cluster.set_user("app", ["+set"])
    assert votes


async def test_only_a_deletion_that_all_members_know_needs_no_vote(pair, monkeypatch):
    behind, ahead = (each.users.cluster for each in pair.nodes)
    assert not await behind.are_deleted(["app"])  # a member may have it in its configuration

    await behind.delete(["app"])
    await settled(pair, "user/app")
    assert await behind.are_deleted(["app", "app"])
    assert not await behind.are_deleted(["app", "other"])

    monkeypatch.setattr(pair.nodes[0].service.core, "learn", lambda _news: None)
    await ahead.set_user("app", ["on"])
    assert not await behind.are_deleted(["app"])


@pytest.mark.parametrize("refusing", [0, 1])
async def test_a_change_that_one_member_would_refuse_gets_no_vote(pair, refusing):
    settings, config = pair.nodes[0].settings, pair.nodes[refusing].config
    await settings.set([("hz", "15")])
    used = []
    for node in pair.nodes:
        node.config.on_change("hz", used.append, now=False)
    config.require(["hz"], lambda: config.integer("hz") == 15 or int("not here"), now=False)
    for change in (lambda: settings.set([("hz", "20")]), lambda: settings.reset(["hz"])):
        with pytest.raises(SetError, match=f"{pair.addresses[refusing]} refuses it: .*not here"):
            await change()
    assert (used, settings.applied.decided.revision) == ([], 1)


async def test_of_two_changes_that_exclude_each_other_one_is_refused(pair):
    refused = []

    async def change(node, name):
        try:
            assert await node.settings.set([(name, "20")]) == Outcome()
        except SetError:
            refused.append(name)

    for config in (each.config for each in pair.nodes):
        config.require(["hz", "timeout"], lambda c=config: 1 / (c.integer("hz") - c.integer("timeout")))
    async with trio.open_nursery() as nursery:
        for node, name in zip(pair.nodes, ("hz", "timeout"), strict=True):
            nursery.start_soon(change, node, name)
    assert {*refused, *pair.nodes[0].settings.applied.decided.values()} == {"hz", "timeout"}
    assert len(refused) == 1


async def test_a_member_that_fails_after_the_vote_is_named(pair):
    settings = pair.nodes[0].settings
    refuse(pair.nodes[1], "hz", "20")
    refusal = (await settings.set([("hz", "20")])).refusal
    assert refusal.reason == f"{pair.addresses[1]} cannot apply it: not here"
    assert await settings.set([("timeout", "5")]) == Outcome()  # the old refusal is not about this change
    assert await settings.reset(["hz"]) == Outcome()


async def test_whatever_passes_the_checks_can_be_applied(node):
    """A refusal in a callback of `on_change` would come after the vote."""
    config = node.config
    for row in EFFECTIVE_PARAMETERS:
        if why_not_shared(row) or row.name.startswith(("debug-", "spread-", "log", "appendonly")):
            continue
        before = config.held(row.name)
        for text in (*getattr(row.kind, "words", ()), *ODD_VALUES):
            with suppress(SetError):
                values = {row.name: config.from_cluster(row.name, text)}
                config.check(values)
                try:
                    config.hold(values)
                except SetError as error:
                    pytest.fail(f"{text!r} has passed the checks: {error}")
        config.hold({row.name: before})


async def test_a_member_that_does_not_confirm_is_named(pair, monkeypatch):
    def fails(_session):
        raise CommandError("ERR busy")

    monkeypatch.setattr(cluster_settings, "_settings", fails)
    assert await pair.nodes[0].settings.set([("hz", "20")]) == Outcome(None, {str(pair.addresses[1]): SILENT})


async def test_an_objection_is_heard_though_the_kept_connection_was_dropped_silently(pair, monkeypatch):
    settings, config = pair.nodes[0].settings, pair.nodes[1].config
    await settings.set([("hz", "15")])
    config.require(["hz"], lambda: config.integer("hz") == 15 or int("not here"), now=False)

    async def lose(_data):
        await trio.lowlevel.checkpoint()

    [[kept]] = settings._connections.pool._idle.values()
    monkeypatch.setattr(kept._stream, "send_all", lose)
    monkeypatch.setattr(module, "CONFIRM_MS", 3_000)
    with pytest.raises(SetError, match=f"{pair.addresses[1]} refuses it: .*not here"):
        await settings.set([("hz", "20")])
    assert values(pair, "hz") == ["15", "15"]


async def test_a_member_that_lags_is_waited_for_until_the_limit(pair, monkeypatch):
    monkeypatch.setattr(module, "CONFIRM_MS", 100)
    monkeypatch.setattr(pair.nodes[1].settings, "apply", lambda: None)
    assert await pair.nodes[0].settings.set([("hz", "20")]) == Outcome(None, {str(pair.addresses[1]): SILENT})


async def test_bad_values_and_early_changes_get_no_vote(node):
    with pytest.raises(SetError):
        await node.settings.set([("hz", "many")])
    with pytest.raises(SetError, match="a command of its own"):
        await node.settings.set([("spread-databases", "1"), ("hz", "20")])
    starting = ClusterSettings(node.config, node.service, lambda: None, node.settings.databases)
    with pytest.raises(ChangeRefused, match="still starting"):
        await starting.set([("hz", "20")])
    assert node.service.topology.settings.revision == 0


async def test_a_retry_of_a_vote_that_was_decided_changes_nothing(node, monkeypatch):
    async def retry(_number, change):
        await propose(SETTINGS_REGISTER, change)

    propose = after_each_vote(monkeypatch, node, retry)
    await node.settings.change_namespaces(lambda text: text + "a DB 1")
    await node.settings.change_namespaces(lambda text: text + " EVICT no")
    assert (node.settings.applied.decided.revision, node.settings.applied.decided.namespaces) == (
        2,
        "a DB 1 EVICT no",
    )


async def test_an_attempt_that_lost_its_vote_is_made_again(node, monkeypatch):
    propose = node.service.propose

    async def loses_first(register, change):
        monkeypatch.setattr(node.service, "propose", propose)
        change(None)
        await propose(register, lambda data: Settings.from_data(data).changed({"timeout": "5"}).to_data())
        return await propose(register, change)

    monkeypatch.setattr(node.service, "propose", loses_first)
    await node.settings.set([("hz", "20")])
    assert node.settings.applied.decided.values() == {"timeout": "5", "hz": "20"}


async def test_the_kind_of_a_database_changes_only_while_it_is_empty(pair):
    settings = pair.nodes[0].settings
    await settings.set([("spread-databases", "0 1")])
    assert values(pair, "spread-databases") == ["0 1", "0 1"]
    await settings.set([("hz", "20")])
    await settings.reset(["spread-databases", "hz"])
    assert settings.applied.decided.values() == {}
    assert await call(pair.address, "SET b v") == b"OK"
    revision = settings.applied.decided.revision
    with pytest.raises(SetError, match="database 0 has keys"):
        await settings.set([("spread-databases", "1")])
    assert settings.applied.decided.revision == revision  # not even a freeze


@pytest.mark.parametrize("meanwhile", ["a key arrives", "the freeze ends", "another change"])
async def test_what_happens_during_the_freeze_stops_the_change(node, monkeypatch, meanwhile):
    check_members = module.check_members

    async def check(service, revision, text):
        if revision and meanwhile == "a key arrives":
            raise SetError("spread-databases", "has keys")
        if revision and meanwhile == "the freeze ends":
            await until(lambda: node.settings.applied.decided.by_name[CHANGING_ROW].value is None)
        if not revision and meanwhile == "another change":
            await node.settings.copy_databases("0")
        await check_members(service, revision, text)

    monkeypatch.setattr(module, "check_members", check)
    monkeypatch.setattr(module, "FREEZE_S", 0.01 if meanwhile == "the freeze ends" else 60)
    with trio.fail_after(30), pytest.raises((SetError, ChangeRefused), match=r"has keys|too long|under way"):
        await node.settings.set([("spread-databases", "1")])
    assert node.config.text("spread-databases") != "1"
    assert not module.changing_in(node.settings.applied.decided)
