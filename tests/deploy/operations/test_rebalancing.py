"""The look at a cluster before its slots move."""

from itertools import chain, repeat

import pytest
import trio

from client.errors import Failed
from deploy.operations import rebalancing
from tests.support.member_answers import A, B, C, view

NEVER_LINKED = "master_link_status:down\r\nmaster_link_down_since_seconds:-1\r\n"


def show(monkeypatch, *replica_infos):
    """The replica gives these answers in turn, and stays with the last."""
    infos = chain(replica_infos, repeat(replica_infos[-1]))

    async def members_at(_address):
        return {A: view(A), B: view(B), C: view(C, info=next(infos))}

    monkeypatch.setattr(rebalancing, "members_at", members_at)


async def test_a_new_replica_gets_the_time_for_its_first_link(monkeypatch, autojump_clock):
    show(monkeypatch, *[NEVER_LINKED] * 20, "")
    assert set(await rebalancing.see(A)) == {A, B, C}


async def test_healthy_answers_count_although_a_sync_has_begun_since(monkeypatch):
    show(monkeypatch, "", NEVER_LINKED.replace("-1", "5"))
    seen = await rebalancing.members_at(A)
    assert await rebalancing.see(A, seen=seen) == seen
    with pytest.raises(Failed, match="no link to its primary"):
        await rebalancing.see(A)


@pytest.mark.parametrize(
    ("info", "waited_s"),
    [
        (NEVER_LINKED, rebalancing.FIRST_LINK_S),
        (NEVER_LINKED + "grapevine_link_trouble:refused\r\n", 0),
        (NEVER_LINKED.replace("-1", "5"), 0),
    ],
)
async def test_a_replica_that_stays_without_a_link_stops_all_moves(
    monkeypatch, autojump_clock, info, waited_s
):
    show(monkeypatch, info)
    began_s = trio.current_time()
    with pytest.raises(Failed, match="no link to its primary"):
        await rebalancing.see(A)
    assert trio.current_time() - began_s == pytest.approx(waited_s)
