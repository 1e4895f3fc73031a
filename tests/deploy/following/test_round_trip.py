"""An application moves from one server into three shards and back, by the commands of migration.md.

The test changes only their ports and the time to watch. With `-s` it prints what they say.
"""

import re
import shlex
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

import pytest
import redis

from chaos.lifecycle.application.run import Application
from chaos.lifecycle.application.terms import PREFIX, Harm, Server
from deploy.local.access.password import read_password
from tests.cluster.local import HERE, grapevine, kill_leftovers
from tests.deploy.following.sides import Peer, ask, vacant_port
from tests.support.peers import SYSTEM, needs
from tests.support.seeds import seeds

pytestmark = [pytest.mark.slow, pytest.mark.extended]

PAGE = (HERE / "docs/start/migration.md").read_text()
KINDS = (SYSTEM, "redis-8", "valkey-9", "dump.rdb")
CONTENTS = {
    b"string": lambda client, key: client.get(key),
    b"list": lambda client, key: client.lrange(key, 0, -1),
    b"set": lambda client, key: client.smembers(key),
    b"hash": lambda client, key: client.hgetall(key),
    b"zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
    b"stream": lambda client, key: client.xrange(key),
}


@dataclass(frozen=True)
class Source:
    """The defaults are the page's case. No client uses the third database."""

    kind: str = KINDS[0]
    databases: tuple[int, ...] = (0, 1, 5)
    password: str | None = "secret"
    persistence: tuple[str, ...] = ("--appendonly", "yes", "--save", "3600 1 300 100 60 10000")
    eviction: tuple[str, ...] = ()

    @property
    def peer(self):
        return KINDS[0] if self.kind == "dump.rdb" else self.kind


def drawn(seed):
    rng = Random(seed)
    policy = rng.choice(("noeviction", "volatile-lru", "allkeys-lru", "allkeys-lfu"))
    return Source(
        KINDS[seed % len(KINDS)],
        tuple(rng.sample((0, 1, 2, rng.randrange(3, 16)), 3)),
        rng.choice((None, "p@ss/word")),
        rng.choice(((), ("--appendonly", "yes"), ("--save", "3600 1"))),
        ("--maxmemory", "200mb", "--maxmemory-policy", policy),
    )


def recipe(heading):
    lines = PAGE.partition(f"\n## {heading}\n")[2].split("```")[1].strip().splitlines()
    assert len(lines) <= 5
    return lines


def fill(server, databases, stem):
    """Keys of each type. They have the same names in all databases, and other values."""
    for db in databases:
        made = f"SET @a {db}; SET @{{t}}b {db} EX 9000; RPUSH @c x {db}; SADD @d x {db}; HSET @e x {db}"
        made += f"; ZADD @f {db} x; XADD @g 1-1 x {db}"
        ask(server.port, made.replace("@", stem), db=db, password=server.password)


def contents(server):
    """All but the application's keys, which it judges itself."""
    found = {}
    for db in range(16):
        with redis.Redis(server.host, server.port, db, server.password, socket_timeout=30) as client:
            for key in client.keys("*"):
                if not key.startswith(PREFIX.encode()):
                    found[db, key] = CONTENTS[client.type(key)](client, key), client.pexpiretime(key)
    return found


class Operator:
    """Types the page's commands."""

    def __init__(self, directory, old_port, cleanup):
        self.cluster = directory / ".cluster"
        self._cleanup = cleanup
        self._words = {".cluster": self.cluster, "bridge": directory / "bridge", "10": 2}
        self._words["redis://old:6379"] = f"redis://127.0.0.1:{old_port}"

    def run(self, line, status=0):
        words = [str(self._words.get(word, word)) for word in shlex.split(line)[1:]]
        if words[0] == "up":
            words += ["--port", "0", "--fork", *([] if "--dir" in words else ["--dir", str(self.cluster)])]
            self._cleanup.callback(kill_leftovers, Path(words[words.index("--dir") + 1]))
        done = grapevine(*words, timeout_s=180)
        print(f"$ {line}\n{done.stdout}{done.stderr}")
        assert done.returncode == status
        return done.stdout + done.stderr


def named_port(said):
    return int(re.search(r"127\.0\.0\.1:(\d+) takes writes: point the clients at it", said)[1])


def move_in(operator, source, application, old):
    """Returns the port for the clients."""
    check, up, copy, finish = recipe("Move in")
    # The default port may be another test's. Naming a vacant one changes only the exit status.
    with vacant_port() as port:
        said = operator.run(f"{check} --port {port}", status=1)
    assert re.search(rf"^ {old.cache_database} .* only with router-split-batches yes", said, re.MULTILINE)

    # The cache sends batches, so the check does not advise to spread it. The owner chooses that.
    advised = re.search(r"grapevine up --detach.*", said)[0].replace("--cluster-mode disabled", "--shards 3")
    advised = advised.replace(" --set ", f" --set spread-databases={old.cache_database} --set ", 1)
    assert advised == up or source != Source()
    advised += " --set router-split-batches=yes"
    if source.kind == "dump.rdb":
        application.stop()
        with redis.Redis(old.host, old.port, password=old.password) as client:
            client.save()
            said = operator.run(f"{advised} --restore {client.config_get('dir')['dir']}/dump.rdb")
            client.flushall()
        return int(re.search(r"redis://\S*127\.0\.0\.1:(\d+)", said)[1])
    operator.run(advised)
    assert "revoked" not in operator.run(copy)
    application.progress()
    said = operator.run(finish)
    assert not re.search("evict|CROSSSLOT|appendonly", said)
    return named_port(said)


@pytest.mark.parametrize(
    "source",
    [
        pytest.param(Source(), id="page", marks=needs(KINDS[0])),
        *(
            pytest.param(drawn(seed), id=f"seed{seed}", marks=[pytest.mark.long, needs(drawn(seed).peer)])
            for seed in seeds(8)
        ),
    ],
)
def test_an_application_moves_into_three_shards_and_back(source, tmp_path, monkeypatch):
    monkeypatch.setenv("GRAPEVINE_SOURCE_AUTH", source.password or "")
    queue, cache, _ = source.databases
    with ExitStack() as cleanup:
        peer = cleanup.enter_context(Peer(*source.persistence, *source.eviction, name=source.peer))
        if source.password:
            ask(peer.port, f"CONFIG SET requirepass {source.password}")
        operator = Operator(tmp_path, peer.port, cleanup)
        old = Server("127.0.0.1", peer.port, source.password, cache_database=cache, queue_database=queue)
        fill(old, source.databases, "early:")
        expected = contents(old)
        with Application(old, Harm.FENCE) as application:
            application.start()
            port = move_in(operator, source, application, old)
            new = replace(old, port=port, password=read_password(operator.cluster) or None)
            application.move(new)
            assert contents(new) == expected

            fill(new, source.databases, "late:")
            ask(new.port, "DEL early:a", db=queue, password=new.password)
            expected = contents(new)
            up, back, down = recipe("Move back")
            operator.run(up)
            application.move(replace(old, port=named_port(operator.run(back))))
            operator.run(down)
            print(application.finish())
        assert contents(old) == expected
