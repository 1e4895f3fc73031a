"""Kills most of a cluster, and watches its recovery."""

import signal
from collections.abc import Callable, Iterable
from pathlib import Path

import redis
import trio
from redis.backoff import NoBackoff
from redis.retry import Retry

from client.inspection.survivors import survey_members
from client.topology import Address
from deploy.local.record import read_record
from deploy.processes import is_alive, send_signal
from gossip.votes import VOTERS, VoterSet
from tests.cluster.access import HOST, connect, logged_in
from tests.cluster.local import LocalCluster
from tests.support.waiting import wait_until

WITHIN_S = 60


def ask(port: int, *words: object, **options: object):
    with connect(port, socket_timeout=30, retry=Retry(NoBackoff(), 0), **options) as client:
        return client.execute_command(*words)


def eventually(condition: Callable[[], object], what: str, cluster: LocalCluster | None = None):
    def holds():
        try:
            return condition()
        except redis.RedisError:
            return False

    return wait_until(holds, what, within_s=WITHIN_S, describe=cluster and cluster.logs)


def survey(port: int):
    with logged_in(port):
        return trio.run(survey_members, Address(HOST, port))


def choose_survivors(cluster: LocalCluster) -> list[int]:
    """One node of each shard, in slot order. With the router they are at most two of five voters."""

    def voters() -> VoterSet | None:
        found = VoterSet.from_value(next(iter(survey(cluster.port).reports.values())).decided[VOTERS])
        return found if len(found.voters) == 5 and not found.joining else None

    voting, view = wait_until(voters, "five voters", within_s=WITHIN_S).voters, cluster.whole()
    shards = [[*view.replicas_of(primary.id), primary] for primary in view.primaries()]
    return [min(lines, key=lambda line: line.id in voting).address.port for lines in shards]


def kill(directory: Path, ports: Iterable[int]) -> None:
    keys = [each.key for each in read_record(directory).started if each.port in ports]
    for key in keys:
        send_signal(key, signal.SIGKILL)
    wait_until(lambda: not any(map(is_alive, keys)), "they have ended")
