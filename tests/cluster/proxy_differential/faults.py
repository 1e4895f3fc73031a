"""The cluster, and what is done to it: cut node connections, moving slots and failovers."""

from __future__ import annotations

import hashlib
import os
import secrets
import selectors
import signal
import socket
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from functools import cached_property
from itertools import count
from pathlib import Path
from random import Random
from typing import NamedTuple

import redis

from chaos.launching import ServerProcess
from client.ports import free_ports
from deploy.spec.arguments import sharing_settings
from foundation.slots import slot_of
from node.engine.requests.reply import POLL_NAME
from node.engine.structures.whole_databases import home_of
from tests.cluster.group import running_group
from tests.cluster.local import HERE, LocalCluster, bus_key_of, running_cluster
from tests.cluster.proxy_differential import families, logins, table
from tests.cluster.proxy_differential.audience import MARK, Audience
from tests.cluster.proxy_differential.caches import Caches
from tests.cluster.proxy_differential.clients import DEADLINE_S, Client
from tests.cluster.proxy_differential.databases import Explorer
from tests.cluster.proxy_differential.dialects import DATABASES, SCRIPT, TAGS, USER, Binary, Resp, Text
from tests.cluster.proxy_differential.refusals import Refusals
from tests.cluster.proxy_differential.repeater import Repeater
from tests.cluster.proxy_differential.search import Searches
from tests.cluster.proxy_differential.setting import Setting
from tests.cluster.proxy_differential.state import Scenes
from tests.cluster.proxy_differential.whole import LIMITED, WholeSequence
from tests.cluster.slot_moves import until_over
from tests.cluster.units import listens
from tests.support import collections_oracle
from tests.support.memcached import real_memcached
from tests.support.oracle import NodeServer, RedisServer, Wire, decoded
from tests.support.peers import SYSTEM, version
from tests.support.waiting import wait_until

FAMILIES = collections_oracle.families()
MOVES = ("move_by_key", "move_at_once")
BREAKS = ("cut_request", "cut_reply", "hand_over", "crash")
CHANGES = (*MOVES, "hand_over", "stall_replica")  # between a client's requests
SETTINGS = ("write-durability=quorum", "appendonly=no")
DROP_IN = ("router-mode=proxy", "router-hide-cluster=yes", "spread-databases=none", "appendonly=no")
POPULATE = "for\tat=1,ARGV[1]+0\tdo\tredis.call('set',at,1)end"
ALL_EVENTS = "Anmoc"
SLOTS = [*(slot_of(tag.encode()) for tag in TAGS), *map(home_of, DATABASES)]

# A router whose connections to the nodes lead through the wires.
WIRED_ROUTER = """
import sys
from router import server
from router.proxy import node_connections

dial, offset = node_connections._dial, int(sys.argv[1])
node_connections._dial = lambda address, *more: dial(address._replace(port=address.port + offset), *more)
sys.exit(server.main(sys.argv[2:]))
"""


class Peers(NamedTuple):
    """The ports of the single servers. The command table needs the last two."""

    redis: int
    newest_redis: int
    node: int


