"""`NodeView`: one member's report on itself and its cluster, from INFO, CLUSTER INFO and CLUSTER NODES.

This module fetches and parses the views. health.py judges them.
"""

import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final

import trio

from client.call import connect
from client.connection import TIMEOUT_MS, NoAnswer
from client.errors import reason_of
from client.inspection.member_health import has_link, is_syncing, majority_problem, write_refusal
from client.inspection.placement import Place
from client.resp import ErrorReply, Reply, encode_command
from client.tls import present_tls
from client.topology import (
    Address,
    BadView,
    EndpointPorts,
    NodeLine,
    SlotRange,
    parse_address,
    parse_info,
    parse_nodes,
    parse_slots,
)
from client.user_figures import UserFigures, parse_users
from foundation.slots import SLOT_COUNT
from gossip.machine import machine_of
from node.engine.requests.reply import POLL_NAME

COLD_KEY_BYTES = 52  # the RAM for a short key whose value is on disk
FEW_KEYS: Final = 0.02  # as a share of all
POLL_TIMEOUT_MS: Final = 2_000  # below the default, because one frozen member delays the whole poll
NO_ENDPOINTS: Final = EndpointPorts()
# With LOCAL, a proxy reports its own figures, does not ask the primaries, and goes on to name the nodes.
QUESTIONS = (
    ("INFO", "DEFAULT", "HITRATIO", "DATABASES", "USERS", "LOCAL"),
    ("CLUSTER", "INFO"),
    ("CLUSTER", "NODES"),
)
# Goes ahead of a tool's questions. It keeps them out of the slow log, and a proxy answers them as a member.
POLLING: Final = encode_command("HELLO", 2, "SETNAME", POLL_NAME)

Commands = Sequence[Sequence[str]]


@dataclass(frozen=True, slots=True)
class ShapeView:
    """How many shards and replicas the cluster is to have, and what is still to do for that ('': nothing)."""

    shards: int
    replicas: int
    to_do: str


@dataclass(frozen=True, slots=True, order=True)
class ClockReading:
    """How far a member's clock is ahead of ours, give or take `error_s`."""

    ahead_s: float
    error_s: float


