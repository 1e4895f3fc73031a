"""Members find each other by every address of every seed. They are real; only the names are made up."""

import socket
from dataclasses import replace
from random import Random

import pytest
import trio

from client.ports import BUS_OFFSET, free_port
from gossip.service import SelfMeta, Service
from gossip.topology import SLOTS_REGISTER
from tests.gossip.village import PATIENT, QUICK, status
from tests.support.waiting import until

pytestmark = pytest.mark.slow

CONFIG = replace(QUICK, propose_timeout_ms=PATIENT.propose_timeout_ms)


class Site(trio.abc.HostnameResolver):
    """Machines at 127.0.0.N that all use one port, and their DNS."""

    def __init__(self, nursery, directory):
        self._nursery, self._directory, self._port = nursery, directory, free_port()
        self.bus_port = self._port + BUS_OFFSET
        self.records = {}

    async def getaddrinfo(self, host, *_rest, **_options):
        if host.decode() not in self.records:
            raise socket.gaierror(socket.EAI_NONAME, "no such name")
        return [(0, 0, 0, "", (each, 0)) for each in self.records[host.decode()]]

    async def getnameinfo(self, *_rest):
        raise NotImplementedError

    async def start(self, name, host, *seeds, nursery=None, bind=()):
        trio.socket.set_custom_hostname_resolver(self)
        join = [(each, self.bus_port) for each in seeds]
        me = SelfMeta(host, self._port, bind=bind)
        service = Service(CONFIG, me, self._directory / name, Random(name), join=join)
        await (nursery or self._nursery).start(service.run)
        return service


@pytest.fixture
async def site(nursery, tmp_path):
    return Site(nursery, tmp_path)


def at(*numbers):
    return [f"127.0.0.{number}" for number in numbers]


def are_together(services):
    pairs = [(one, other) for one in services for other in services]
    return all(
        status(one, other) == "alive" and one.topology.members[other.id].host == other.core.meta.host
        for one, other in pairs
    )


async def take_slots(service):
    await service.propose(SLOTS_REGISTER, lambda _: ((0, 16383, "s"),))


@pytest.mark.parametrize("seed", range(4))
async def test_any_address_of_a_name_will_do(site, seed):
    first = await site.start("first", *at(2))
    await take_slots(first)
    site.records["cache"] = Random(seed).sample(["::1", *at(2, 3, 9)], 4)
    joining, meeting = await site.start("joining", *at(3), "cache"), await site.start("meeting", *at(4))
    await until(lambda: are_together([first, joining]))
    await meeting.meet("cache", site.bus_port)
    await until(lambda: are_together([first, joining, meeting]))


async def test_a_member_listens_where_its_client_ports_do_if_its_name_has_both_families(site):
    site.records["me"] = ["::1", *at(2)]
    assert [(await site.start("me", "me")).core.meta.host] == at(2)


@pytest.mark.parametrize("bind", [("::1", *at(2)), (*at(2), "::1")])
@pytest.mark.parametrize("records", [("::1", *at(2)), (*at(2), "::1")])
async def test_with_both_families_bound_the_resolver_chooses_as_for_older_members(site, records, bind):
    site.records["me"] = records
    assert (await site.start("me", "me", bind=bind)).core.meta.host == records[0]


@pytest.mark.parametrize("seeds", [["cache"], at(3, 2)])
async def test_a_new_member_passes_a_removed_one_that_has_no_list_of_seeds(site, seeds):
    first = await site.start("first", *at(2))
    await take_slots(first)
    removed = await site.start("removed", *at(3, 2))
    await until(lambda: are_together([first, removed]))
    await first.remove(removed.id)
    await until(lambda: removed.cluster_id != first.cluster_id)
    alone_in = removed.cluster_id

    site.records["cache"] = at(3, 2)
    new = await site.start("new", *at(4), *seeds)
    await until(lambda: are_together([first, new]))
    assert (removed.cluster_id, list(removed.topology.members)) == (alone_in, [removed.id])


@pytest.mark.extended
async def test_groups_that_have_formed_behind_one_name_merge(site):
    site.records = {"here": at(2, 3), "there": at(4, 5)}
    services = [await site.start(host, host, name) for name, hosts in site.records.items() for host in hosts]
    await until(lambda: are_together(services[:2]) and are_together(services[2:]))
    site.records = dict.fromkeys(site.records, at(2, 3, 4, 5))
    await until(lambda: are_together(services))


@pytest.mark.parametrize(
    "seed",
    [pytest.param(each, marks=pytest.mark.long if each else pytest.mark.extended) for each in range(6)],
)
async def test_members_with_new_addresses_meet_when_the_names_follow(site, seed):
    """At first each pair finds only itself. Another cluster may have one of the old addresses."""
    rng = Random(seed)
    async with trio.open_nursery() as before:
        old = [await site.start(f"m{n}", *at(2 + n, 2), nursery=before) for n in range(4)]
        await until(lambda: are_together(old))
        await take_slots(old[0])
        await until(lambda: all(each.topology.ranges() for each in old))
        before.cancel_scope.cancel()
    foreign = await site.start("foreign", *at(2))
    await take_slots(foreign)

    site.records = {"pair0": at(12), "pair1": at(14), "outdated": at(rng.choice([2, 3]))}
    services = [
        await site.start(f"m{n}", *at(12 + n), *rng.sample(["outdated", f"pair{n // 2}", "late"], 3))
        for n in range(4)
    ]
    await until(lambda: are_together(services[:2]) and are_together(services[2:]))
    empty = await site.start("empty", *at(20))
    site.records["late"] = at(20, 12 + rng.randrange(4))
    await until(lambda: are_together(services) and not any(each.join_error for each in services), within_s=30)
    assert [len(each.topology.members) for each in (foreign, empty)] == [1, 1]
