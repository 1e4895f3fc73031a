"""Where clients are sent to, byte for byte as a real redis-server words it."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from client.ports import free_port
from gossip.membership import Contact
from gossip.topology import MemberView, ShardView, Topology
from gossip.votes import VoterSet
from node.network.endpoints import redirection
from tests.support.oracle import Ours, RedisServer, compare_exactly
from tests.support.peers import SYSTEM, needs
from tests.support.protocol import parse_reply
from tests.support.waiting import wait_until

PREFERRED = ["ip", "hostname", "unknown-endpoint"]


def lone(server: RedisServer, hostname: str) -> Topology:
    """What the real server knows of itself."""
    with server.connect() as wire:
        me = parse_reply(wire.call(b"CLUSTER", b"MYID"))[0]
    assert isinstance(me, bytes)
    member = MemberView(me.decode(), "127.0.0.1", server.port, 1, shard_id="s", hostname=hostname)
    return Topology.build(
        version=1,
        cluster_id="c",
        members={member.id: member},
        shards={"s": ShardView("s", member.id, (member.id,), 1)},
        ranges=((0, 99, "s"), (200, 16383, "s")),
        voter_set=VoterSet(1, (member.id,)),
    )


@pytest.mark.parametrize("hostname", ["", "one.example"])
@pytest.mark.oracle
@needs(SYSTEM)
def test_slots_and_shards(hostname: str) -> None:
    options = ["--cluster-enabled", "yes", "--cluster-port", str(free_port())]
    with RedisServer(*options, "--cluster-announce-hostname", hostname) as server, server.connect() as theirs:
        assert theirs.call(*b"CLUSTER ADDSLOTSRANGE 0 99 200 16383".split()) == b"+OK\r\n"
        theirs.call(*b"CONFIG SET cluster-announce-ip 127.0.0.1".split())
        wait_until(lambda: b"127.0.0.1" in theirs.call(b"CLUSTER", b"SLOTS"))
        ours = Ours("cluster-enabled=yes")
        topology = lone(server, hostname)
        (me,) = topology.members
        for preferred in PREFERRED:
            theirs.call(b"CONFIG", b"SET", b"cluster-preferred-endpoint-type", preferred.encode())
            service = SimpleNamespace(client_topology=topology)
            health = SimpleNamespace(as_shown=lambda shown: shown)
            ours.cluster = SimpleNamespace(
                service=service, health=health, id=me, preferred_endpoint=preferred
            )
            for resp in (b"2", b"3"):
                theirs.call(b"HELLO", resp)
                ours.call(b"HELLO", resp)
                if hostname or preferred != "hostname":
                    compare_exactly(ours, theirs, [b"CLUSTER", b"SLOTS"], [b"CLUSTER", b"SHARDS"])
                else:  # we give the address where Redis gives `?`
                    its = theirs.call(b"CLUSTER", b"SLOTS").replace(b"$1\r\n?\r\n", b"$9\r\n127.0.0.1\r\n")
                    assert ours.call(b"CLUSTER", b"SLOTS") == its


@pytest.mark.oracle
@needs(SYSTEM)
def test_links_have_the_same_fields() -> None:
    def server() -> RedisServer:
        return RedisServer("--cluster-enabled", "yes", "--cluster-port", str(free_port()))

    with server() as one, server() as other, one.connect() as theirs, other.connect() as there:
        bus = parse_reply(there.call(*b"CONFIG GET cluster-port".split()))[0][1]  # type: ignore[index]
        theirs.call(b"CLUSTER", b"MEET", b"127.0.0.1", b"%d" % other.port, bus)  # type: ignore[arg-type]
        wait_until(lambda: theirs.call(b"CLUSTER", b"LINKS") != b"*0\r\n")
        ours = Ours("cluster-enabled=yes")
        link = Contact("f" * 40, ("127.0.0.1", 1), "alive", 5, 5)
        service = SimpleNamespace(links=lambda: (link,))
        ours.cluster = SimpleNamespace(service=service, pongs_ms=lambda _: {link.member_id: 5})  # type: ignore[assignment]
        for resp in (b"2", b"3"):
            theirs.call(b"HELLO", resp)
            ours.call(b"HELLO", resp)
            mine, its = (parse_reply(each.call(b"CLUSTER", b"LINKS"))[0][0] for each in (ours, theirs))  # type: ignore[index]
            assert type(mine) is type(its)
            assert [type(item) for item in mine] == [type(item) for item in its]
            assert list(mine)[::2] == list(its)[::2] if resp == b"2" else list(mine) == list(its)


def test_redirections_follow_the_preferred_type() -> None:
    six = MemberView("a", "::1", 7000, 17000, hostname="one.example")
    assert [redirection(six, preferred) for preferred in PREFERRED] == [
        b"::1:7000",
        b"one.example:7000",
        b":7000",
    ]
    assert redirection(MemberView("a", "10.0.0.1", 7000, 17000), "hostname") == b"10.0.0.1:7000"