@dataclass(frozen=True, slots=True)
class NodeView:
    """One member's own report. For a stand-alone node everything about the cluster is empty."""

    address: Address
    cluster: bool
    id: str
    pid: int
    role: str  # 'primary', 'replica' or 'router'
    primary_id: str  # '' when it has none
    serving: bool  # cluster_state:ok
    slots_failing: int  # slots whose owner it takes for dead
    loading: bool  # reads its data or its primary's
    link_up: bool  # a replica's link to its primary; True for others
    replicas_online: int
    memory_bytes: int
    uptime_s: int
    version: str
    routers: tuple[Address, ...]  # CLUSTER NODES leaves them out
    lines: tuple[NodeLine, ...]  # CLUSTER NODES of this member
    ranges: tuple[SlotRange, ...]  # the slots in `lines`, without replicas
    plain: bool = False  # clients do not see the cluster: its mode is disabled
    endpoints: EndpointPorts = NO_ENDPOINTS  # a router's, for clients that know no cluster
    writes_refused: str = ""  # the error that writes get
    keys: int = 0  # in all databases
    data_bytes: int = 0  # what maxmemory limits, the values on disk, and what compression saves
    data_bytes_max: int = 0  # in RAM and on disk; 0: without a limit
    busy_s: float = 0.0  # processor time of the thread that executes commands, since the process began
    shape: ShapeView | None = None  # None: no target shape is set
    voters: int = 0  # 0: not reported
    files_key: str = ""  # id of the key that encrypts its files; '': they are plain, or it does not say
    link_trouble: str = ""  # why a replica's link is down
    offset: int = 0  # replication offset
    info: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)  # all fields of INFO
    extra: tuple[Reply, ...] = field(default=(), compare=False, repr=False)  # see `observe`
    clock: ClockReading | None = field(default=None, compare=False, repr=False)

    def number(self, name: str) -> int:
        """A counter or gauge of INFO; 0 if it is missing."""
        text = self.info.get(name, "")
        return int(text) if text.isdecimal() else 0

    @property
    def announced_host(self) -> str:
        """The address that the member announces, which need not be the one that we have used."""
        return next((line.address for line in self.lines if line.id == self.id), self.address).host

    @property
    def client_port(self) -> int:
        """The port for applications. A router may share it with others, and was then asked at its own."""
        return self.number("grapevine_shared_port") or self.address.port

    @property
    def place(self) -> Place:
        machine = machine_of(self.info.get("machine", ""), self.announced_host)
        return Place(machine, self.info.get("availability_zone", ""))

    @property
    def leaving(self) -> frozenset[str]:
        """The ids of the members that a removal has told to hand over their data and votes."""
        return frozenset(self.info.get("grapevine_leaving", "").split(",")) - {""}

    @property
    def removed(self) -> bool:
        """Whether CLUSTER FORGET has taken it out of its cluster, and it has joined none since."""
        return bool(self.number("grapevine_removed"))

    @property
    def fullness(self) -> float:
        """The used part of the room for data, where 1 is full; 0 without a limit."""
        if not self.data_bytes_max:
            return 0.0
        part = self.data_bytes / self.data_bytes_max
        if "tiering_state" in self.info:  # keys stay in RAM, and can fill it while the disk has room
            return max(part, self.keys * COLD_KEY_BYTES / self.number("maxmemory"))
        return part

    def evictable_keys(self, policy: str = "") -> int:
        """How many of its keys a maxmemory-policy may evict; by default its own."""
        policy = policy or self.info.get("maxmemory_policy", "")
        if not policy.startswith("volatile-"):
            return 0 if policy == "noeviction" else self.keys
        lines = (self.info[f"db{number}"] for number in keys_by_database(self.info))
        return sum(int(line.partition("expires=")[2].partition(",")[0] or 0) for line in lines)

    @property
    def keeps_its_keys(self) -> bool:
        """Whether its policy can free so little that it refuses writes when it is full."""
        is_off = self.info.get("maxmemory_policy") == "noeviction"
        return is_off or self.evictable_keys() < FEW_KEYS * self.keys

    @property
    def compression_factor(self) -> float:
        """How many times its maxmemory the node is expected to hold; 1 without compression."""
        return max(self.number("compression_capacity_bytes") / (self.number("maxmemory") or 1), 1.0)

    @property
    def quota_base_bytes(self) -> int:
        """What a quota of 100% is. Compression does not raise it."""
        return self.number("maxmemory") if "compression_enabled" in self.info else self.data_bytes_max

    def room_for(self, source: NodeView) -> int:
        """`data_bytes_max` for data like that of `source`. An empty node cannot know how it compresses."""
        if not self.number("compression_enabled"):
            return self.data_bytes_max
        return max(self.data_bytes_max, int(self.number("maxmemory") * source.compression_factor))

    @property
    def clients(self) -> int:
        """Client connections, without the one that fetched this view."""
        return max(0, self.number("connected_clients") - 1)

    @property
    def users(self) -> dict[str, UserFigures]:
        """This member's share of each user's figures."""
        return parse_users(self.info)

    @property
    def covers_all_slots(self) -> bool:
        return self.slots_served == SLOT_COUNT

    @property
    def slots_served(self) -> int:
        """How many slots have an owner, as this member knows it."""
        return sum(each.last - each.first + 1 for each in self.ranges)

    @property
    def known_ids(self) -> frozenset[str]:
        return frozenset(line.id for line in self.lines)

    @property
    def owned(self) -> tuple[tuple[int, int], ...]:
        """The slots that this very member is primary for."""
        return self.slots_of(self.id)

    def slots_of(self, member_id: str) -> tuple[tuple[int, int], ...]:
        """The slots that a member is primary for, as this one knows it. Not by address: another may have
        been there before it, and clients may be sent to it by name."""
        return next((line.slots for line in self.lines if line.id == member_id), ())


Views = Mapping[Address, NodeView | str]
"""The view of each member, or the reason why it did not answer."""