class Wires:
    """Relays the router's connections to the nodes, and cuts one at any byte."""

    def __init__(self, ports: list[int]) -> None:
        self.offset = free_ports(len(ports)).start - ports[0]
        self._selector = selectors.DefaultSelector()
        for port in ports:
            listener = socket.create_server(("127.0.0.1", port + self.offset))
            self._selector.register(listener, selectors.EVENT_READ, port)
        self._cut: tuple[bool, float] | None = None
        self.slow_ports: set[int] = set()  # these nodes' replies are held back
        self.deaf_ports: set[int] = set()  # so are the requests to these
        self._port_of: dict[socket.socket, int] = {}
        self._is_open = True
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def close(self) -> None:
        self._is_open = False
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()
            if not isinstance(key.data, int):  # a router's end that has sent all is not registered
                key.data[0].close()
        self._selector.close()

    def cut(self, *, request: bool, share: float) -> None:
        """Passes only this share of the next piece in one direction, and then ends its connection."""
        self._cut = request, share
        wait_until(lambda: self._cut is None, "traffic to cut", within_s=DEADLINE_S)

    def _run(self) -> None:
        while self._is_open:
            for key, _ in self._selector.select(0.1):
                if isinstance(key.data, int):
                    self._accept(key.fileobj, key.data)
                elif (
                    self._port_of.get(key.fileobj) in self.slow_ports
                    or self._port_of.get(key.data[0]) in self.deaf_ports
                ):
                    time.sleep(0.001)
                elif key.fileobj.fileno() >= 0:
                    self._relay(key.fileobj, *key.data)

    def _accept(self, listener: socket.socket, port: int) -> None:
        router, _ = listener.accept()
        try:
            node = socket.create_connection(("127.0.0.1", port))
        except OSError:
            router.close()
            return
        self._port_of = {each: at for each, at in self._port_of.items() if each.fileno() >= 0} | {node: port}
        for source, sink in ((router, node), (node, router)):
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._selector.register(source, selectors.EVENT_READ, (sink, source is router))

    def _relay(self, source: socket.socket, sink: socket.socket, is_request: bool) -> None:
        with suppress(OSError):
            piece = source.recv(1 << 16)
            if not piece and is_request:  # the node may still reply
                sink.shutdown(socket.SHUT_WR)
                self._selector.unregister(source)
                return
            if piece and self._cut is not None and self._cut[0] == is_request:
                (_, share), self._cut = self._cut, None
                sink.sendall(piece[: round(len(piece) * share)])
            elif piece:
                sink.sendall(piece)
                return
        for end in (source, sink):
            with suppress(KeyError):
                self._selector.unregister(end)
            end.close()


