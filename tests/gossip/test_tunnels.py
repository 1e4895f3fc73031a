"""Real services behind a real firewall that stops UDP."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from chaos.hosts import HUB, inside, set_firewall
from gossip.messages import Codec, Envelope, News, TunnelHello, Vitals
from gossip.sealing import Keyring
from gossip.service import Service
from gossip.transport import FrameReader, connect, send_frame
from gossip.tunnels import Tunnels
from tests.cluster.namespaces import machines
from tests.gossip.village import QUICK, led_by, village
from tests.support.waiting import until

pytestmark = pytest.mark.slow

KEYS = Keyring((b"k" * 32,))


def blocked(services: list[Service]) -> list[int]:
    return [len(each.statistics().without_udp) for each in services]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("rule", "senders"),
    [
        ("INPUT -p udp -j REJECT", [2, 2, 2]),
        ("INPUT -p udp --dport {port} -j DROP", [2, 0, 0]),
        ("OUTPUT -p udp --sport {port} -j DROP", [0, 1, 1]),
    ],
    ids=["rejected", "deaf", "mute"],
)
def test_leases_and_votes_go_on_until_udp_returns(tmp_path: Path, rule: str, senders: list[int]) -> None:
    """In a process of its own, because trio's threads and kernel.py's socket would stay in the namespace."""
    words = [sys.executable, "-m", "tests.gossip.test_tunnels", tmp_path, rule, *map(str, senders)]
    with machines(0):  # skips where the process could make none
        subprocess.run(words, cwd=Path(__file__).parents[2], check=True, timeout=180)


async def lose_and_regain_udp(tmp_path: Path, rule: str, senders: list[int]) -> None:
    async with village(tmp_path, QUICK) as here:
        here.keyring = KEYS
        services = await here.with_voters(3, 3)
        primary = services[0]
        await primary.propose("shard/aa", led_by(primary.id))

        set_firewall(HUB, [rule.format(port=primary.bus_port)])
        blocked_ms = primary.now_ms()
        await primary.propose("shard/bb", led_by(services[1].id))
        await until(lambda: blocked(services) == senders)
        await until(lambda: all(each.lease_valid_until_ms() > blocked_ms + 2_000 for each in services[:2]))

        set_firewall(HUB, [])
        await until(lambda: blocked(services) == [0, 0, 0])
        assert not any(count for each in services for count in each.statistics().dropped.values())


@pytest.mark.parametrize("reason", ["plain", "cluster", "type"])
async def test_a_tunnel_is_checked_like_a_datagram(tmp_path: Path, reason: str) -> None:
    async with village(tmp_path) as here:
        service = await here.start("m0")
        if reason == "plain":
            service.use_keys(KEYS)
        codec = Codec("cc" * 20 if reason == "cluster" else service.cluster_id)
        message = News() if reason == "type" else TunnelHello("127.0.0.1", service.bus_port, False)
        async with await connect(("127.0.0.1", service.bus_port)) as stream:
            await send_frame(stream, b"")
            await send_frame(stream, codec.encode(Envelope(service.id, Vitals(0, -1, 0, 0), message)))
            with trio.fail_after(4):
                assert await stream.receive_some() == b""
        await until(lambda: service.statistics().dropped.get(reason) == 1)


async def test_a_datagram_that_waits_for_its_tunnel_stays_in_its_cluster(tmp_path: Path) -> None:
    """The next cluster would take its votes and registers for its own."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = listener.socket.getsockname()
    async with listener, village(tmp_path) as here, trio.open_nursery() as nursery:
        service, codec = await here.start("m0"), Codec("aa" * 20)
        speak = service.core.detector.envelope
        tunnels = Tunnels(replace(service._tunnel_host(), codec=codec), nursery)
        tunnels.heard(speak(TunnelHello(*address, True)), address, by_udp=False)
        tunnels.sent(speak(News()), address)
        codec.cluster = "bb" * 20
        tunnels.sent(speak(News()), address)

        async with await listener.accept() as stream:
            reader = FrameReader(stream, 2_000)
            _empty, _hello, before, after = [await reader.next() for _ in range(4)]
        for cluster, datagram in (("aa" * 20, before), ("bb" * 20, after)):
            assert datagram is not None
            assert Codec(cluster).decode(datagram, 2_000).message == News()


if __name__ == "__main__":
    with machines(0), inside(HUB):
        trio.run(lose_and_regain_udp, Path(sys.argv[1]), sys.argv[2], [*map(int, sys.argv[3:])])
