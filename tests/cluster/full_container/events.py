"""What the server does beside the loads. Each event yields a function that says whether it still lasts."""

import time
from contextlib import contextmanager
from itertools import chain

from tests.cluster.full_container.servers import PATIENCE_S, PEER, connect, info
from tests.support.redis_files import redis_on
from tests.support.waiting import wait_until

RARE_SAVES = "3600 1"  # so that only an event begins a save, and a stop saves
DOCKER_STOP_S = 10


def is_writing(run):
    found = run.client.info("persistence")
    return (
        found["rdb_bgsave_in_progress"] or found["aof_rewrite_in_progress"] or found["aof_rewrite_scheduled"]
    )


@contextmanager
def _writing(run, begin, counter, status):
    def has_begun():
        return is_writing(run) or run.client.info("persistence")[counter] > before

    before = run.client.info("persistence")[counter]
    begin()
    wait_until(has_begun, "the save begins")
    run.client.config_set("save", RARE_SAVES)
    yield lambda: is_writing(run)

    wait_until(lambda: not is_writing(run), "the save ends", within_s=PATIENCE_S)
    found = run.client.info("persistence")
    assert found[status] == "ok", f"{status} is {found[status]}"
    assert found[counter] > before, f"the save has ended, and {counter} has not grown"
    if counter == "rdb_saves":
        _check_dump(run)


def _check_dump(run):
    """Redis must load it. It holds an earlier moment, so each value need only be one that was written."""
    with redis_on(run.server.directory / "dump.rdb", PEER) as port, connect(port) as client:
        for keys in run.data:
            for value in chain.from_iterable(keys.found(client)):
                assert value == keys.value(int(value[:8]), int(value[8:12])), "the dump has a damaged value"


def bgsave(run):
    return _writing(run, run.client.bgsave, "rdb_saves", "rdb_last_bgsave_status")


def save_by_rule(run):
    return _writing(run, lambda: run.client.config_set("save", "1 1"), "rdb_saves", "rdb_last_bgsave_status")


def rewrite(run):
    return _writing(run, run.client.bgrewriteaof, "aof_rewrites", "aof_last_bgrewrite_status")


@contextmanager
def full_sync(run):
    def lasts():
        return info(replica).get("master_link_status") == "down"

    with run.server.syncing() as replica:
        yield lasts
        wait_until(lambda: not lasts(), "the full sync ends", within_s=PATIENCE_S)


@contextmanager
def crash(run):
    """It follows the jobs. Replication is asynchronous, so it may cost what the replica did not have."""
    yield lambda: False
    run.counter.safe = run.counter.acknowledged
    run.server.wait_for_replica()
    run.server.crash_in_a_full_sync(run.chance.choice((0, 0.2, 0.5)))


@contextmanager
def restart(run):
    """It follows the jobs at once, while the replica may be behind."""
    yield lambda: False
    began_s = time.monotonic()
    run.server.stop()
    took_s = time.monotonic() - began_s
    assert took_s < DOCKER_STOP_S, f"the stop took {took_s:.1f} s, so Docker would have killed it"
    run.server.start()


OUTAGES = {"crash": crash, "restart": restart}
EVENTS = {
    "bgsave": bgsave,
    "save-by-rule": save_by_rule,
    "rewrite": rewrite,
    "full-sync": full_sync,
} | OUTAGES