class Endpoints:
    """What a cluster's proxy and a group's endpoints are both tested with.

    Attributes:
        port, reader_port: under test.
        other_port: leads to the same data, through another router if there is one.
        spread: the databases in which keys of several slots do not go together.
        counts: requests, outcomes and faults so far.
    """

    is_proxy = True
    has_several_routers = False

    def __init__(self, ports: tuple[int, int, int], members: list[int], peers: Peers) -> None:
        self.port, self.reader_port, self.other_port = ports
        self._members, self._peers = members, peers
        self.counts: Counter[str] = Counter()
        self._chance = Random()
        self.spread: set[int] = set()

    @cached_property
    def _lacking(self) -> dict[str, set[bytes]]:
        with self._wire(self._peers.newest_redis, ["HELLO 3"]) as wire:
            return table.lacking_options(wire)

    def tested_databases(self) -> tuple[int, ...]:
        """A seed draws one of these."""
        return *DATABASES, *self.spread

    def close_clients(self) -> None:
        """Ends the connections that faults have opened."""

    def set_hot_keys(self, keep_ms: int) -> None:
        """Only a proxy has that cache."""

    def slow_replies(self, _chance: Random) -> AbstractContextManager[None]:
        return nullcontext()

    def slow_requests(self, _chance: Random) -> AbstractContextManager[None]:
        return nullcontext()

    def set_password(self, user: str, password: str) -> None:
        """Returns when all members have replaced the user's passwords."""
        self.set_rules(user, f"on resetpass >{password} ~* &* +@all")

    def set_rules(self, user: str, rules: str) -> None:
        """Returns when all members have applied these rules. A further password shows that."""
        witness = secrets.token_hex(8)
        with redis.Redis(port=self.port) as node:
            _insist(node, f"ACL SETUSER {user} {rules} >{witness}")
        digest = hashlib.sha256(witness.encode()).hexdigest()
        for port in self._members:
            with redis.Redis(port=port) as node:
                wait_until(lambda node=node: digest in str(node.execute_command("ACL LIST")), "the password")

    @contextmanager
    def _drawn(self, seed: int, faults: tuple[str, ...] = ()) -> Iterator[Setting]:
        self._chance.seed(seed)
        setting = Setting(self, seed, faults)
        try:
            setting.begin()
            yield setting
        finally:
            self.set_hot_keys(0)
            self.close_clients()

    @contextmanager
    def _wire(self, port: int, lines: list[str]) -> Iterator[Wire]:
        with socket.create_connection(("127.0.0.1", port), DEADLINE_S) as link, closing(Wire(link)) as wire:
            replies = wire.pipeline([line.encode().split(b" ") for line in lines])
            assert not any(each.startswith(b"-") for each in replies), replies
            yield wire

    def _clean_up(self, peer_port: int) -> None:
        for port in (self.port, peer_port):
            with self._wire(port, ["FLUSHALL", "FUNCTION FLUSH", "SCRIPT FLUSH", "ACL LOG RESET"]) as wire:
                for number in DATABASES:
                    wire.call(b"SELECT", b"%d" % number)
                    names = decoded(wire.call(b"FT._LIST"))
                    wire.pipeline(
                        [[b"FT.DROPINDEX", name] for name in names] if isinstance(names, list) else []
                    )
                wire.call(b"SCRIPT", b"LOAD", SCRIPT.encode())

    def play_scene(self, scene: str, seed: int, faults: tuple[str, ...] = ()) -> None:
        """One of state.SCENES."""
        with self._drawn(seed, faults) as setting:
            Scenes(setting).play(scene)
            if scene == "scripts":
                self._clean_up(self._peers.redis)
        self.counts[scene] += 1

    def play_logins(self, seed: int, *, steps: int = 40) -> None:
        """Logins and changes of users, beside Redis."""
        with self._drawn(seed) as setting:
            self.set_hot_keys(0)
            logins.play(setting, self._peers.newest_redis, steps=steps)
        self.counts["logins"] += 1

    def play_family(self, name: str, seed: int, *, length: int = 60) -> None:
        """One sequence of a family of commands, beside Redis."""
        with self._drawn(seed) as setting, ExitStack() as stack:
            stack.callback(self._clean_up, self._peers.redis)
            ours = stack.enter_context(self._wire(setting.port, setting.login))
            theirs = stack.enter_context(self._wire(self._peers.redis, []))
            theirs.version = version(SYSTEM)
            self.counts["requests"] += families.play(FAMILIES[name], setting, ours, theirs, length=length)

    def play_table(self, seed: int, faults: tuple[str, ...] = ()) -> None:
        """A share of the command table's rows, beside Redis and, for what that lacks, a stand-alone node."""
        with self._drawn(seed, faults) as setting, ExitStack() as stack:
            stack.callback(self._clean_up, self._peers.node)
            ours = reads = stack.enter_context(self._wire(setting.port, setting.login + setting.opening))
            if setting.read_port != setting.port:
                reads = stack.enter_context(self._wire(setting.read_port, setting.login + setting.opening))
            newest, node = (
                stack.enter_context(self._wire(port, setting.opening))
                for port in (self._peers.newest_redis, self._peers.node)
            )
            sequence = table.Sequence(setting, ours, reads, newest, node, self._lacking)
            sequence.play()
        self.counts += sequence.counts


class GroupEndpoints(Endpoints):
    """A replication group. Its endpoints close their connections at a failover, so it gets no faults."""

    is_proxy = False


