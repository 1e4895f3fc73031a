"""A node on arm64 gives the replies of one on x86-64, and each can be the other's replica."""

import pickle
import sys
from contextlib import contextmanager
from random import Random
from subprocess import PIPE

import pytest
import redis

from chaos.launching import AttachedProcess, ServerProcess
from client.ports import free_port
from tests.support.collections_oracle import Rolled, families
from tests.support.pages import ROOT
from tests.support.processes import has_loaded
from tests.support.seeds import one_seed
from tests.support.waiting import wait_until
from tests.systems import arithmetic
from tests.systems.arm64 import Arm64
from tests.systems.transcript import transcript

pytestmark = pytest.mark.systems

STEPS = 3_000
NODE = ("grapevine.py", "node")
START_S = 180


@pytest.fixture(scope="module")
def arm(tmp_path_factory):
    return Arm64(tmp_path_factory.mktemp("arm64"))


def encoded(requests):
    return [[word if isinstance(word, bytes) else str(word).encode() for word in each] for each in requests]


@pytest.fixture(scope="module")
def emulated(arm):
    """One process for all transcripts, because its imports take long under qemu."""
    command = arm.command("python3", "-m", "tests.systems.transcript")
    with AttachedProcess(command, stdin=PIPE, stdout=PIPE, text=False, cwd=arm.checkout) as process:
        yield process
        process.stdin.close()


def check_same_replies(emulated, steps):
    """Returns them."""
    pickle.dump(steps, emulated.stdin)
    emulated.stdin.flush()
    there = pickle.load(emulated.stdout)
    here = transcript(steps)

    differing = [each for each in zip(steps, here, there, strict=True) if each[1] != each[2]]
    shown = "\n".join(
        f"{step!r:.200}\n  {own!r:.200}\n  {other!r:.200}" for step, own, other in differing[:20]
    )
    assert len(differing) == 0, shown
    return here


@contextmanager
def serving(command, checkout, directory):
    """Yields a client, and the server's port."""
    port = free_port()
    directory.mkdir()
    argv = [*command, "--port", str(port), "--dir", str(directory)]
    with ServerProcess(directory.name, argv, directory / "log", cwd=checkout) as server:
        server.wait_ready(lambda: has_loaded(port), START_S)
        with redis.Redis("127.0.0.1", port, protocol=2, socket_timeout=START_S) as client:
            client.response_callbacks.clear()
            yield client, port


def contents(client):
    def value(key):
        match client.type(key):
            case b"hash":
                return sorted(client.hgetall(key))
            case b"vectorset":  # each node builds its own graph
                return client.execute_command("VSIM", key, "ELE", 0, "WITHSCORES", "TRUTH", "COUNT", 99)[1::2]
        return client.dump(key)

    return {key: value(key) for key in client.keys("*")}


@pytest.mark.parametrize("name", families())
def test_random_commands_get_the_same_replies(emulated, name):
    family, chooser = families()[name], Rolled(one_seed(1))
    steps = [family.command(chooser) for _ in range(STEPS)]
    steps = [each for each in steps if "incrbyfloat" not in repr(each).lower()]  # see `as_in_redis`

    check_same_replies(emulated, [*steps, *family.questions])


@pytest.mark.parametrize("requests", arithmetic.PORTABLE)
def test_arithmetic_gives_the_same_digits(emulated, requests):
    replies = check_same_replies(emulated, encoded(requests(Random(one_seed(1)))))

    assert [reply for reply in replies if reply[:1] in (b"-", b"")] == []


def test_what_depends_on_the_processor_in_redis_is_as_in_redis(arm, tmp_path):
    peer = arm.command("redis-server", "--ignore-warnings", "ARM64-COW-BUG")
    with (
        serving(arm.command("python3", *NODE), arm.checkout, tmp_path / "node") as (ours, _),
        serving(peer, arm.checkout, tmp_path / "redis") as (theirs, _),
    ):
        for words in arithmetic.as_in_redis(Random(one_seed(1))):
            assert ours.execute_command(*words) == theirs.execute_command(*words), words


@pytest.mark.parametrize("is_primary_on_arm", [True, False])
def test_a_replica_on_the_other_processor_has_the_same_data(arm, tmp_path, is_primary_on_arm):
    with (
        serving(arm.command("python3", *NODE), arm.checkout, tmp_path / "arm") as emulated,
        serving([sys.executable, *NODE], ROOT, tmp_path / "x86") as native,
    ):
        (primary, port), (replica, _) = (emulated, native) if is_primary_on_arm else (native, emulated)

        def write(seed):
            primary.flushall()
            for requests in (*arithmetic.PORTABLE, arithmetic.as_in_redis):
                for words in requests(Random(seed)):
                    primary.execute_command(*words)

        write(one_seed(1))
        replica.replicaof("127.0.0.1", port)
        wait_until(lambda: b"master_link_status:up" in replica.info("replication"), within_s=START_S)
        synced = contents(replica)
        assert synced == contents(primary) != {}

        # This time the replica computes the values itself.
        write(one_seed(2))
        assert primary.wait(1, 0) == 1
        assert contents(replica) == contents(primary) != synced
