"""A switch makes nothing worse without a word, and the way back never costs the old server its data."""

import os
import signal

import pytest
import redis

from client.errors import Failed
from deploy.commands.screen import Screen
from deploy.following import bridge as bridging
from tests.cluster.group import running_group
from tests.cluster.local import grapevine, running_cluster, up
from tests.deploy.following.sides import Peer, ask, url
from tests.support.foreign_module import foreign_module
from tests.support.oracle import NodeServer
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, needs(SYSTEM), pytest.mark.extended]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory, settings = tmp_path_factory.mktemp("new"), ("appendonly=no", "save=")
    with running_cluster(directory, shards=1, replicas=0, secured=False, settings=settings) as running:
        yield running


@pytest.fixture
def new(cluster):
    ask(cluster.port, "FOLLOW STOP FORCE; FLUSHALL; CONFIG SET maxmemory 0")
    return cluster.port


def has_link(server):
    return ask(server.port, "INFO replication")["master_link_status"] == "up"


def move_in(follow, old, new):
    follow(new, url(old.port))
    said = follow(new, "--finish")
    wait_until(lambda: has_link(old))
    return said


def restart(cluster):
    assert grapevine("down", "--dir", str(cluster.directory)).returncode == 0
    assert up(cluster).returncode == 0


def test_the_old_server_does_not_copy_a_cluster_that_has_restarted_empty(cluster, new, follow):
    with Peer("--appendonly", "yes") as old:
        ask(old.port, "MSET a 1 b 2")
        assert "memory only" in move_in(follow, old, new)
        restart(cluster)
        ask(new, "SET fresh 1")
        wait_until(lambda: "errorstat_NOMASTERLINK" in ask(new, "INFO errorstats"))
        assert "--release keeps" in follow(new, url(old.port), "--back", status=1)
        assert "only copy" in follow(new, url(old.port), "--release")
        ask(old.port, "CONFIG SET min-replicas-to-write 0; SET c 3")
        assert sorted(ask(old.port, "KEYS *")) == [b"a", b"b", b"c"]
        assert "way-back" not in str([ask(old.port, "CONFIG GET master*"), ask(new, "ACL USERS")])
        follow(new, url(old.port), "--back", "--replace")
        assert ask(old.port, "KEYS *") == [b"fresh"]


@pytest.mark.long
def test_the_old_server_does_not_copy_an_older_snapshot(tmp_path, follow):
    files = ("appendonly=no", "save=900 1")
    with (
        Peer() as old,
        running_cluster(tmp_path, shards=1, replicas=0, restart=False, secured=False, settings=files) as new,
    ):
        ask(old.port, "SET a 1")
        ask(new.port, "SAVE")
        move_in(follow, old, new.port)
        ask(new.port, "SET b 1")
        wait_until(lambda: ask(old.port, "GET b"))
        os.kill(new.pid(new.port), signal.SIGKILL)
        restart(new)
        ask(new.port, "SET fresh 1; CONFIG RESETSTAT")
        wait_until(lambda: "errorstat_NOMASTERLINK" in ask(new.port, "INFO errorstats"))
        assert sorted(ask(old.port, "KEYS *")) == [b"a", b"b"]


@pytest.mark.parametrize("more", [[], ["--no-way-back"]], ids=["following", "fenced"])
def test_going_back_replaces_no_data_unasked_or_twice(more, new, follow, monkeypatch):
    with Peer("--maxmemory", "90mb", "--maxmemory-policy", "allkeys-lru") as old:
        back = (url(old.port), "--back", "--replace", *more)
        with monkeypatch.context() as patch:
            patch.setattr(Screen, "goes_on", lambda _screen, **_: False)
            follow(new, *back, status=1)
        assert ask(old.port, "SET early 1")
        assert follow(new, *back).count("evicts any key") == 1
        ask(old.port, "SET late 1")
        assert "no writes to hand over" in follow(new, *back, status=1)
        assert ask(old.port, "INCR late") == 2


@pytest.mark.long
@pytest.mark.parametrize("files", [("appendonly=yes",), ("appendonly=no", "save=900 1")], ids=["aof", "rdb"])
def test_the_way_back_outlives_restarts_with_files(files, tmp_path, follow):
    with Peer() as old, running_cluster(tmp_path, shards=1, replicas=0, secured=False, settings=files) as new:
        move_in(follow, old, new.port)
        for name in "ab":
            restart(new)
            ask(new.port, f"SET {name} 1")
            wait_until(lambda name=name: has_link(old) and ask(old.port, f"GET {name}"))


@pytest.mark.long
@pytest.mark.parametrize("server", [Peer, NodeServer])
def test_the_way_back_outlives_a_failover(server, tmp_path, follow):
    with server() as old, running_group(tmp_path, replicas=1) as group:
        move_in(follow, old, group.primary)
        replica = ask(group.reader, "INFO server")["tcp_port"]
        ask(replica, "GRAPEVINE CLUSTER FAILOVER")
        wait_until(lambda: ask(replica, "ROLE")[0] == b"master")
        ask(replica, "SET later 1")
        wait_until(lambda: has_link(old) and ask(old.port, "GET later"))