class WholeArena(Endpoints):
    """A drop-in's whole databases. Their only peer is a stand-alone node, which has all their commands."""

    def __init__(self, cluster: LocalCluster, node_port: int) -> None:
        port = cluster.router_port
        super().__init__((port, port, port), [*cluster.ports, port], Peers(0, 0, node_port))
        self._cluster, self._sides = cluster, (port, node_port)
        self.refusals = Refusals(cluster.shards)
        self.set_rules("limited", LIMITED)
        self._tell_both(f"ACL SETUSER limited {LIMITED}")

    def tested_databases(self) -> tuple[int, ...]:
        return tuple(each for each in DATABASES if each not in self.spread)

    def _tell_both(self, *lines: str) -> None:
        for port in self._sides:
            with self._wire(port, list(lines)):
                pass

    def set_spread(self, spread: set[int]) -> None:
        """Empties all databases, and makes these spread."""
        self._clean_up(self._peers.node)
        assert self._cluster.node(self.port).config_set(
            "spread-databases", " ".join(map(str, spread)) or "none"
        )
        self.spread = spread

    def _mark_keys(self) -> dict[int, list[bytes]]:
        """For each database: a key on each of its shards."""
        ranges = self._cluster.node(self._cluster.port).execute_command("CLUSTER SLOTS")
        found = {}
        for number in DATABASES:
            names = (b"%b%d:%d" % (MARK, number, serial) for serial in count())
            shards = ranges if number in self.spread else ranges[:1]
            found[number] = [
                next(name for name in names if row[0] <= slot_of(name) <= row[1]) for row in shards
            ]
        return found

    def play_table(self, seed: int, faults: tuple[str, ...] = ()) -> None:
        """A share of the command table's rows in all forms, before an audience."""
        with self._drawn(seed, faults) as setting, ExitStack() as stack:
            chance = setting.chance
            classes = chance.choice((*[ALL_EVENTS] * 3, "".join(chance.sample("g$lshzxetdnmoc", 5))))
            events = chance.choice(("K", "E", "KE", "KESTIV")) + classes
            self._clean_up(self._peers.node)
            size = chance.choice((1, 1_000, 30_000))
            self._tell_both(f"SELECT {setting.database}", f"EVAL {POPULATE} 0 {size}")
            self._tell_both(f"CONFIG SET notify-keyspace-events {events}")

            def connect(*logins: list[str]) -> tuple[Wire, ...]:
                sides = zip(self._sides, logins, strict=True)
                return tuple(
                    stack.enter_context(self._wire(port, login + setting.opening)) for port, login in sides
                )

            listening = {"database": chance.choice(DATABASES), "protocol": chance.choice((2, 3))}
            audiences = tuple(
                stack.enter_context(closing(Audience(port, self._mark_keys(), **listening)))
                for port in self._sides
            )
            wires, limited = connect(setting.login, []), connect(*[["AUTH limited secret"]] * 2)
            sequence = WholeSequence(setting, self.refusals, wires, limited, audiences)
            sequence.play()
        self.counts += sequence.counts

    def play_search(self, seed: int, *, steps: int = 300) -> None:
        with self._drawn(seed) as setting, ExitStack() as stack:
            self._clean_up(self._peers.node)
            ours, node = (stack.enter_context(self._wire(port, setting.opening)) for port in self._sides)
            searches = Searches(setting, self.refusals, ours, node)
            searches.play(steps)
        self.counts += searches.counts

    def play(self, seed: int) -> list[object]:
        """One round, with every row. Returns the refusals that must not depend on the number of shards."""
        self.refusals.met.clear()
        for number in range(table.PARTS):
            self.play_table(table.PARTS * seed + number)
        self.play_search(seed)
        self.play_caches(seed)
        return [each for each in self.refusals.met if not each[-1].needs_shards]

    def play_caches(self, seed: int, *, steps: int = 60) -> None:
        for port in reversed(self._sides):
            Caches(seed, port, self.spread).play(steps)
        self.counts["caches"] += 1


