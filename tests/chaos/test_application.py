"""The lifecycle test's application: a real Redis keeps its promises, and it notices the broken ones."""

import os
import signal
import time
from contextlib import closing
from random import Random
from threading import Thread

import pytest
import redis

from chaos.lifecycle.application.journal import TIMEOUT_S, Journal
from chaos.lifecycle.application.parts import PARTS, Records
from chaos.lifecycle.application.run import Application
from chaos.lifecycle.application.terms import Harm, Server
from chaos.lifecycle.model import Failure
from tests.cluster.local import grapevine, running_cluster
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.mark.oracle
@pytest.mark.extended
@needs(SYSTEM)
def test_a_frozen_redis_keeps_every_promise():
    with RedisServer() as peer, redis.Redis(port=peer.port) as admin:
        admin.config_set("requirepass", "secret")
        with Application(
            Server("127.0.0.1", peer.port, "secret"), Harm.FAILURE | Harm.STALL, has_neighbours=True
        ) as application:
            application.start()
            os.kill(peer.pid, signal.SIGSTOP)
            time.sleep(2 * TIMEOUT_S)
            os.kill(peer.pid, signal.SIGCONT)
            assert "timeouts" in application.finish()
        assert admin.info("keyspace") == {}


@pytest.mark.oracle
@needs(SYSTEM)
@pytest.mark.parametrize(
    ("part", "database", "pattern", "damage", "verdict"),
    [
        ("backlog", 1, "*", "LPOP {} 20", "jobs are lost"),
        ("backlog", 1, "*", "LPUSH {} 0", "job 0 came 2 times"),
        ("backlog", 1, "*", "LPUSH {} -1", "its push was refused"),
        ("records", 1, "*", "SET {} 1", "went back from version 2 to 1"),
        ("cache", 0, "*", "PERSIST {}", "has no TTL"),
        ("scans", 0, "*:hash", "DEL {}", "HSCAN in database 0 missed"),
    ],
)
def test_damage_behind_its_back_is_found(part, database, pattern, damage, verdict):
    others = {each.name for each in PARTS} - {part}
    with (
        RedisServer() as peer,
        redis.Redis(port=peer.port, db=database, decode_responses=True) as admin,
        # Several routers excuse only a write that has timed out.
        Application(
            Server("127.0.0.1", peer.port, has_several_routers=True), Harm.NONE, without=others
        ) as application,
    ):
        application.start()
        for name in admin.keys(pattern):
            admin.execute_command(*damage.format(name).split())
        application.progress()
        with pytest.raises(Failure, match=verdict):
            application.finish()


@pytest.mark.oracle
@needs(SYSTEM)
@pytest.mark.parametrize(
    ("has_several_routers", "damage", "is_excused"),
    [(True, "SET {} 1", True), (True, "DEL {}", False), (False, "SET {} 1", False)],
)
def test_only_several_routers_excuse_a_write_that_has_timed_out(has_several_routers, damage, is_excused):
    with RedisServer() as peer, redis.Redis(port=peer.port, decode_responses=True) as admin:
        server = Server("127.0.0.1", peer.port, has_several_routers=has_several_routers)
        with closing(Journal(server, Harm.NONE)) as journal:
            records = Records(journal, Random(1))
            writing = Thread(target=records.steps()[0])
            admin.client_pause(60_000, all=False)
            writing.start()
            wait_until(journal.timeouts_s, "a timeout of the first version")
            admin.client_unpause()
            writing.join()

            (name,) = admin.keys()
            admin.execute_command(*damage.format(name).split())
            records.judge()

    assert journal.counts["overwritten by a late write"] == is_excused
    assert ("went back" in journal.faults.get("records", "")) != is_excused


@pytest.mark.long
def test_planned_operations_cost_nothing_with_asynchronous_replication(tmp_path):
    """The lifecycle test cannot run with this default, because its failures would lose writes."""
    with running_cluster(tmp_path, settings=("appendonly=no",), secured=False) as cluster:
        for operation in ("restart", "scale --shards 1", "scale --shards 2"):
            with Application(
                Server("127.0.0.1", cluster.proxy_port), Harm.NONE, has_neighbours=True
            ) as application:
                application.start()
                done = grapevine(*operation.split(), "--dir", str(tmp_path), timeout_s=300)
                assert done.returncode == 0, done.stdout + done.stderr
                assert "jobs" in application.finish()
