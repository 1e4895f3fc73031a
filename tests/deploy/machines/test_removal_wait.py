"""When `grapevine remove` stops waiting for the members to hand over, with scripted answers."""

from dataclasses import replace
from itertools import cycle, product
from random import Random
from unittest.mock import Mock

import pytest
import trio

from client.connection import NotConnected
from client.errors import Failed, Obstacle, Reason
from client.inspection.node_view import ShapeView
from client.topology import Address
from deploy.machines import removal
from deploy.machines.survey import Survey
from deploy.operations.rolling import HEALTHY_S
from gossip.shape import Shape
from tests.support.views import node_views

VIEWS = node_views([Address("127.0.0.1", port) for port in range(7000, 7004)])
ASKED, PRIMARY, REPLICA = VIEWS[:3]
SHAPE = Shape(2, 1)
REFUSED = Reason("Connection refused", Obstacle.REFUSED)
TIMEOUT = Reason("no reply", Obstacle.TIMEOUT)
BEHIND = f"waits for {REPLICA.address} to be in sync"

# Each state is what one node answers, and what the cluster has left to do.
DOWN, SILENT = (REFUSED, BEHIND), (TIMEOUT, BEHIND)
STARTING = ("answers CLUSTER NODES with: LOADING Redis is loading the dataset in memory", BEHIND)
FREE = (REPLICA, "1 node to change role")
UNLINKED = (replace(REPLICA, link_up=False), BEHIND)
SYNCING = (replace(REPLICA, link_up=False, loading=True), BEHIND)
DONE = (REPLICA, "")
SAVING = (replace(PRIMARY, info={"grapevine_rdb_save_due": "1", "rdb_bgsave_in_progress": "1"}), "")
CRASHES = [DOWN, UNLINKED, SYNCING] * 10


def a_removal(leaving=(), asked=ASKED, reporter=None):
    found = Survey(list(leaving), [each for each in VIEWS if each not in leaving], {}, {}, [])
    return removal._Removal("old", found, asked, SHAPE, SHAPE, reporter or Mock(), trio.Event())


@pytest.fixture
def wait_through(monkeypatch):
    """Waits for the shape while each poll, one a second, sees the next state of a node.

    After DOWN, that node is a new process. Returns the states that are left.
    """

    async def nothing(_address):
        return ""

    async def wait(states, node=REPLICA, leaving=(), reporter=None):
        states, starts = iter(states), 0

        async def observe_all(_addresses):
            nonlocal starts
            answer, to_do = next(states)
            starts += answer is REFUSED
            if not isinstance(answer, str):
                answer = replace(answer, info={**answer.info, "run_id": str(starts)})
            shape = ShapeView(SHAPE.shards, SHAPE.replicas, to_do)
            asked = replace(
                ASKED, shape=shape, info={"grapevine_leaving": ",".join(each.id for each in leaving)}
            )
            return {each.address: each for each in VIEWS} | {ASKED.address: asked, node.address: answer}

        monkeypatch.setattr(removal, "observe_all", observe_all)
        monkeypatch.setattr(removal, "repeated_failure", nothing)
        monkeypatch.setattr(removal, "is_moving", nothing)
        await a_removal(leaving, reporter=reporter)._wait_for_shape()
        return list(states)

    return wait


async def test_a_node_that_keeps_crashing_ends_the_wait(wait_through, autojump_clock):
    pauses = [[DOWN], [DOWN] * 5, [SILENT, DOWN], [DOWN, STARTING]]
    runs = [[SYNCING], [UNLINKED], [FREE, UNLINKED, SYNCING], [SYNCING, DONE]]
    error = f"no progress.*: \\w.*; {REPLICA.address} keeps restarting: see its log"
    for pause, run in product(pauses, runs):
        with trio.fail_after(3 * HEALTHY_S), pytest.raises(Failed, match=error):
            await wait_through(cycle([*pause, *run]))


@pytest.mark.parametrize(
    "states",
    [
        pytest.param([*[FREE] * 40, *[UNLINKED] * 40] * 10, id="steps come back without a crash"),
        pytest.param([DOWN, *[FREE] * 40, *[UNLINKED] * 40] * 3, id="three crashes"),
        pytest.param([SYNCING] * 300, id="a long sync"),
        pytest.param([*CRASHES, DOWN, *[SYNCING] * 300], id="a long sync after many crashes"),
        pytest.param([*CRASHES, *[(SYNCING[0], "")] * 300], id="a sync that the cluster does not wait for"),
        pytest.param(
            [*CRASHES, *((REPLICA, f"{left} slots to move") for left in range(20, 1, -1) for _ in range(30))],
            id="slots move after many crashes",
        ),
        pytest.param([DONE, FREE] * 10, id="no calm second"),
    ],
)
async def test_the_wait_lasts_until_the_end_of_what_makes_progress(wait_through, autojump_clock, states):
    assert await wait_through([*states, DONE, DONE]) == []


@pytest.mark.parametrize("answer", [STARTING[0], SYNCING[0]], ids=["own files", "full sync"])
async def test_a_leaving_node_delays_the_end_only_until_its_load_fails(wait_through, autojump_clock, answer):
    crash = [*[(answer, "")] * 15, (REFUSED, "")]
    reporter = Mock()
    assert await wait_through(crash * 2, leaving=[REPLICA], reporter=reporter) == crash
    reporter.progress.assert_called_with("removing old: waits for a leaving node to load its data")


@pytest.mark.parametrize("share_of_timeouts", [0, 0.02, 0.1, 0.5])
async def test_a_long_snapshot_explains_the_wait(wait_through, autojump_clock, share_of_timeouts):
    rng, saved = Random(1), (PRIMARY, "")
    states = [(TIMEOUT, "") if rng.random() < share_of_timeouts else SAVING for _ in range(600)]
    assert await wait_through([*states, saved, saved], PRIMARY) == []


@pytest.mark.parametrize(("wanted", "words"), [(None, ["NONE"]), (ShapeView(2, 1, ""), [2, 1, "WITHOUT"])])
async def test_another_node_restores_the_shape_if_the_asked_one_is_down(monkeypatch, wanted, words):
    received = []

    async def call(address, *words, timeout_ms):
        if address == ASKED.address:
            raise NotConnected(REFUSED)
        received.append((address, *words))

    monkeypatch.setattr("client.call.call", call)
    await a_removal(asked=replace(ASKED, shape=wanted))._end_with(SHAPE)
    assert received == [(PRIMARY.address, "CLUSTER", "SHAPE", *words)]


async def test_the_last_command_gives_up_soon_if_no_node_answers(monkeypatch):
    asked = []

    async def call(address, *_words, timeout_ms):
        asked.append(address)
        raise NotConnected(TIMEOUT)

    monkeypatch.setattr("client.call.call", call)
    with pytest.raises(Failed, match="no reply"):
        await a_removal()._end_with(SHAPE)
    assert len(asked) == 3