class Arena(Endpoints):
    """Two shards with a replica each behind a proxy, and the peers."""

    def __init__(
        self,
        cluster: LocalCluster,
        wires: Wires,
        ports: dict[str, tuple[int, int]],
        peers: Peers,
        own_ports: list[int],
    ) -> None:
        port = ports["resp"][0]
        members = [*cluster.ports, cluster.router_port, *(own_ports or [port])]
        super().__init__((port, ports["reader"][0], cluster.proxy_port), members, peers)
        self.cluster, self._wires, self._ports = cluster, wires, ports
        self.spread, self._hot_key_ms = {0}, 0
        self.has_several_routers = bool(own_ports)

    def close_clients(self) -> None:
        self.cluster.close()

    def set_hot_keys(self, keep_ms: int) -> None:
        if keep_ms != self._hot_key_ms:
            assert self.cluster.node(self.port).config_set("router-hot-key-ms", keep_ms)
            self._hot_key_ms = keep_ms

    def explore(self, seed: int, *, steps: int) -> None:
        """Lets one client use and change all databases. They are empty afterwards."""
        with closing(
            Explorer(seed, self._ports["resp"], changes_first="text" not in self._ports)
        ) as explorer:
            for _ in range(steps):
                explorer.step()
            explorer.compare_data()
        self.counts += explorer.counts
        self.set_spread(explorer.spread)

    @contextmanager
    def slow_replies(self, chance: Random) -> Iterator[None]:
        """One node's replies and pushes do not reach the router meanwhile."""
        self._wires.slow_ports = {chance.choice(self.cluster.ports)}
        try:
            yield
            time.sleep(0.01)  # gives the others time to overtake it
        finally:
            self._wires.slow_ports = set()

    @contextmanager
    def slow_requests(self, chance: Random) -> Iterator[None]:
        """The router's requests reach some nodes 20 ms late."""
        self._wires.deaf_ports = set(chance.sample(self.cluster.ports, 2))
        timer = threading.Timer(0.02, self._wires.deaf_ports.clear)
        timer.start()
        try:
            yield
        finally:
            timer.join()

    def set_spread(self, spread: set[int]) -> None:
        """Empties all databases, and makes these spread."""
        proxy, peer = (self.cluster.node(port, socket_timeout=DEADLINE_S) for port in self._ports["resp"])
        assert proxy.flushall()
        assert peer.flushall()
        assert proxy.config_set("spread-databases", " ".join(map(str, spread)) or "none")
        self.spread = spread

    def play(self, seed: int, faults: list[str], *, batches: int, pause_s: float = 0) -> None:
        """Injects the faults in turn. Before and after each, the clients send so many batches in all."""
        self._chance.seed(seed)
        moods = {"rough": not set(faults).isdisjoint(BREAKS), "moving": bool(faults)}
        kinds = [each for each in (Resp, Resp, Resp, Text, Binary) if each.name in self._ports]
        done, progress = threading.Event(), threading.Semaphore(0)

        def connect(number: int) -> Client | Repeater:
            name, chance = f"{seed}.{number}", Random(f"{seed} {number}")
            if number == len(kinds):
                return Repeater(name, self.port, chance)

            dialect = kinds[number](chance)
            dialect.spread = self.spread
            client = Client(name, dialect, self._ports[dialect.name], **moods)
            client.has_crashes = "crash" in faults
            return client

        def work(number: int) -> Counter[str]:
            try:
                with closing(connect(number)) as client:
                    while not done.wait(pause_s):
                        client.step()
                        progress.release()
                    client.compare_data()
                    return client.counts
            finally:
                done.set()
                progress.release(batches)

        with ThreadPoolExecutor(len(kinds) + 1) as pool:
            workers = [pool.submit(work, number) for number in range(len(kinds) + 1)]
            try:
                for fault in (*faults, None):
                    while progress.acquire(blocking=False):
                        pass
                    if not all(not done.is_set() and progress.acquire() for _ in range(batches)):
                        break
                    if fault is not None:
                        getattr(self, fault)()
                        self.counts[fault] += 1
            finally:
                done.set()
                for worker in workers:
                    self.counts += worker.result()
                self.cluster.close()

    def cut_request(self) -> None:
        self._wires.cut(request=True, share=self._chance.choice((0, 1, self._chance.random())))

    def cut_reply(self) -> None:
        self._wires.cut(request=False, share=self._chance.choice((0, self._chance.random())))

    def _replica_of(self, primary: int) -> int:
        return int(self.cluster.node(primary).info("replication")["slave0"]["port"])

    def hand_over(self) -> None:
        replica = self.cluster.node(self._replica_of(self._chance.choice(self.cluster.primaries()).port))
        _insist(replica, "CLUSTER FAILOVER")
        wait_until(lambda: replica.role()[0] == b"master", "the failover", within_s=DEADLINE_S)
        self.cluster.whole(DEADLINE_S)

    def stall_replica(self) -> None:
        """A replica hangs until the router and its primary have given it up."""
        primary_port = self._chance.choice(self.cluster.primaries()).port
        port, primary = self._replica_of(primary_port), self.cluster.node(primary_port)
        pid, router = self.cluster.pid(port), self.cluster.node(self.port, client_name=POLL_NAME.decode())

        def has_failed(member: redis.Redis) -> bool:
            return "fail" in member.cluster("NODES")[f"127.0.0.1:{port}"]["flags"].split(",")

        def refuses_writes() -> bool:
            return bool(primary.info("cluster")["grapevine_writes_refused"])

        os.kill(pid, signal.SIGSTOP)
        try:
            wait_until(lambda: has_failed(router) and has_failed(primary), "its failure", within_s=DEADLINE_S)
        finally:
            os.kill(pid, signal.SIGCONT)
        self.cluster.whole(DEADLINE_S)
        # The quorum needs this replica, and the primary counts it again only after its next acknowledgement.
        wait_until(lambda: not refuses_writes(), "the quorum", within_s=DEADLINE_S)

    def crash(self) -> None:
        port = self._chance.choice(self.cluster.primaries()).port
        os.kill(self.cluster.pid(port), signal.SIGKILL)
        self.cluster.whole(DEADLINE_S)

    def _some_move(self) -> tuple[int, redis.Redis, redis.Redis]:
        slot, ports = self._chance.choice(SLOTS), [each.port for each in self.cluster.primaries()]
        rows = self.cluster.node(ports[0]).execute_command("CLUSTER SLOTS")
        owner = next(row[2][1] for row in rows if row[0] <= slot <= row[1])
        return slot, self.cluster.node(owner), self.cluster.node(sum(ports) - owner)

    def move_at_once(self) -> None:
        slot, source, target = self._some_move()
        _insist(source, "CLUSTER MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", _id_of(target))
        assert until_over(source)["state"] == b"success"
        self.cluster.whole(DEADLINE_S)

    def move_by_key(self) -> None:
        slot, source, target = self._some_move()
        _insist(target, "CLUSTER SETSLOT", slot, "IMPORTING", _id_of(source))
        _insist(source, "CLUSTER SETSLOT", slot, "MIGRATING", _id_of(target))
        port = target.connection_pool.connection_kwargs["port"]
        for number in {0, *self.spread}:
            node = self.cluster.node(source.connection_pool.connection_kwargs["port"], db=number)
            while keys := node.execute_command("CLUSTER GETKEYSINSLOT", slot, 3):
                node.execute_command(
                    "MIGRATE", "127.0.0.1", port, "", number, 60_000, "REPLACE", "KEYS", *keys
                )
        for node in (target, source):
            _insist(node, "CLUSTER SETSLOT", slot, "NODE", _id_of(target))
        self.cluster.whole(DEADLINE_S)


