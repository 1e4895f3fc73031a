"""Following harms neither the source nor the last copy."""

import pytest
import trio

from client.ports import free_port
from foundation.slots import slot_of
from gossip.follow_setting import FollowSetting
from node.follow import control
from node.follow.wipe_guard import Origin, guarded_slots, looks_emptied, origins_of, with_origin
from tests.node.follow.clusters import Peer, ask, refusal, run, start_ours, until_reply
from tests.support.certificates import Authority
from tests.support.in_process import call, pipeline
from tests.support.peers import SYSTEM, needs, program
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.oracle, needs(SYSTEM)]


def test_only_a_first_copy_or_a_known_history_may_drop_keys() -> None:
    setting = with_origin(
        Origin("new", "h:2", 0b0110), with_origin(Origin("old", "h:1", 0b0011), FollowSetting())
    )
    origins = origins_of(FollowSetting.from_data(setting.to_data()))
    assert origins == [("old", "h:1", 0b0001), ("new", "h:2", 0b0110)]
    assert guarded_slots(0b1111, ["new"], origins, replaces=False) == 0b1001
    assert guarded_slots(0b1111, ["new"], origins, replaces=True) == 0b0001
    assert [looks_emptied(*counts) for counts in ((5, 0, 0), (5, 0, 900), (500, 9, 900), (500, 50, 50))] == [
        True, False, True, False,
    ]  # fmt: skip


@pytest.mark.extended
async def test_the_copy_of_an_emptied_source_survives_lost_positions_and_scaling(nursery, tmp_path) -> None:
    new = await start_ours(nursery, tmp_path, 2)
    with Peer(SYSTEM) as old:
        await run(old.address, "DEBUG POPULATE 3000")
        await run(new.address, f"FOLLOW START {old.address} REPLACE")
        await new.caught_up()
        await pipeline(old.address, "CLIENT KILL TYPE replica", "FLUSHALL", "DEBUG CHANGE-REPL-ID")

        async def all_links_stop() -> None:
            await until(
                lambda: not new.keys() or all("lost its data" in each.error for each in new.statuses()),
                describe=new.statuses,
            )
            assert not any(each.in_sync for each in new.statuses())
            await until(lambda: new.keys() <= 3000)
            assert new.keys() == 3000

        await all_links_stop()
        await run(new.address, f"CLUSTER MIGRATESLOTS SLOTSRANGE 0 4000 NODE {new.nodes[1].service.id}")
        await until(lambda: new.statuses()[0].slots < 8000)
        for node in new.nodes:  # as after a start from a snapshot file
            node.follow._follower.positions.forget(-1)
            node.follow._follower.checkpoint()
        await run(new.address, f"FOLLOW START {old.address}")
        await all_links_stop()
        await run(new.address, f"FOLLOW START {old.address} REPLACE")
        await until(lambda: not new.keys(), describe=new.statuses)


@pytest.mark.extended
async def test_a_flush_right_after_a_server_gained_slots_is_obeyed(nursery, tmp_path) -> None:
    options = SYSTEM, "--cluster-enabled", "yes"
    with Peer(*options) as one, Peer(*options) as two:
        await run(one.address, "CLUSTER ADDSLOTSRANGE 0 9999", f"CLUSTER MEET 127.0.0.1 {two.port}")
        await run(two.address, "CLUSTER ADDSLOTSRANGE 10000 16383")
        new = await start_ours(nursery, tmp_path, 2)
        for peer in (one, two):
            await until_reply(peer, "CLUSTER INFO", b"state:ok")
        first, second = [(await call(peer.address, "CLUSTER MYID")).decode() for peer in (one, two)]
        await run(one.address, "SET b 1", "SET c 1")
        await run(new.address, f"FOLLOW START {one.address}")
        await new.caught_up()
        slot = slot_of(b"b")
        await run(two.address, f"CLUSTER SETSLOT {slot} IMPORTING {first}")
        await run(one.address, f"CLUSTER SETSLOT {slot} MIGRATING {second}")
        await run(one.address, f"MIGRATE 127.0.0.1 {two.port} b 0 5000")
        await pipeline(two.address, f"CLUSTER SETSLOT {slot} NODE {second}", "FLUSHALL")
        await run(one.address, f"CLUSTER SETSLOT {slot} NODE {second}")
        await new.caught_up()
        assert [await ask(new.address, "GET", key) for key in "bc"] == [None, b"1"]


async def test_start_is_refused_while_a_shard_may_have_keys(nursery, tmp_path, monkeypatch) -> None:
    new = await start_ours(nursery, tmp_path, 2)
    await run(new.addresses[1], "SET a 1")

    async def silence(_member, _words) -> None:
        return None

    monkeypatch.setattr(new.nodes[0].follow, "peers", type("Silent", (), {"ask": staticmethod(silence)}))
    monkeypatch.setattr(control, "SPREAD_MS", 100)
    assert "does not reply" in await refusal(new.address, f"FOLLOW START 127.0.0.1:{free_port()} NOCHECK")
    assert {each.mode for each in new.statuses()} == {"none"}


