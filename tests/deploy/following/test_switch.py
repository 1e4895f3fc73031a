"""The switch with several followers, old Redis versions and logins."""

from contextlib import ExitStack, suppress
from functools import partial
from random import Random

import pytest
import redis
import trio

from bench.harness.writer import Writer
from client.errors import Failed
from client.ports import free_port
from deploy.following import switch as shell
from deploy.following.actions import Sleep
from deploy.following.sample import READS, SampledKey, choose, differences
from deploy.following.side import Side, survey
from deploy.following.switch_checks import is_held
from deploy.following.switch_core import SwitchCore, SwitchOptions
from tests.cluster.local import grapevine, running_cluster, up
from tests.deploy.following.sides import ask, at, url
from tests.support.oracle import NodeServer, Server
from tests.support.peers import OLDEST, SYSTEM, needs, peers, program
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, needs(SYSTEM), pytest.mark.extended]

SCRIPT = "return redis.call('incr', KEYS[1])"


class Peer(Server):
    """With only those options that Redis 5 has too."""

    def __init__(self, *options, name=SYSTEM):
        newer = () if name in OLDEST else ("--shutdown-timeout", "0", "--enable-debug-command", "yes")
        super().__init__(
            "--bind", "127.0.0.1", "--save", "", "--repl-diskless-sync-delay", "0", *newer, *options
        )
        self.name = name

    def command(self, directory):
        return [program(self.name), "--port", str(self.port), "--dir", str(directory)]


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    with ExitStack() as stack:
        start = partial(running_cluster, shards=1, replicas=0, secured=False)
        yield [stack.enter_context(start(tmp_path_factory.mktemp(name))).port for name in "bc"]


@pytest.fixture
def two(clusters, follow):
    """Two empty clusters that take writes, and the command."""
    for port in clusters:
        ask(port, "FOLLOW STOP FORCE; FLUSHALL")
    return *clusters, follow


def takes_writes(port, **options):
    with redis.Redis("127.0.0.1", port, socket_timeout=20, **options) as client:
        return _passes(lambda: client.incr("n")) or _passes(lambda: client.eval(SCRIPT, 1, "n"))


def _passes(write):
    try:
        write()
    except redis.ResponseError:
        return False
    return True


def config(port, name, **options):
    with redis.Redis("127.0.0.1", port, **options) as client:
        return client.config_get(name)[name]


def in_sync(port):
    wait_until(lambda: b'"in_sync": true' in ask(port, "FOLLOW STATUS"))


def test_a_source_hands_its_writes_to_one_follower(two):
    b, c, run = two
    with Peer() as a:
        ask(a.port, "SET k v; CONFIG SET min-replicas-max-lag 0 min-replicas-to-write 2")
        for port in (b, c):
            run(port, url(a.port))
        assert "called off" in run(c, "--finish", "--timeout", "0", status=1)
        ask(a.port, "DEBUG POPULATE 1")
        assert "called off" in run(c, "--finish", status=1)
        assert [config(a.port, f"min-replicas-{name}") for name in ("to-write", "max-lag")] == ["2", "0"]
        run(b, "--finish", "--no-way-back", "--sample", "0")
        assert "--accept fenced-source" in run(c, "--finish", status=1)
        assert [takes_writes(port) for port in (a.port, b, c)] == [False, True, False]
        assert "keeps its earlier fence" in run(c, "--finish", "--accept", "fenced-source", status=1)
        assert not takes_writes(a.port)


def test_a_chain_is_finished_from_its_head(two):
    b, c, run = two
    with Peer() as a:
        run(b, url(a.port))
        assert "must finish there first" in run(c, url(b))
        for words in ((), ("--timeout", "0")):
            assert "Finish there first" in run(c, "--finish", *words, status=1)
        assert [takes_writes(port) for port in (a.port, b, c)] == [True, False, False]
        run(b, "--finish", "--no-way-back")
        in_sync(c)
        run(c, "--finish", "--no-way-back")
        assert [takes_writes(port) for port in (a.port, b, c)] == [False, False, True]


class Killed(BaseException):
    pass


class Mortal(SwitchCore):
    """Its process ends before it learns the outcome of step `last`."""

    def __init__(self, source, follower, last):
        super().__init__(Side((at(source),)), Side((at(follower),)), SwitchOptions(sample_keys=0), Random())
        self.left = last

    def step(self, outcome, now_ms):
        if self.left < 0:
            raise Killed
        action = super().step(outcome, now_ms)
        self.left -= not isinstance(action, Sleep)
        return action


@pytest.mark.parametrize("name", peers("redis-6.2"))
def test_a_switch_that_is_killed_at_each_step_can_be_repeated(two, name):
    b, _, run = two
    with Peer(name=name) as a:
        ask(a.port, "SET k v")
        run(b, url(a.port))
        for last in range(200):
            with suppress(Killed, Failed):  # the last attempt may need fewer steps than it is granted
                trio.run(shell.run, Mortal(a.port, b, last))
            ask(a.port, "CLIENT UNPAUSE")
            if takes_writes(b):
                break
        assert (last > 15, takes_writes(a.port), takes_writes(b), ask(b, "GET k")) == (
            True,
            False,
            True,
            b"v",
        )


