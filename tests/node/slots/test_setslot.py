"""node/slots/setslot.py between whole nodes: marks outlive a primary, and many slots share a vote."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

from foundation.slots import slot_of
from gossip.register import Change
from gossip.topology import SLOTS_REGISTER
from tests.node.cluster.parts import Member, Members, members
from tests.node.replication.parts import Client
from tests.support.waiting import until

pytestmark = pytest.mark.slow

SLOT = slot_of(b"foo")


async def beside(cluster: Members) -> Member:
    """Another shard, with slot 0."""
    other = await cluster.add()
    await cluster.acquainted()
    primary = cluster.leader()
    assert primary is not None
    assert await primary.call("CLUSTER", "DELSLOTS", "0") == b"OK"
    await until(lambda: other.cluster.topology.slots_assigned() == 16383)
    assert await other.call("CLUSTER", "ADDSLOTS", "0") == b"OK"
    await until(lambda: other.leads and bool(primary.cluster.topology.slot_owner(0)))
    return other


@pytest.mark.extended
async def test_a_successor_sends_clients_on_as_its_predecessor_did(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        old, *replicas = await cluster.shard(2)
        other = await beside(cluster)
        assert await old.call("CLUSTER", "SETSLOT", f"{SLOT}", "MIGRATING", other.id) == b"OK"
        asked = f"ASK {SLOT} 127.0.0.1:{other.port}"
        assert str(await old.call("GET", "foo")) == asked
        await until(lambda: all(SLOT in each.cluster.migrating for each in replicas))
        assert "->-" not in (await replicas[0].call("CLUSTER", "NODES")).decode()  # type: ignore[attr-defined]
        await old.kill()
        with trio.fail_after(10):
            await until(lambda: any(each.leads and each.cluster.health.ok for each in replicas))
        new = next(each for each in replicas if each.leads)
        assert str(await new.call("GET", "foo")) == asked
        assert await new.call("CLUSTER", "SETSLOT", f"{SLOT}", "STABLE") == b"OK"
        assert await new.call("GET", "foo") is None


@pytest.mark.extended
async def test_a_replica_that_comes_later_hears_of_slots_on_the_move(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        old, first = await cluster.shard(1)
        other = await beside(cluster)
        await old.call("CLUSTER", "SETSLOT", f"{SLOT}", "MIGRATING", other.id)
        late = await cluster.add()
        await cluster.acquainted()
        assert await late.call("CLUSTER", "REPLICATE", old.id) == b"OK"
        await until(lambda: SLOT in late.cluster.migrating)
        await old.call("CLUSTER", "SETSLOT", f"{SLOT}", "STABLE")
        await until(lambda: not late.cluster.migrating and not first.cluster.migrating)


async def test_slots_that_a_tool_comes_to_share_votes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with members(tmp_path) as cluster:
        left, right = await cluster.add(), await cluster.add()
        await cluster.acquainted()
        await left.call("CLUSTER", "ADDSLOTSRANGE", "0", "8191")
        await right.call("CLUSTER", "ADDSLOTSRANGE", "8192", "16383")
        await until(lambda: left.cluster.health.ok and right.cluster.health.ok)
        votes = 0
        for node in (left, right):
            service, propose = node.cluster.service, node.cluster.service.propose

            async def counted(
                register: str, change: Change, *, _propose: Any = propose, **how: Any
            ) -> object:
                nonlocal votes
                votes += register == SLOTS_REGISTER
                return await _propose(register, change, **how)

            monkeypatch.setattr(service, "propose", counted)
        async with (
            await trio.open_tcp_stream("127.0.0.1", left.port) as one,
            await trio.open_tcp_stream("127.0.0.1", right.port) as other,
        ):
            giver, taker = Client(one), Client(other)
            for step in (
                (taker, b"IMPORTING", left.id), (giver, b"MIGRATING", right.id),
                (taker, b"NODE", right.id), (giver, b"NODE", right.id),
            ):  # fmt: skip
                client, kind, member_id = step
                for slot in range(300):
                    words = (b"CLUSTER", b"SETSLOT", b"%d" % slot, kind, member_id.encode())
                    assert await client(*words) == b"OK"
        for node in (left, right):  # whoever was told shows it at once
            (row, *_) = await node.call("CLUSTER", "SLOTS")  # type: ignore[misc]
            assert (row[0], row[1], row[2][1]) == (0, 299, right.port)
        assert 0 < votes < 100


async def test_a_member_that_was_told_sees_to_it_that_a_slot_changes_hands(tmp_path: Path) -> None:
    """The new owner may have died with the vote. Until then its keys are there: no other may get the slot."""
    async with members(tmp_path) as cluster:
        left, right = await cluster.add(), await cluster.add()
        await cluster.acquainted()
        await left.call("CLUSTER", "ADDSLOTSRANGE", "0", "8191")
        await right.call("CLUSTER", "ADDSLOTSRANGE", "8192", "16383")
        await until(lambda: left.cluster.health.ok and right.cluster.health.ok)
        assert await right.call("CLUSTER", "SETSLOT", "5", "IMPORTING", left.id) == b"OK"
        assert await left.call("CLUSTER", "SETSLOT", "5", "MIGRATING", right.id) == b"OK"
        assert await left.call("CLUSTER", "SETSLOT", "5", "NODE", right.id) == b"OK"
        refused = await left.call("CLUSTER", "SETSLOT", "5", "STABLE")
        assert str(refused).startswith("TRYAGAIN slot 5 is going to shard")
        await until(lambda: left.cluster.topology.slot_owner(5) == right.cluster.election.shard.id)


@pytest.mark.parametrize("first", [None, b"-BUSY a script runs", b"-LOADING the data"])
@pytest.mark.parametrize(("count", "owner"), [(b":1", "s"), (b":0", "t")])
async def test_an_owner_that_cannot_count_its_keys_yet_is_asked_again(
    shards: Any,
    autojump_clock: object,
    monkeypatch: pytest.MonkeyPatch,
    first: bytes | None,
    count: bytes,
    owner: str,
) -> None:
    replies = [first, count]

    async def ask(*_: object) -> list[bytes | None]:
        if (reply := replies.pop(0)) is None:
            await trio.sleep_forever()
        return [reply, reply]

    monkeypatch.setattr("node.slots.setslot.ask_member", ask)
    moves = shards.target.manual_moves
    moves.mark(b"importing", SLOT, "a")
    assert moves.assign_soon(SLOT, "b")
    await trio.sleep(10)
    assert (shards.topology.slot_owner(SLOT), moves.undecided) == (owner, False)
