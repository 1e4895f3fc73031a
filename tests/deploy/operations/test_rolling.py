"""The checks before a rolling restart."""

from dataclasses import replace
from itertools import count, cycle

import pytest
import trio

from client.errors import Failed, Obstacle, Reason
from client.topology import Address
from deploy.local.stopping import is_last_copy
from deploy.operations import rolling
from tests.support.views import node_views

ADDRESSES = [Address("127.0.0.1", port) for port in range(7000, 7004)]
LOADING = "answers CLUSTER NODES with: LOADING Redis is loading the dataset in memory"
REFUSED = Reason("Connection refused", Obstacle.REFUSED)
SILENT = Reason("no reply", Obstacle.TIMEOUT)
CLOSED = Reason("closed the connection", Obstacle.CLOSED)
UNLINKED = replace(node_views(ADDRESSES)[2], link_up=False)
SYNCING = replace(UNLINKED, loading=True)


@pytest.mark.parametrize(
    ("info", "alone"),
    [({"grapevine_promotable": "0"}, ADDRESSES[:1]), ({"grapevine_promotable": "1"}, []), ({}, [])],
    ids=["priority 0", "promotable", "older version"],
)
def test_a_replica_protects_its_primary_only_if_it_may_be_promoted(info, alone):
    views = node_views(ADDRESSES)
    views[2] = replace(views[2], info=info)
    assert [view.address for view in views if is_last_copy(view, views)] == alone


async def test_the_time_in_which_a_node_reads_its_files_does_not_count(monkeypatch, autojump_clock):
    async def observe_all(addresses, _timeout_ms):
        return dict.fromkeys(addresses, LOADING if trio.current_time() < 100 else REFUSED)

    monkeypatch.setattr(rolling, "observe_all", observe_all)
    monkeypatch.setattr(rolling, "POLL_S", 25)
    with pytest.raises(Failed, match="not healthy"):
        await rolling.wait_healthy({ADDRESSES[0]: "node"})
    assert autojump_clock.current_time() == 150  # the first poll that is over a minute after the last LOADING


@pytest.mark.parametrize("run", [[LOADING], [SYNCING], [LOADING, SILENT], [LOADING, UNLINKED, SYNCING]])
@pytest.mark.parametrize("pause", [[REFUSED], [CLOSED] * 5, [UNLINKED], [SILENT, UNLINKED]])
async def test_a_load_that_keeps_failing_ends_the_wait(monkeypatch, autojump_clock, run, pause):
    answers = cycle([*run, *pause])

    async def observe_all(addresses, _timeout_ms):
        return dict.fromkeys(addresses, next(answers))

    monkeypatch.setattr(rolling, "observe_all", observe_all)
    monkeypatch.setattr(rolling, "POLL_S", 2)
    with trio.fail_after(3 * rolling.HEALTHY_S), pytest.raises(rolling.Unhealthy):
        await rolling.wait_healthy([SYNCING.address])


async def test_a_failing_sync_does_not_end_the_wait_for_another_members_answer(monkeypatch, autojump_clock):
    syncs, primary = cycle([SYNCING, UNLINKED]), node_views(ADDRESSES)[0]

    async def observe_all(_addresses, _timeout_ms):
        answer = primary if trio.current_time() > 10 else REFUSED
        return {SYNCING.address: next(syncs), primary.address: answer}

    monkeypatch.setattr(rolling, "observe_all", observe_all)
    assert primary.address in await rolling.wait_healthy(ADDRESSES, only_answers=True)


async def test_loading_counts_despite_timeouts_and_a_few_restarts():
    watch = rolling.LoadingWatch()
    start = [*[LOADING, SILENT] * 10, UNLINKED, *[SYNCING, SILENT] * 10, REFUSED]
    for view in start * 3:
        assert watch.sees_progress(dict.fromkeys(ADDRESSES, view)) == (view in (LOADING, SYNCING))


async def test_a_load_that_outlasts_the_failed_ones_counts(autojump_clock):
    watch, verdicts = rolling.LoadingWatch(), []
    for view in [*[*[SYNCING] * 3, UNLINKED] * 10, *[SYNCING] * 100]:
        verdicts.append(watch.sees_progress({SYNCING.address: view}))
        await trio.sleep(1)
    assert verdicts[-100:] == [False] * 3 + [True] * 97


async def test_a_new_process_begins_a_new_load_although_it_only_timed_out(monkeypatch, autojump_clock):
    runs = ([replace(SYNCING, info={"run_id": str(run)})] * 7 + [SILENT] * 7 for run in count())
    answers = (answer for run in runs for answer in run)

    async def observe_all(addresses, _timeout_ms):
        return dict.fromkeys(addresses, next(answers))

    monkeypatch.setattr(rolling, "observe_all", observe_all)
    monkeypatch.setattr(rolling, "POLL_S", 2)
    with trio.fail_after(5 * rolling.HEALTHY_S), pytest.raises(rolling.Unhealthy):
        await rolling.wait_healthy([SYNCING.address])