def test_a_switch_asks_and_does_not_evict_what_the_source_keeps(new, follow, monkeypatch):
    with Peer() as old:
        ask(old.port, "DEBUG POPULATE 3000 key 1000")
        follow(new, url(old.port))
        ask(new, "CONFIG SET maxmemory 2800kb maxmemory-policy allkeys-s3fifo")
        assert "[memory]" in follow(new, url(old.port), "--check", status=1)
        for more in (["--dry-run"], []):
            assert "--accept memory" in follow(new, "--finish", *more, status=1)
        ask(new, "CONFIG SET maxmemory 9mb")
        follow(new, "--finish", "--dry-run")
        with monkeypatch.context() as patch:
            patch.setattr(Screen, "goes_on", lambda _screen, **_: False)
            assert "evicts any key" in follow(new, "--finish", status=1)
        assert ask(old.port, "SET still 1")
        follow(new, "--finish", "--no-way-back")
        assert ask(new, "DBSIZE") == 3001


def test_the_proxy_of_a_fenced_cluster_names_the_new_address(cluster, new):
    ask(new, "FOLLOW FENCE elsewhere:6379")
    for db in (0, 1):
        for write in ("SET a 1", "MSET a 1 b 2", "BRPOP a 0", "MULTI; INCR a; EXEC"):
            with pytest.raises(redis.ReadOnlyError, match="write to elsewhere"):
                ask(cluster.proxy_port, write, db=db)


def test_a_dry_run_refuses_what_the_command_refuses(new, follow):
    with Peer() as old, Peer("--databases", "99") as stranger:
        ask(stranger.port, "SET a 1", db=98)
        follow(new, url(old.port))
        other = url(stranger.port)
        for line in ("--promote", *(f"{other} --{each}" for each in ("finish", "back", "release", "force"))):
            follow(new, *line.split(), "--dry-run", status=1)
            follow(new, *line.split(), status=1)


def test_going_back_to_a_replicas_address_promotes_its_primary(new, follow):
    with Peer() as old, Peer("--replicaof", "127.0.0.1", str(old.port)) as replica:
        wait_until(lambda: has_link(replica))
        move_in(follow, old, new)
        ask(new, "SET later 1")
        wait_until(lambda: has_link(replica) and ask(replica.port, "GET later"))
        follow(new, url(replica.port), "--back", "--no-way-back")
        assert ask(old.port, "SET a 1")
        assert ask(replica.port, "REPLICAOF NO ONE; SET a 1")


@pytest.mark.long
def test_a_bridge_spares_other_data_and_goes_on_after_a_failure(cluster, new, follow, tmp_path, monkeypatch):
    async def first_only(source, follower, options, switch=bridging.switch):
        if source.seeds[0].port != new:
            raise Failed("it was interrupted")
        return await switch(source, follower, options)

    with Peer() as old, Peer() as stranger, running_group(tmp_path, "--set=save=", replicas=0) as bridge:
        back = ("--back", "--through", url(bridge.primary))
        move_in(follow, old, new)
        ask(stranger.port, "SET own 1")
        assert "lost its data" in follow(new, url(stranger.port), *back, status=1)
        ask(cluster.proxy_port, "RPUSH jobs a", db=1)
        assert "no cutover has fenced" in follow(new, url(stranger.port), *back, status=1)
        assert "--through" in follow(new, url(old.port), "--back", status=1)
        with monkeypatch.context() as patch:
            patch.setattr(bridging, "switch", first_only)
            assert "Repeat the command" in follow(new, url(old.port), *back, status=1)
            assert grapevine("down", "--dir", str(tmp_path)).returncode == 0
            bridge.up()
            assert "the bridge has lost" in follow(new, url(old.port), *back, status=1)
            follow(new, "--promote", "--force")
            assert "Repeat the command" in follow(new, url(old.port), *back, status=1)
        follow(new, url(old.port), *back, "--no-way-back")
        assert (ask(old.port, "KEYS *"), ask(old.port, "RPOP jobs", db=1)) == ([], b"a")
        with pytest.raises(redis.ReadOnlyError, match=str(old.port)):
            ask(new, "SET late 1")


@pytest.mark.long
@needs("redis-8")
def test_a_bridge_spares_the_keys_that_were_left_behind(new, follow, tmp_path):
    with (
        Peer(*foreign_module(tmp_path), name="redis-8") as old,
        running_group(tmp_path / "bridge", replicas=0) as bridge,
    ):
        kind = ask(old.port, "SET a 1; FOREIGN.SET f; TYPE f", db=1).decode()
        follow(new, url(old.port), "--skip-types", kind, "--force")
        follow(new, "--finish")
        assert kind in follow(new, url(old.port), "--back", "--through", url(bridge.primary), status=1)
        assert ask(old.port, "EXISTS f", db=1)


def test_scale_warns_that_the_old_server_copies_only_one_shard(cluster, new, follow):
    def warns(*where):
        done = grapevine("scale", "--shards", "2", "--dry-run", *where)
        assert done.returncode == 0, done.stderr
        return "copies only this shard" in " ".join((done.stdout + done.stderr).split())

    with Peer() as old:
        move_in(follow, old, new)
        assert warns("--dir", str(cluster.directory))
        assert warns("--url", url(new))
        follow(new, url(old.port), "--release")
        wait_until(lambda: not warns("--url", url(new)))