def _id_of(node: redis.Redis) -> bytes:
    return node.execute_command("CLUSTER MYID")


def _insist(node: redis.Redis, *words: object) -> None:
    """A node may not have heard of the last change yet."""
    errors = []

    def is_accepted() -> bool:
        try:
            node.execute_command(*words)
        except redis.RedisError as error:
            errors.append(error)
            return False
        return True

    wait_until(is_accepted, str(words), within_s=DEADLINE_S, describe=lambda: errors[-1])


def _peers(stack: ExitStack, oldest: RedisServer) -> Peers:
    others = map(stack.enter_context, (RedisServer(peer=table.REDIS), NodeServer()))
    return Peers(oldest.port, *(each.port for each in others))


@contextmanager
def arena(directory: Path, *, memcached: bool = True, routers: int = 1) -> Iterator[Arena]:
    """`memcached`: with memcached clients, which need database 0 spread. `routers` share the tested ports."""
    with ExitStack() as stack:
        shape = {"shards": 2, "replicas": 1, "settings": SETTINGS, "secured": False}
        cluster = stack.enter_context(running_cluster(directory / "cluster", **shape))
        wires = stack.enter_context(closing(Wires(cluster.ports)))
        port, memcached_port, reader_port = free_ports(3)
        words = [f"--port={port}", f"--join=127.0.0.1:{cluster.port}", bus_key_of(cluster.directory)]
        settings = (
            "router-mode=proxy",
            f"router-reader-port={reader_port}",
            f"memcached-port={memcached_port * memcached}",
            "router-timeout-ms=60000",
            "router-split-batches=yes",
        )
        command = [sys.executable, "-c", WIRED_ROUTER, str(wires.offset), *words]
        command += [f"--set={each}" for each in settings]
        own_ports = list(free_ports(routers)) if routers > 1 else []
        started = _start_routers(stack, command, directory, own_ports)
        peer, cache = stack.enter_context(RedisServer()), stack.enter_context(real_memcached())
        for node in (cluster.node(peer.port), cluster.node(port, socket_timeout=DEADLINE_S)):
            _insist(node, "ACL SETUSER", *USER)
            _insist(node, "SCRIPT LOAD", SCRIPT)
        for each in (*cluster.ports, *(own_ports or [port])):
            wait_until(lambda each=each: listens("127.0.0.1", each), "its port")
            wait_until(lambda each=each: USER[0] in cluster.node(each).acl_users(), "the user")
        ports = dict.fromkeys(("text", "binary") * memcached, (memcached_port, cache.port))
        ports["resp"], ports["reader"] = (port, peer.port), (reader_port, peer.port)
        yield Arena(cluster, wires, ports, _peers(stack, peer), own_ports)
        for log, router in started.items():
            assert router.poll() is None
            assert "Traceback" not in log.read_text()