def parse_view(address: Address, info: dict[str, str], cluster: dict[str, str] | None,
               ranges: tuple[SlotRange, ...], lines: tuple[NodeLine, ...]) -> NodeView:  # fmt: skip
    """Puts the answers of a member together. `cluster` is None when cluster mode is off."""
    own = next((line for line in lines if "myself" in line.flags), None)
    replica = info.get("role") == "slave"
    role = "router" if info.get("grapevine_kind") == "router" else "replica" if replica else "primary"
    online = [
        name for name, value in info.items()
        if name.startswith("slave") and name[5:].isdigit() and "state=online" in value.split(",")
    ]  # fmt: skip
    data_bytes, data_bytes_max = data_usage(info)
    return NodeView(
        address=address,
        cluster=cluster is not None,
        id=own.id if own else "",
        pid=int(info.get("process_id", 0)),
        role=role,
        primary_id=own.primary_id if own else "",
        serving=cluster is not None and cluster.get("cluster_state") == "ok",
        slots_failing=int((cluster or {}).get("cluster_slots_fail", 0)),
        loading=info.get("loading", "0") != "0" or is_syncing(info),
        link_up=not replica or has_link(info),
        replicas_online=len(online),
        memory_bytes=int(info.get("used_memory_rss", 0)) or int(info.get("used_memory", 0)),
        uptime_s=int(info.get("uptime_in_seconds", 0)),
        version=info.get("grapevine_version", ""),
        routers=listed_addresses(info, "grapevine_routers"),
        lines=lines,
        ranges=ranges,
        plain=cluster is not None and info.get("cluster_enabled") == "0",
        endpoints=EndpointPorts(
            *(int(info.get(f"grapevine_{each}_port", 0)) for each in ("primary", "reader", "sentinel"))
        ),
        writes_refused=write_refusal(info),
        keys=sum(keys_by_database(info).values()),
        data_bytes=data_bytes,
        data_bytes_max=data_bytes_max,
        busy_s=sum(float(info.get(f"used_cpu_{each}_main_thread", 0)) for each in ("sys", "user")),
        shape=_shape(cluster or {}),
        voters=int((cluster or {}).get("cluster_voters", 0)),
        files_key=info.get("grapevine_encryption_key", ""),
        link_trouble=info.get("grapevine_link_trouble", ""),
        offset=int(info.get("slave_repl_offset" if replica else "master_repl_offset", 0)),
        info=info,
    )


def data_usage(info: Mapping[str, str]) -> tuple[int, int]:
    """`NodeView.data_bytes` and `data_bytes_max`, from the fields of INFO."""
    parts = ("used_memory", "tiering_stored_bytes", "compression_saved_bytes")
    ram_bytes = int(info.get("maxmemory", 0))
    plain_bytes = ram_bytes and ram_bytes + int(info.get("tiering_capacity_bytes", 0))
    room_bytes = int(info.get("compression_capacity_bytes", 0)) or plain_bytes
    return sum(int(info.get(each, 0)) for each in parts), room_bytes


def keys_by_database(info: Mapping[str, str]) -> dict[int, int]:
    """The counts in INFO keyspace."""
    return {
        int(name[2:]): int(value.partition("keys=")[2].partition(",")[0] or 0)
        for name, value in info.items()
        if name[:2] == "db" and name[2:].isdecimal()
    }


def _shape(cluster: dict[str, str]) -> ShapeView | None:
    if "cluster_shape_shards" not in cluster:
        return None
    return ShapeView(
        int(cluster["cluster_shape_shards"]),
        int(cluster["cluster_shape_replicas"]),
        cluster["cluster_shape_to_do"].replace("%3A", ":"),
    )


def listed_addresses(info: Mapping[str, str], name: str) -> tuple[Address, ...]:
    """The members in this field of INFO; with their TLS ports if this task uses TLS."""
    plain = info.get(name, "")
    found = plain if present_tls() is None else info.get(f"{name}_tls", plain)
    return tuple(parse_address(text) for text in found.split(",") if text)


async def observe(
    address: Address,
    timeout_ms: float = POLL_TIMEOUT_MS,
    extra: Commands = (),
    *,
    even_loading: bool = False,
    turns: trio.Lock | None = None,
) -> NodeView:
    """Fetches the view of one member.

    Args:
        extra: more commands for the same pipeline. Their replies are in `NodeView.extra`.
        even_loading: a member has a view whatever it loads. Otherwise its own files or a backup are BadView.
        turns: see `Connection`.
    Raises:
        NoAnswer: the member is unreachable, or slower than `timeout_ms`.
        BadView: the server is neither a cluster member nor a stand-alone node.
    """
    async with connect(address, timeout_ms) as connection:
        connection.turns = turns
        asked_s = time.time()
        ahead = [POLLING] if extra else []
        questions = [encode_command(*words) for words in (*QUESTIONS, *extra)]
        replies = (await connection.pipeline([*ahead, *questions]))[len(ahead) :]
        if isinstance(replies[0], ErrorReply) and replies[0].text.startswith("ERR"):
            replies[0] = await connection.request("INFO")  # before version 7, Redis takes only one section
        if isinstance(replies[1], ErrorReply) and (
            even_loading or _answers_loading(parse_info(replies[0], address))
        ):
            asked = [encode_command("GRAPEVINE", *words) for words in QUESTIONS[1:]]
            replies[1 : len(QUESTIONS)] = await connection.pipeline(asked)

    async with turns or nullcontext():
        view = read_view(address, replies)
    half_s = (time.time() - asked_s) / 2
    theirs_s = view.number("server_time_usec") / 1e6
    clock = ClockReading(theirs_s - asked_s - half_s, abs(half_s)) if theirs_s else None
    return replace(view, extra=tuple(replies[len(QUESTIONS) :]), clock=clock)


