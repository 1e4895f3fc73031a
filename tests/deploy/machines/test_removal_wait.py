"""When `grapevine remove` stops waiting for the members to hand over, with scripted answers."""

from dataclasses import replace
from itertools import cycle, product
from unittest.mock import Mock

import pytest
import trio

from client.errors import Failed, Obstacle, Reason
from client.inspection.node_view import ShapeView
from client.topology import Address
from deploy.machines import removal
from deploy.machines.survey import Survey
from deploy.operations.rolling import HEALTHY_S
from gossip.shape import Shape
from tests.support.views import node_views

VIEWS = node_views([Address("127.0.0.1", port) for port in range(7000, 7004)])
ASKED, REPLICA = VIEWS[0], VIEWS[2]
SHAPE = Shape(2, 1)
BEHIND = f"waits for {REPLICA.address} to be in sync"

# Each state is what the replica answers, and what the cluster has left to do.
DOWN = (Reason("Connection refused", Obstacle.REFUSED), BEHIND)
SILENT = (Reason("no reply", Obstacle.TIMEOUT), BEHIND)
STARTING = ("answers CLUSTER NODES with: LOADING Redis is loading the dataset in memory", BEHIND)
FREE = (REPLICA, "1 node to change role")
UNLINKED = (replace(REPLICA, link_up=False), BEHIND)
SYNCING = (replace(REPLICA, link_up=False, loading=True), BEHIND)
DONE = (REPLICA, "")


@pytest.fixture
def wait_through(monkeypatch):
    """Waits for the shape while each poll, one a second, sees the next of these states."""

    async def nothing(_address):
        return ""

    async def wait(states):
        states = iter(states)

        async def observe_all(_addresses):
            answer, to_do = next(states)
            asked = replace(ASKED, shape=ShapeView(SHAPE.shards, SHAPE.replicas, to_do))
            return {each.address: each for each in VIEWS} | {ASKED.address: asked, REPLICA.address: answer}

        monkeypatch.setattr(removal, "observe_all", observe_all)
        monkeypatch.setattr(removal, "repeated_failure", nothing)
        monkeypatch.setattr(removal, "is_moving", nothing)
        found = Survey([], VIEWS, {}, {}, [])
        run = removal._Removal("old", found, ASKED, SHAPE, SHAPE, Mock(), trio.Event())
        return await run._wait_for_shape()

    return wait


async def test_a_node_that_keeps_crashing_ends_the_wait(wait_through, autojump_clock):
    pauses = [[DOWN], [DOWN] * 5, [SILENT, DOWN], [DOWN, STARTING]]
    runs = [[SYNCING], [UNLINKED], [FREE, UNLINKED, SYNCING], [SYNCING, DONE]]
    for pause, run in product(pauses, runs):
        with trio.fail_after(3 * HEALTHY_S), pytest.raises(Failed, match=r"no progress.*: \w"):
            await wait_through(cycle([*pause, *run]))


async def test_a_long_removal_survives_a_node_that_has_crashed_often(wait_through, autojump_clock):
    crashes = [DOWN, UNLINKED, SYNCING] * 10
    moves = [(REPLICA, f"{left} slots to move") for left in range(20, 1, -1) for _ in range(30)]
    assert len(await wait_through([*crashes, *moves, DONE, DONE])) == len(VIEWS)


async def test_a_step_that_comes_back_a_few_times_is_progress(wait_through, autojump_clock):
    slow_round = [*[FREE] * 40, *[UNLINKED] * 40]
    assert len(await wait_through([*slow_round * removal.REPEATS_MAX, DONE, DONE])) == len(VIEWS)


async def test_the_wait_ends_only_after_a_calm_second(wait_through, autojump_clock):
    states = iter([*[DONE, FREE] * 10, DONE, DONE])
    await wait_through(states)
    assert not list(states)