@pytest.mark.parametrize("name", peers(*OLDEST))
def test_the_fence_stops_scripts_before_redis_7(two, name):
    b, _, run = two
    counts = [0]

    def write(_number):
        _passes(lambda: counts.append(client.eval(SCRIPT, 1, "count")))

    with Peer(name=name) as a:
        assert "problem" not in run(b, url(a.port))
        ask(a.port, "DEBUG POPULATE 1")
        assert f"and {at(a.port)} takes writes" in run(b, "--finish", status=1)
        assert takes_writes(a.port)
        in_sync(b)
        with redis.Redis("127.0.0.1", a.port, socket_timeout=30) as client, Writer(write, every_s=0.002):
            wait_until(lambda: len(counts) > 20)
            run(b, "--finish", "--no-way-back", "--sample", "0", "--timeout", "60")
            assert not takes_writes(a.port)
        assert int(ask(b, "GET count")) == int(ask(a.port, "GET count")) == counts[-1]


@pytest.mark.parametrize("name", peers(*OLDEST))
def test_an_old_redis_gets_a_way_back_only_if_it_can_load_the_snapshot(two, name):
    b, c, run = two
    with Peer(name=name) as a:
        run(b, url(a.port))
        assert "a rollback is possible" in run(b, "--finish")
        ask(b, "SET later 1")
        wait_until(lambda: ask(a.port, "INFO replication")["master_link_status"] == "up")
        run(b, url(a.port), "--back", "--no-way-back")
        ask(a.port, "XADD s 1-1 a b")
        run(c, url(a.port))
        assert "cannot load the streams" in run(c, "--finish")
        assert (ask(a.port, "DBSIZE"), takes_writes(a.port)) == (2, False)


@pytest.mark.parametrize("name", peers(*OLDEST))
def test_scripts_that_cannot_be_fenced_or_followed_are_problems(two, name):
    b, _, run = two
    with Peer("--lua-replicate-commands", "no", name=name) as a:
        assert "[verbatim-scripts]" in run(b, url(a.port), "--check", status=1)
    with Peer("--cluster-enabled", "yes", name=name) as a:
        ask(a.port, "CLUSTER ADDSLOTS " + " ".join(map(str, range(16384))))
        wait_until(lambda: "state:ok" in str(ask(a.port, "CLUSTER INFO")))
        assert "[weak-fence]" in run(b, url(a.port))
        assert "--accept weak-fence" in run(b, "--finish", status=1)
        assert ask(a.port, "SET k v")
        assert "scripts can write" in run(b, "--finish", "--accept", "weak-fence")


@needs("redis-6.2")
def test_a_fence_that_lets_a_write_pass_calls_the_switch_off(two):
    b, _, run = two
    with Peer("--replica-read-only", "no", name="redis-6.2") as a:
        run(b, url(a.port))
        assert "still accepts a write" in run(b, "--finish", status=1)
        assert (takes_writes(a.port), takes_writes(b)) == (True, False)


def test_a_source_with_a_password_and_a_replica_has_a_way_back_from_an_open_cluster(two):
    b, _, run = two
    with Peer() as a, Peer("--masterauth", "secret", "--replicaof", "127.0.0.1", str(a.port)) as replica:
        for each in (a, replica):
            ask(each.port, "CONFIG SET masterauth secret requirepass secret")
        mine, source = partial(ask, a.port, password="secret"), f"redis://:secret@{at(a.port)}"
        wait_until(lambda: "online" in str(mine("INFO replication")))
        assert "without one" in run(b, source, "--check")
        run(b, source)
        assert "a rollback is possible" in run(b, source, "--finish")
        ask(b, "SET later 1")
        wait_until(lambda: mine("INFO replication")["master_link_status"] == "up" and mine("GET later"))
        wait_until(lambda: "online" in str(mine("INFO replication")))
        run(b, source, "--back")
        assert [config(a.port, f"master{name}", password="secret") for name in ("user", "auth")] == [
            "",
            "secret",
        ]
        assert (takes_writes(a.port, password="secret"), takes_writes(b)) == (True, False)


class Sentinel(Server):
    name = "sentinel"

    def __init__(self, primary_port):
        super().__init__()
        self._primary_port = primary_port

    def command(self, directory):
        file = directory / "sentinel.conf"
        file.write_text(
            f"port {self.port}\nbind 127.0.0.1\ndir {directory}\n"
            f"sentinel monitor old 127.0.0.1 {self._primary_port} 1\nsentinel auth-pass old secret\n"
        )
        return [program(SYSTEM), str(file), "--sentinel"]


