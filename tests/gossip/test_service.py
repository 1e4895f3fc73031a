"""Real services on real sockets: joining, dying, voting, coming back."""

import itertools
import logging
import socket
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random

import pytest
import trio

from gossip.member_role import MemberRole
from gossip.messages import Codec, Envelope, News, Vitals
from gossip.removal import was_removed
from gossip.service import ChangeRefused, MeetRefused, NoMajority, Service
from gossip.tcp_exchanges import TcpExchanges
from gossip.topology import SLOTS_REGISTER
from gossip.transport import send_frame
from gossip.votes import Plain
from tests.gossip.village import Village, led_by, settled, status, village
from tests.support.waiting import until

pytestmark = pytest.mark.slow


async def test_members_join_and_see_each_other(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.started(3)
        assert len({service.cluster_id for service in services}) == 1
        ids = {service.id for service in services}
        assert all(set(service.topology.members) == ids for service in services)
        assert all(status(service, other) == "alive" for service in services for other in services)


@pytest.mark.failure_detection
@pytest.mark.parametrize("attempt", range(3))
async def test_a_crowd_that_joins_one_member_at_once_is_not_held_up(tmp_path: Path, attempt: int) -> None:
    """Which side gives way depends on the ids, which are random: a few attempts meet every order of events.

    One who is promised the first member's company, and left for another, must not wait out the long timeout.
    """
    async with village(tmp_path) as here:
        first = await here.start("m0")
        crowd = [f"m{number}" for number in range(1, 7)]
        async with trio.open_nursery() as nursery:
            for name in crowd:
                nursery.start_soon(partial(here.start, name, join="m0"))
        services = [first, *(here.services[name] for name in crowd)]
        await until(lambda: all(len(service.topology.members) == 7 for service in services), within_s=4)
        assert len({service.cluster_id for service in services}) == 1


async def test_voters_are_spread_over_zones_also_over_those_that_come_late(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        first = await here.start("m0", zone="x")
        for name in ("m1", "m2"):
            await here.start(name, join="m0", zone="x")
        await until(lambda: settled(first, 3))
        await first.propose("slots", lambda old: old or ((0, 9, "s"),))
        for name, zone in (("m3", "y"), ("m4", "z"), ("m5", "y")):
            await here.start(name, join="m0", zone=zone)

        def zones() -> list[str]:
            members = first.topology.members
            return sorted(members[voter].zone for voter in first.topology.voter_set.voters)

        await until(lambda: settled(first, 5) and zones() == ["x", "x", "y", "y", "z"])
        assert first.register("slots") == ((0, 9, "s"),)


async def test_the_voter_set_grows_and_decides(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.with_voters(3, 3)
        content = await services[2].propose("shard/aa", led_by(services[1].id))
        assert content == {"primary": services[1].id, "in_sync": (services[1].id,), "epoch": 1}
        await until(lambda: all("aa" in service.topology.shards for service in services))
        await until(lambda: services[1].lease_valid_until_ms() > services[1].now_ms())
        assert services[0].lease_valid_until_ms() == 0


@pytest.mark.alone
async def test_a_killed_member_is_dead_quickly(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.with_voters(5, 5)
        victim = services[4]
        await here.stop("m4")
        began_ms = Service.now_ms()
        services[0].report_broken(victim.id)
        await until(lambda: all(status(service, victim) == "dead" for service in services[:4]))
        assert Service.now_ms() - began_ms < 300


async def test_a_restart_keeps_identity_and_is_alive_again(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.with_voters(3, 3)
        await services[0].propose("shard/aa", led_by(services[0].id))
        await until(lambda: "aa" in services[2].topology.shards)
        before = services[2].id
        incarnation = services[0].topology.members[before].incarnation
        await here.stop("m2")
        await until(lambda: status(services[0], before) == "dead")
        again = await here.start("m2", join="m0")
        assert again.id == before
        assert again.cluster_id == services[0].cluster_id
        assert "aa" in again.topology.shards
        await until(lambda: all(status(service, before) == "alive" for service in services[:2]))
        assert services[0].topology.members[before].incarnation > incarnation


async def test_a_declined_change_is_refused(tmp_path: Path) -> None:
    def decline(old: Plain) -> Plain:
        raise ChangeRefused("not on a Sunday")

    async with village(tmp_path) as here:
        (service,) = await here.started(1)
        with pytest.raises(ChangeRefused, match="Sunday"):
            await service.propose("shard/aa", decline)


async def test_what_a_change_needs_is_done_half_way(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.with_voters(3, 3)
        me = services[0]
        seen: list[object] = []

        async def poll() -> None:
            await trio.lowlevel.checkpoint()
            ledgers = [service.core.voting.registers.acceptor.ledgers["shard/aa"] for service in services]
            seen.append((sum(ledger.accepted is None for ledger in ledgers), me.register("shard/aa")))

        decided = await me.propose("shard/aa", led_by(me.id), half_way=poll)
        assert (seen, decided) == ([(3, None)], led_by(me.id)(None))

        async def fail() -> None:
            raise LookupError("the heir is gone")

        with pytest.raises(LookupError, match="heir"):
            await me.propose("shard/aa", led_by("f" * 40), half_way=fail)
        assert me.core.voting.registers.proposal_count == 0
        assert await services[1].propose("shard/aa", lambda old: old) == decided


async def test_without_a_majority_nothing_is_decided(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.with_voters(3, 3)
        await here.stop("m1")
        await here.stop("m2")
        with pytest.raises(NoMajority, match="no majority of 3 voters"):
            await services[0].propose("shard/aa", led_by(services[0].id), timeout_ms=600)


async def test_two_clusters_that_own_slots_refuse_each_other(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        left = await here.start("left")
        right = await here.start("right")
        await left.propose("slots", lambda old: ((0, 100, "aa"),))
        await right.propose("slots", lambda old: ((200, 300, "bb"),))
        with pytest.raises(MeetRefused) as refusal:
            await left.meet("127.0.0.1", right.bus_port)
        assert left.cluster_id in str(refusal.value)
        assert right.cluster_id in str(refusal.value)
        assert left.cluster_id != right.cluster_id
        assert len(left.topology.members) == len(right.topology.members) == 1


async def test_the_answerer_adopts_when_only_it_is_empty(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        owner = await here.start("owner")
        empty = await here.start("empty")
        await owner.propose("slots", lambda old: ((0, 100, "aa"),))
        assert await owner.meet("127.0.0.1", empty.bus_port) == empty.id
        assert empty.cluster_id == owner.cluster_id
        await until(lambda: empty.topology.slot_owner(50) == "aa")


async def test_noise_and_foreign_clusters_are_ignored(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        ours = await here.started(2)
        foreign = await here.start("foreign")
        sender = trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        with sender:
            address = ("127.0.0.1", ours[0].bus_port)
            rng = Random(7)
            for length in (0, 1, 3, 20, 200, 1400, 3000):
                await sender.sendto(rng.randbytes(length), address)
            stranger = foreign._codec.encode(foreign.core.detector.envelope(_ping(ours[0].id)))
            await sender.sendto(stranger, address)
        await until(lambda: sum(ours[0].statistics().dropped.values()) >= 8)
        dropped = ours[0].statistics().dropped
        assert dropped["cluster"] == 1
        assert dropped["size"] == 1
        stream = await trio.open_tcp_stream("127.0.0.1", ours[0].bus_port)
        await stream.send_all(b"GET / HTTP/1.1\r\n\r\n")
        assert await stream.receive_some(10) == b""
        await stream.aclose()
        assert status(ours[1], ours[0]) == "alive"
        assert len(ours[0].topology.members) == 2


def _ping(target: str) -> object:
    from gossip.messages import Ping

    return Ping(1, target)


async def test_a_member_that_leaves_is_gone_at_once(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.started(3)
        await services[1].leave()
        await until(lambda: status(services[0], services[1]) == status(services[2], services[1]) == "left")


async def test_meta_spreads_and_wakes_followers(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.started(3)
        seen = services[0].topology.version
        services[1].update_self(shard_id="aa", offset=77)
        with trio.fail_after(20):
            while services[0].topology.members[services[1].id].shard_id != "aa":
                seen = (await services[0].wait_changed(seen)).version
        await until(lambda: services[0].topology.members[services[1].id].offset == 77)


async def test_routers_learn_that_a_replica_gained_or_lost_its_copy(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        watcher, replica, _ = await here.with_voters(3, 3)
        for offset in (0, -1, 77):
            replica.update_self(offset=offset)
            with trio.fail_after(30):
                while watcher.topology.members[replica.id].offset != offset:
                    await watcher.wait_changed(watcher.topology.version)


@pytest.mark.parametrize(("count", "voters"), [(3, 3), (4, 3), (5, 5)])
@pytest.mark.extended
async def test_a_removed_member_is_gone_for_everybody_and_knows_it(
    tmp_path: Path, count: int, voters: int
) -> None:
    async with village(tmp_path) as here:
        *services, removed = await here.with_voters(count, voters)
        cluster = services[0].cluster_id
        await services[0].remove(removed.id)
        await until(lambda: removed.cluster_id != cluster)
        await until(lambda: list(removed.topology.members) == [removed.id])
        await until(lambda: {status(each, removed) for each in services} == {"left"})
        removed.update_self(zone="b")  # it says something new, and to nobody
        await services[1].meet("127.0.0.1", removed.bus_port)
        await until(lambda: {status(each, removed) for each in services} == {"alive"})
        assert removed.cluster_id == cluster
        await until(lambda: all(settled(each, voters) for each in [*services, removed]))
        assert await services[1].remove("0" * 40) is None


async def test_the_only_voter_can_be_removed(tmp_path: Path) -> None:
    async with village(tmp_path) as here:
        services = await here.started(2)
        await until(lambda: settled(services[0], 1) and settled(services[1], 1))
        voter = next(each for each in services if each.id in each.topology.voters)
        other = next(each for each in services if each is not voter)
        await other.remove(voter.id)
        assert other.topology.voters == (other.id,)
        await other.propose("shard/s", led_by(other.id))
        await until(lambda: voter.cluster_id != other.cluster_id)
        await until(lambda: voter.topology.voters == (voter.id,))


async def test_a_member_that_was_removed_or_slept_meanwhile_brings_nobody_back(tmp_path: Path) -> None:
    """Both come back with what their state files say."""
    async with village(tmp_path) as here:
        services = await here.started(4)
        cluster, gone = services[0].cluster_id, services[3].id
        await until(lambda: all(status(each, gone) == "alive" for each in services))
        names = list(here.services)
        await here.stop(names[2])
        await here.stop(names[3])
        await until(lambda: status(services[0], gone) == "dead")
        await services[0].remove(gone)
        late = await here.start(names[2])
        await until(lambda: status(late, gone) == "left")
        assert {status(each, gone) for each in services[:2]} == {"left"}
        for _ in range(2):  # the second time it knows
            removed = await here.start(names[3], join=names[0])
            assert removed.id == gone
            await until(lambda: removed.cluster_id != cluster)  # noqa: B023
            await until(lambda: was_removed(removed.core.saved_state()))  # noqa: B023
            await here.stop(names[3])
        assert {status(each, gone) for each in [*services[:2], late]} == {"left"}


async def test_a_member_that_restarts_does_not_bring_back_its_removed_seed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "grapevine.gossip")
    async with village(tmp_path) as here:
        seed, other = await here.started(2)
        seed_name, other_name = here.services
        await until(lambda: settled(seed, 1) and settled(other, 1))
        await other.remove(seed.id)
        await other.propose("shard/s", led_by(other.id))
        await other.propose(SLOTS_REGISTER, lambda _: ((0, 16383, "s"),))
        await until(lambda: seed.cluster_id != other.cluster_id)
        await here.stop(other_name)
        other = await here.start(other_name, join=seed_name)
        await until(lambda: "CLUSTER MEET adds it" in caplog.text or seed.cluster_id == other.cluster_id)
        assert seed.cluster_id != other.cluster_id
        assert await other.meet("127.0.0.1", seed.bus_port) == seed.id
        assert seed.cluster_id == other.cluster_id


class Needed(MemberRole):
    def may_go(self) -> bool:
        return False


async def test_a_member_that_knows_better_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.service.DENIAL_MS", 30_000)  # a busy machine delays the denial
    async with village(tmp_path) as here:
        services = await here.started(3)
        services[2].act_as(Needed())
        with pytest.raises(ChangeRefused, match="stays, it has data"):
            await services[0].remove(services[2].id)
        await until(lambda: {status(each, services[2]) for each in services} == {"alive"})
        assert services[2].cluster_id == services[0].cluster_id


@pytest.mark.long
async def test_a_busy_member_can_change_a_register_that_needs_tcp(tmp_path: Path) -> None:
    """Each repeated request brought it a connection from every voter, faster than it could accept them. After
    one lost round, it only read old answers."""
    busy = threading.Event()

    async def busy_member() -> None:
        async with trio.open_nursery() as nursery:
            service = await Village(tmp_path, nursery, ports=dict(others.ports)).start("busy", join="m0")
            await until(lambda: settled(service, 5))
            nursery.start_soon(hold_the_thread)
            busy.set()
            for _ in range(6):
                with suppress(NoMajority):
                    await service.propose("user/large", lambda _: "y" * 4_000)
                    break
            else:
                pytest.fail("no majority in six attempts")
            nursery.cancel_scope.cancel()

    async def hold_the_thread() -> None:
        while True:
            time.sleep(0.2)  # noqa: ASYNC251 (as a node does in a long turn)
            await trio.lowlevel.checkpoint()

    async with village(tmp_path) as others:
        rival, *_ = await others.with_voters(4, 3)
        await rival.propose("user/large", lambda _: "x" * 4_000)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, trio.run, busy_member)
            await until(busy.is_set)
            with trio.move_on_after(3):
                for number in itertools.count():
                    await rival.propose("user/large", lambda _, number=number: f"{number:4000}")
                    await trio.sleep(0.2)


async def test_the_port_of_an_incoming_connection_is_not_taken_for_a_bus(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    dialed: list[tuple[str, int]] = []
    monkeypatch.setattr(TcpExchanges, "exchange_soon", lambda _self, address: dialed.append(address))
    async with village(tmp_path) as here:
        service = await here.start("m0")
        data = Codec(service.cluster_id).encode(Envelope("ab" * 20, Vitals(1, -1, 0, 0), News()))
        async with await trio.open_tcp_stream("127.0.0.1", service.bus_port) as stream:
            await send_frame(stream, data)
            await until(lambda: service.core.company)
        assert dialed == []
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as bus:
            await bus.connect(("127.0.0.1", service.bus_port))
            await bus.send(data)
            await until(lambda: dialed == [bus.getsockname()])