def _answers_loading(info: dict[str, str]) -> bool:
    """A member does that in a full sync, and as a restarted primary until it has a majority."""
    return bool(majority_problem(info)) or ("grapevine_election_state" in info and is_syncing(info))


def read_view(address: Address, replies: Sequence[Reply]) -> NodeView:
    """Parses the replies to QUESTIONS.

    Raises:
        BadView: not as a member of a cluster or a stand-alone node does.
    """
    info = parse_info(replies[0], address)
    if info.get("redis_mode") == "sentinel":
        raise BadView(f"{address} is a Sentinel port: use the port of a node, or the router's main port")
    if (
        isinstance(replies[1], ErrorReply)
        and info.get("grapevine_election_state") == "returning"
        and (why := info.get("grapevine_why_not_electable"))
    ):
        raise BadView(f"{address} waits: {why}; CLUSTER FAILOVER TAKEOVER discards that data")
    if isinstance(replies[1], ErrorReply) and info.get("cluster_enabled", "0") == "0":
        return parse_view(address, info, None, (), ())
    lines = parse_nodes(replies[2], address)
    owned = tuple(sorted([(*run, line.address) for line in lines for run in line.slots]))
    return parse_view(address, info, parse_info(replies[1], address), _slot_ranges(owned), lines)


@lru_cache(maxsize=4)  # all members tell the same map
def _slot_ranges(owned: tuple[tuple[int, int, Address], ...]) -> tuple[SlotRange, ...]:
    return tuple(SlotRange(first, last, primary, ()) for first, last, primary in owned)


def is_stand_alone(view: NodeView | str) -> bool:
    """Whether it belongs to no cluster. A member of a group looks similar to a login with few rights."""
    return isinstance(view, NodeView) and not view.cluster and "grapevine_election_state" not in view.info


async def client_map(address: Address) -> tuple[SlotRange, ...]:
    """CLUSTER SLOTS of one member, which has the addresses that clients use. Raises as `observe`."""
    return parse_slots(await call_as_tool(address, "CLUSTER", "SLOTS"), address)


async def call_as_tool(address: Address, *words: str | bytes, timeout_ms: float = TIMEOUT_MS) -> Reply:
    """Like `call`, but a router answers as a member, and not for the whole cluster."""
    async with connect(address, timeout_ms) as connection:
        _, reply = await connection.pipeline([POLLING, encode_command(*words)])
    return reply


async def ask_each(members: Views, ask: Callable[[NodeView], Awaitable[None]]) -> None:
    """Runs `ask` concurrently for the members that have answered."""
    async with trio.open_nursery() as nursery:
        for each in members.values():
            if isinstance(each, NodeView):
                nursery.start_soon(ask, each)


async def observe_all(
    addresses: Iterable[Address],
    timeout_ms: float = POLL_TIMEOUT_MS,
    extra: Commands = (),
    turns: trio.Lock | None = None,
) -> dict[Address, NodeView | str]:
    """Runs `observe` on all members concurrently. A member that fails has the reason in place of a view."""
    wanted = list(addresses)
    found: dict[Address, NodeView | str] = {}

    async def ask(address: Address) -> None:
        try:
            found[address] = await observe(address, timeout_ms, extra, turns=turns)
        except (NoAnswer, BadView) as error:
            found[address] = reason_of(error)

    async with trio.open_nursery() as nursery:
        for address in wanted:
            nursery.start_soon(ask, address)
    return {address: found[address] for address in wanted}