async def test_a_ticket_that_was_replaced_or_called_off_changes_nothing(nursery, tmp_path) -> None:
    old, new = await start_ours(nursery, tmp_path, 1), await start_ours(nursery, tmp_path, 1)
    assert "follows no source" in await refusal(new.address, "FOLLOW TICKET 1")
    await run(new.address, f"FOLLOW START {old.address}", "FOLLOW TICKET 1")
    assert await call(new.address, "FOLLOW TICKET 2") == [b"2", b"1"]
    assert "has no writes" in await refusal(new.address, "FOLLOW FENCE x TICKET 5")
    assert "another command" in await refusal(new.address, "FOLLOW STOP FORCE TICKET 1")
    await run(old.address, "FOLLOW FENCE x TICKET 1", "FOLLOW FENCE x TICKET 2 1")
    for line in ("FOLLOW FENCE y TICKET 9", "FOLLOW FENCE x TICKET 1", "FOLLOW STOP TICKET 1"):
        assert "another command" in await refusal(old.address, line)
    await run(old.address, "FOLLOW STOP TICKET 2", "FOLLOW STOP TICKET 3")
    assert "called off" in await refusal(old.address, "FOLLOW FENCE x TICKET 3")
    for line in ("FOLLOW FENCE x TICKET", "FOLLOW STOP TICKET 0", "FOLLOW STOP FORCE 1", "FOLLOW TICKET x"):
        assert (await refusal(old.address, line)).startswith("ERR")
    await run(old.address, "SET k v")


@needs("valkey-9")
@pytest.mark.long
async def test_a_valkey_cluster_with_replicas_a_password_and_tls_can_reshard(nursery, tmp_path) -> None:
    authority = Authority(tmp_path, "ca")
    certificate, key = authority.vouch("old")
    ports = [free_port() for _ in range(4)]
    options = (
        f"--cluster-enabled yes --tls-cert-file {certificate} --tls-key-file {key}"
        f" --tls-ca-cert-file {authority.file} --tls-auth-clients no --tls-port"
    ).split()
    peers = [Peer("valkey-9", *options, str(port)) for port in ports]
    with peers[0] as one, peers[1] as two, peers[2], peers[3]:
        await run(one.address, "CLUSTER ADDSLOTSRANGE 0 9999")
        await run(two.address, "CLUSTER ADDSLOTSRANGE 10000 16383")
        await run(one.address, *(f"CLUSTER MEET 127.0.0.1 {peer.port}" for peer in peers[1:]))
        ids = [(await call(peer.address, "CLUSTER MYID")).decode() for peer in peers[:2]]
        new = await start_ours(nursery, tmp_path, 1)
        for primary, replica, name in zip(peers[:2], peers[2:], ids, strict=True):
            await until_reply(replica, "CLUSTER INFO", b"state:ok")
            await run(replica.address, f"CLUSTER REPLICATE {name}")
            await until_reply(primary, "INFO replication", b"state=online")
            await until_reply(primary, "CLUSTER INFO", b"state:ok")
        await run(one.address, *(f"SET k{n} v" for n in range(300)), "HSETEX h EX 999 FIELDS 1 f v")
        for peer in peers:
            await run(peer.address, "CONFIG SET masterauth pw requirepass pw")
        words = "PASSWORD", "pw", "TLS", await trio.Path(authority.file).read_text()
        assert await ask(new.address, "FOLLOW", "START", f"127.0.0.1:{ports[0]}", *words) == b"OK"
        await new.caught_up()
        await pipeline(one.address, "AUTH pw", "CLIENT KILL TYPE replica")  # a resumed link counts as little
        await until(lambda: sum(link.partial_syncs for link in new.statuses()[0].links))
        cli = (await trio.Path(program("valkey-9")).resolve()).with_name("valkey-cli")
        reshard = f"--cluster reshard {one.address} --cluster-from {ids[0]} --cluster-to {ids[1]}"
        done = await trio.run_process(
            [cli, "-a", "pw", *reshard.split(), "--cluster-slots", "200", "--cluster-yes"],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout[-500:]
        await new.caught_up()
        losing = next(link for link in new.statuses()[0].links if link.address.endswith(str(ports[0])))
        assert (new.keys(), losing.full_syncs) == (301, 1)
        assert (await pipeline(one.address, "AUTH pw", "INCR b", "WAIT 2 300"))[-1] <= 1


async def test_only_replace_forgets_the_types_that_were_left_behind(nursery, tmp_path) -> None:
    """The list keeps the way back closed, which would delete those keys at the source."""
    new = await start_ours(nursery, tmp_path, 1)
    with Peer(SYSTEM) as old:
        for options, types in (
            ("SKIP-TYPES array", ["array"]),
            ("", ["array"]),
            ("SKIP-TYPES timeseries,array", ["array", "TSDB-TYPE"]),
            ("REPLACE", []),
        ):
            await run(new.address, f"FOLLOW START {old.address} {options}")
            assert new.statuses()[0].skip_types == types
