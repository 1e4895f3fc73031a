"""Members that are away for about as long as the others remember them, with seconds in place of the hour."""

from random import Random

import pytest

from chaos.sim.membership import Network
from gossip.config import GossipConfig
from gossip.members import LISTED
from gossip.messages import record_from_plain, record_to_plain

KEEP_MS = 30_000


def network(seed: int) -> Network:
    net = Network(6, seed, GossipConfig(dead_keep_ms=KEEP_MS, exchange_interval_ms=2_000), voters=3)
    for station in net.stations.values():
        station.core.set_decided(net.voters, 0, 0, net.voters.__contains__)
    net.introduce_everybody()
    return net


@pytest.mark.parametrize("away", [[5], [4, 5], [0, 5]])
@pytest.mark.parametrize("keeps", [1.3, 2.5])
def test_all_list_each_other_soon_after_a_partition_of_any_length(away, keeps) -> None:
    net = network(1)
    net.partition(away, [each for each in net.stations if each not in away])
    net.run(int(keeps * KEEP_MS))
    net.heal()
    net.run(15_000)
    assert net.all_alive()


@pytest.mark.parametrize("seed", range(3))
def test_a_dead_member_is_forgotten_however_often_the_others_restart(seed: int) -> None:
    net, rng = network(seed), Random(seed)
    net.kill(5)
    for number in rng.choices(range(5), k=6):
        net.run(rng.randrange(KEEP_MS // 3, KEEP_MS))
        before = net.stations[number].core
        saved = tuple(record_from_plain(record_to_plain(each)) for each in before.records()[1:])
        core = net.add(number, before.incarnation + 1).core
        core.resume(saved, net.now_ms)
        core.announce(net.now_ms)
        net.act(number)
    assert not any(net.status(number, 5) in LISTED for number in range(5))
