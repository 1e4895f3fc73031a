"""Clients with local caches read and write the same names in several databases.

No value stays in a cache after it has changed, and no client is told of a name that is not its business.
The stand-alone node plays the same seed, which shows that these are one server's rules.
"""

from __future__ import annotations

from contextlib import ExitStack, closing
from random import Random

from tests.cluster.proxy_differential.dialects import DATABASES
from tests.cluster.proxy_differential.state import LATE_S, Peer
from tests.support.waiting import wait_until

MODES = ("", "OPTIN", "OPTOUT", "BCAST", "BCAST PREFIX k", "BCAST PREFIX k1 PREFIX {")
NAMES = ("k1", "k2", "other", "{db9}k")
READS = (
    "GET @",
    "MGET @ none",
    "MULTI|GET @|EXEC",
    "EVAL return(redis.call('get',KEYS[1])) 1 @",
    "EVAL_RO return(redis.call('get',KEYS[1])) 1 @",
)
WRITES = ("SET @ #", "MULTI|SET @ #|EXEC", "EVAL redis.call('set',KEYS[1],ARGV[1]) 1 @ #", "MSET @ #")
DELETIONS = ("DEL @", "PEXPIRE @ 1")
FLUSHES = ("FLUSHDB", "FLUSHDB ASYNC", "FLUSHALL")
WHOLE_FLUSHES = ("MULTI|FLUSHDB|EXEC", "EVAL redis.call('flushdb') 0")


class CachingClient:
    """
    Attributes:
        cache: the values by database and name. Invalidations name no database, so they concern all.
        own_name: a key that nobody else writes.
    """

    def __init__(self, number: int, chance: Random, connect) -> None:
        self.mode, self.has_no_loop = chance.choice(MODES), chance.random() < 0.4
        self.database, self.own_name = chance.choice(DATABASES), f"k1:{number}"
        self.prefixes = tuple(self.mode.split()[2::2]) or ("",)
        self.cache: dict[tuple[int, str], bytes | None] = {}
        self.names: set[str] = set()  # that it has read or may be told of
        self.peer = self.listener = connect()
        self.options = self.mode + " NOLOOP" * self.has_no_loop

        protocol = 3
        if chance.random() < 0.5:
            protocol = chance.choice((2, 3))
            self.listener = connect()
            self.options += f" REDIRECT {self.listener('CLIENT ID')}"
            self.listener(f"HELLO {chance.choice((2, 3))}", f"SELECT {chance.choice(DATABASES)}")
            self.listener("SUBSCRIBE __redis__:invalidate")
        self.peer.on_push = self._on_invalidation
        self.peer(f"HELLO {protocol}", f"SELECT {self.database}", f"CLIENT TRACKING ON {self.options}")

    def __repr__(self) -> str:
        return f"<{self.options} in {self.database}: {self.cache}>"

    def listen(self) -> None:
        """Takes the invalidations that have arrived."""
        self.listener.send("PING")
        while (reply := self.listener.reply()) != [b"pong", b""] and isinstance(reply, list):
            self._on_invalidation(reply)

    def _on_invalidation(self, message) -> None:
        if not isinstance(message[-1], list):
            self.cache.clear()
            return
        for name in map(bytes.decode, message[-1]):
            assert name in self.names, (self, name)
            self.forget(name)

    def forget(self, name: str) -> None:
        for number in DATABASES:
            self.cache.pop((number, name), None)


class Caches:
    """`spread`: the databases that cannot flush inside a transaction or a script."""

    def __init__(self, seed: int, port: int, spread: set[int]) -> None:
        self._chance, self._port, self._spread = Random(seed), port, spread
        self._stack = ExitStack()
        self._values: dict[tuple[int, str], bytes] = {}
        self._history: list[object] = [seed, port]

    def play(self, steps: int) -> None:
        with self._stack:
            self._writer = self._connect()
            self._writer("FLUSHALL")
            self._clients = [CachingClient(number, self._chance, self._connect) for number in range(3)]
            for _ in range(steps):
                client = self._chance.choice(self._clients)
                actions = (self._read, self._write, self._select, self._flush)
                self._chance.choices(actions, (10, 8, 2, 1))[0](client)
                wait_until(self._are_fresh, "fresh caches", within_s=LATE_S, describe=self._story)

    def _connect(self) -> Peer:
        return self._stack.enter_context(closing(Peer(self._port)))

    def _story(self) -> object:
        return self._clients, self._values, self._history[:2], self._history[-12:]

    def _are_fresh(self) -> bool:
        for client in self._clients:
            client.listen()
        return all(
            self._values.get(at) == value for each in self._clients for at, value in each.cache.items()
        )

    def _send(self, peer: Peer, template: str, name: str = "", value: bytes = b""):
        lines = template.replace("@", name).replace("#", value.decode()).split("|")
        self._history.append(lines)
        return peer(*lines)

    def _select(self, client: CachingClient) -> None:
        client.database = self._chance.choice(DATABASES)
        self._send(client.peer, f"SELECT {client.database}")

    def _read(self, client: CachingClient) -> None:
        name = self._chance.choice((*NAMES, client.own_name))
        if "BCAST" in client.mode:  # such a client may fill its cache over other connections
            if name.startswith(client.prefixes):
                client.cache.update({(each, name): self._values.get((each, name)) for each in DATABASES})
            return

        if name != client.own_name or not client.has_no_loop:
            client.names.add(name)
        # An invalidation may arrive before the reply, so the entry is there first.
        value = client.cache[client.database, name] = self._values.get((client.database, name))
        template = "CLIENT CACHING YES|" * (client.mode == "OPTIN") + self._chance.choice(READS)
        reply = self._send(client.peer, template, name)
        assert (reply[0] if isinstance(reply, list) else reply) == value, self._story()

    def _actor(self, client: CachingClient) -> tuple[Peer, int]:
        """The client itself, or a stranger in any database."""
        if self._chance.random() < 0.4:
            return client.peer, client.database
        database = self._chance.choice(DATABASES)
        self._send(self._writer, f"SELECT {database}")
        return self._writer, database

    def _write(self, client: CachingClient) -> None:
        peer, database = self._actor(client)
        is_own = peer is client.peer
        name = self._chance.choice((*NAMES, *[client.own_name] * 2 * is_own))
        template = self._chance.choice(WRITES if name == client.own_name else WRITES * 2 + DELETIONS)
        for each in self._clients:
            is_spared = each.has_no_loop and name == each.own_name
            if "BCAST" in each.mode and name.startswith(each.prefixes) and not is_spared:
                each.names.add(name)

        value = b"%d" % len(self._history)
        self._send(peer, template, name, value)
        self._values[database, name] = value
        if template in DELETIONS:
            del self._values[database, name]
            self._writer(f"SELECT {database}")
            wait_until(lambda: not self._writer(f"EXISTS {name}"), "the expiry")
        if is_own and client.has_no_loop:
            client.forget(name)

    def _flush(self, client: CachingClient) -> None:
        peer, database = self._actor(client)
        template = self._chance.choice(FLUSHES + WHOLE_FLUSHES * (database not in self._spread))
        self._send(peer, template)
        for number, name in list(self._values):
            if number == database or template == "FLUSHALL":
                del self._values[number, name]
