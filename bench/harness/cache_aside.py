"""A cache-aside client for a cluster or a single server: it reads a key, and sets it after a miss."""

import time
from collections.abc import Sequence
from itertools import count
from typing import Final

from bench.harness.client import Client
from chaos.launching import ServerFailed
from client.resp import encode_command
from client.topology import parse_address
from foundation.slots import SLOT_COUNT, slot_of

BATCH: Final = 50  # reads that travel together
SETTLE_S: Final = 60.0
WARMING_KEYS: Final = 3_000

_prefixes = count()


def fresh_keys(object_count: int, *, half_in_one_slot: bool = False) -> list[bytes]:
    """A key of 16 bytes for each object. No earlier run has used them, so no server remembers them."""
    run = next(_prefixes) % 1000
    heads = (b"{1}", b"key") if half_in_one_slot else (b"key", b"key")
    return [b"%b%03d:%09d" % (heads[number % 2], run, number) for number in range(object_count)]


class CacheAside:
    """Has a connection to every node.

    Args:
        port: of any node, on this machine.
    """

    def __init__(self, port: int) -> None:
        self._port = port
        self.nodes: dict[int, Client] = {}  # by port
        self.primaries: list[Client] = []
        self.replicas: list[Client] = []
        self._owners = [0] * SLOT_COUNT  # indexes into `primaries`

    def __enter__(self) -> CacheAside:
        self.discover()
        return self

    def __exit__(self, *_: object) -> None:
        for client in self.nodes.values():
            client.close()

    def _node(self, port: int) -> Client:
        if port not in self.nodes:
            self.nodes[port] = Client(port)
        return self.nodes[port]

    def discover(self) -> None:
        """Finds the primaries, when all nodes agree on them and all replicas are in sync.

        Raises:
            ServerFailed: that does not happen.
        """
        first = self._node(self._port)
        if first.info("cluster").get("cluster_enabled") != "1":
            self.primaries = [first]
            return
        deadline_s = time.monotonic() + SETTLE_S
        while not self._take_topology(first):
            if time.monotonic() > deadline_s:
                raise ServerFailed(f"the cluster has not settled after {SETTLE_S:.0f} s")
            time.sleep(0.1)

    def _take_topology(self, first: Client) -> bool:
        roles = _roles(first)
        self.primaries = [self._node(port) for port, ranges in roles.items() if ranges]
        self.replicas = [self._node(port) for port, ranges in roles.items() if not ranges]
        for index, ranges in enumerate(filter(None, roles.values())):
            for text in ranges:
                low, _, high = text.partition("-")
                for slot in range(int(low), int(high or low) + 1):
                    self._owners[slot] = index
        state = encode_command("CLUSTER", "INFO")
        return all(
            _roles(each) == roles and b"cluster_state:ok" in (each.ask([state])[0] or b"")
            for each in self.nodes.values()
        ) and all(each.info("replication").get("master_link_status") == "up" for each in self.replicas)

    def primary_of(self, key: bytes) -> Client:
        return self.primaries[self._owners[slot_of(key)]]

    def configure(self, *words: str | int) -> None:
        """CONFIG SET on every node."""
        for client in self.nodes.values():
            client.ask([encode_command("CONFIG", "SET", *words)])

    def ask_primaries(self, *words: str) -> None:
        for client in self.primaries:
            client.ask([encode_command(*words)])

    def total(self, section: str, field: str) -> int:
        """The sum of a field of INFO over the primaries."""
        return sum(int(each.info(section)[field]) for each in self.primaries)

    def key_count(self) -> int:
        return sum(each.integer(b"DBSIZE") for each in self.primaries)

    def empty(self, policy: str, room_bytes: int, value: bytes) -> None:
        """Deletes all keys, and gives the primaries together `room_bytes` beyond what they then use.

        A server counts its buffers against maxmemory, so a short run makes it allocate them first.
        """
        self.configure("maxmemory", "1gb", "maxmemory-policy", policy)
        self.replay(fresh_keys(WARMING_KEYS), range(WARMING_KEYS), value)
        self.ask_primaries("FLUSHALL", "SYNC")
        deadline_s = time.monotonic() + SETTLE_S
        while self.total("memory", "lazyfree_pending_objects"):
            if time.monotonic() > deadline_s:
                raise ServerFailed(f"a flush has not ended after {SETTLE_S:.0f} s")
            time.sleep(0.02)
        used_bytes = self.total("memory", "used_memory") - self.total("memory", "mem_not_counted_for_evict")
        self.configure("maxmemory", (used_bytes + room_bytes) // len(self.primaries))

    def replay(self, keys: Sequence[bytes], requests: Sequence[int], value: bytes) -> bytearray:
        """Returns 1 for each request that hit, and 0 for each other.

        A read fetches one byte, because Redis would count a batch of whole values against maxmemory.
        A batch's misses are set before its repeated reads of the same keys, and before the next batch.

        Args:
            requests: indexes into `keys`.
        """
        reads = [encode_command("GETRANGE", key, 0, 0) for key in keys]
        owners = [self._owners[slot_of(key)] for key in keys]
        tail = b"$%d\r\n%b\r\n" % (len(value), value)
        hits = bytearray(len(requests))
        writes: list[list[bytes]] = [[] for _ in self.primaries]
        repeated: list[int] = []
        for start in range(0, len(requests) + 2 * BATCH, BATCH):  # two more rounds send what is left
            asked: list[list[int]] = [[] for _ in self.primaries]
            for at in repeated:
                asked[owners[requests[at]]].append(at)
            seen, repeated = set(), []
            for at in range(start, min(start + BATCH, len(requests))):
                (repeated if requests[at] in seen else asked[owners[requests[at]]]).append(at)
                seen.add(requests[at])
            for index, client in enumerate(self.primaries):
                sent = writes[index]
                replies = client.ask([*sent, *(reads[requests[at]] for at in asked[index])])
                missed: dict[bytes, None] = {}
                for at, reply in zip(asked[index], replies[len(sent) :], strict=True):
                    if reply:
                        hits[at] = 1
                    else:
                        missed[keys[requests[at]]] = None
                writes[index] = [
                    b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n%b" % (len(key), key, tail) for key in missed
                ]
        return hits


def _roles(client: Client) -> dict[int, list[str]]:
    """The slot ranges of each node in CLUSTER NODES, by port."""
    lines = (client.ask([encode_command("CLUSTER", "NODES")])[0] or b"").decode().splitlines()
    fields = [line.split() for line in lines]
    return dict(sorted((parse_address(each[1].partition("@")[0]).port, each[8:]) for each in fields))