def _start_routers(
    stack: ExitStack, command: list[str], directory: Path, own_ports: list[int]
) -> dict[Path, ServerProcess]:
    """The processes by their logs. Without own ports there is one."""
    started = {}
    for number, own_port in enumerate(own_ports or [0]):
        sharing = sharing_settings(own_port, is_first=number == 0) if own_port else ()
        words = [f"--dir={directory / f'router-{number}'}", *(f"--set={'='.join(each)}" for each in sharing)]
        log = directory / f"router-{number}.log"
        started[log] = stack.enter_context(ServerProcess("the router", [*command, *words], log, cwd=HERE))
    return started


@contextmanager
def whole_arena(directory: Path, shards: int) -> Iterator[WholeArena]:
    shape = {"shards": shards, "replicas": 0, "secured": False}
    with (
        running_cluster(directory, settings=(*DROP_IN, "enable-debug-command=yes"), **shape) as cluster,
        NodeServer() as node,
    ):
        yield WholeArena(cluster, node.port)
        assert "Traceback" not in cluster.logs(lines=10_000)


@contextmanager
def group_arena(directory: Path) -> Iterator[GroupEndpoints]:
    settings = (f"--set={each}" for each in SETTINGS)
    with running_group(directory, *settings, replicas=1) as group, ExitStack() as stack:
        peers = _peers(stack, stack.enter_context(RedisServer()))
        yield GroupEndpoints((group.primary, group.reader, group.primary), group.nodes, peers)