@pytest.mark.parametrize("removed", [True, False], ids=["as documented", "forgotten"])
def test_a_move_from_sentinel_has_a_way_back_and_one_writable_side(two, removed):
    b, _, run = two
    with Peer() as a, Peer("--masterauth", "secret", "--replicaof", "127.0.0.1", str(a.port)) as replica:
        for each in (a, replica):
            ask(each.port, "CONFIG SET masterauth secret requirepass secret")
        mine, source = partial(ask, a.port, password="secret"), f"redis://:secret@{at(a.port)}"
        wait_until(lambda: "online" in str(mine("INFO replication")))
        with Sentinel(a.port) as sentinel:
            wait_until(lambda: mine("PUBSUB NUMSUB __sentinel__:hello")[1])
            assert "Sentinels watch" in run(b, source, "--check")
            run(b, source)
            if removed:
                ask(sentinel.port, "SENTINEL REMOVE old")
            assert "a rollback is possible" in run(b, source, "--finish")
            ask(b, "SET later 1")
            wait_until(lambda: mine("INFO replication")["master_link_status"] == "up" and mine("GET later"))
            if removed:
                wait_until(lambda: "online" in str(mine("INFO replication")))
                run(b, source, "--back")
            else:  # by itself, Sentinel would take a minute
                wait_until(lambda: _passes(lambda: ask(sentinel.port, "SENTINEL FAILOVER old")))
                wait_until(lambda: ask(replica.port, "ROLE", password="secret")[0] == b"master")
            writable = [takes_writes(each.port, password="secret") for each in (a, replica)]
            assert (*writable, takes_writes(b)) == (removed, False, not removed)


@needs("redis-6.2")
def test_an_aof_with_a_verbatim_script_ends_the_start_with_the_reason(tmp_path):
    options = ("--lua-replicate-commands", "no", "--appendonly", "yes", "--dir", str(tmp_path))
    with Peer(*options, name="redis-6.2") as old, redis.Redis("127.0.0.1", old.port) as client:
        client.eval(SCRIPT, 1, "n")
    before = (tmp_path / "appendonly.aof").read_bytes()
    assert b"redis.call" in before
    done = grapevine("node", "--port", str(free_port()), "--dir", str(tmp_path), "--set", "appendonly=yes")
    assert done.returncode == 1
    assert "a script instead of its writes" in done.stderr
    assert "SAVE a snapshot there" in done.stderr
    assert (tmp_path / "appendonly.aof").read_bytes() == before


@pytest.mark.long
def test_the_copy_of_an_emptied_source_survives_a_restart_from_its_snapshot(tmp_path, follow):
    settings = ("appendonly=no", "save=3600 1")
    with (
        Peer() as old,
        running_cluster(tmp_path, shards=1, replicas=0, settings=settings, secured=False) as new,
    ):
        ask(old.port, "DEBUG POPULATE 3000")
        follow(new.port, url(old.port))

        def has_stopped():
            return "lost its data" in str(ask(new.port, "FOLLOW STATUS"))

        with redis.Redis("127.0.0.1", old.port) as client, client.pipeline(transaction=False) as batch:
            batch.client_kill_filter(_type="replica").flushall()
            batch.execute_command("DEBUG CHANGE-REPL-ID").execute()
        wait_until(has_stopped)
        assert grapevine("down", "--dir", str(tmp_path)).returncode == 0
        assert up(new).returncode == 0
        wait_until(has_stopped)
        assert ask(new.port, "DBSIZE") == 3000


@needs("redis-7.4")
def test_only_hash_fields_that_last_count_in_the_comparison():
    async def compare():
        sides = [await survey(Side((at(each.port),))) for each in (one, other)]
        return await differences(*sides, await choose(sides[0], 50))

    with Peer(name="redis-7.4") as one, Peer(name="redis-7.4") as other:
        ask(one.port, "HSET h lasting 1 soon 2; HEXPIRE h 29 FIELDS 1 soon")
        ask(one.port, "HSET gone soon 2; HEXPIRE gone 29 FIELDS 1 soon")
        ask(other.port, "HSET h lasting 1")
        assert trio.run(compare) == []
        for change in ("HSET h lasting 2", "HSET h lasting 1 more 1", "HEXPIRE h 999 FIELDS 1 more"):
            ask(other.port, change)
            assert trio.run(compare) == ["key 'h' differs"]


def test_large_values_of_every_type_may_disappear_before_the_comparison():
    async def compare():
        sides = [await survey(Side((at(each.port),))) for each in (one, other)]
        keys = [SampledKey(0, b"gone", kind, large=True) for kind in READS]
        return await differences(*sides, keys)

    with NodeServer() as one, NodeServer() as other:
        assert trio.run(compare) == []
        ask(one.port, "SET gone other-type")
        assert len(trio.run(compare)) == 1 + len(READS)
        ask(other.port, "SET gone other-type")
        assert trio.run(compare) == []


@pytest.mark.parametrize("kind", [Peer, NodeServer])
def test_a_held_source_is_told_from_one_that_takes_writes(kind):
    async def asks():
        return await is_held(await survey(Side((at(source.port),))))

    with kind() as source:
        assert not trio.run(asks)
        ask(source.port, "CLIENT PAUSE 60000 WRITE")
        assert trio.run(asks)
        ask(source.port, "CLIENT UNPAUSE")
        assert not trio.run(asks)
