"""Parses CLUSTER SLOTS, CLUSTER NODES and INFO. No I/O.

The replies may come from Redis or Valkey too, so the parsers skip unknown fields and report missing ones.
"""

import ipaddress
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from client.resp import ErrorReply, Reply
from foundation.slots import SLOT_COUNT


class BadView(Exception):
    """A reply about the cluster does not have the form that every client relies on."""


class Address(NamedTuple):
    """Where clients reach a node."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class EndpointPorts:
    """Ports of the router of a group without cluster mode, 0 for none: docs/use/replication-groups.md."""

    primary: int = 0
    reader: int = 0
    sentinel: int = 0

    def __str__(self) -> str:
        ways = (self.primary, "to the primary"), (self.reader, "to a replica"), (self.sentinel, "Sentinel")
        return ", ".join(f"port {port} {leads}" for port, leads in ways if port)

    def ports(self) -> tuple[int, int, int]:
        return self.primary, self.reader, self.sentinel


def is_loopback(host: str) -> bool:
    """Whether `host` is a literal loopback address, or the name localhost."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def split_address(text: str) -> tuple[str, str]:
    """The host of `host:port` without brackets, and the port. Neither is checked."""
    host, _, port = text.rpartition(":")
    return host.removeprefix("[").removesuffix("]"), port


def parse_address(text: str) -> Address:
    """`host:port`, as MOVED writes it (IPv6 hosts without brackets too).

    Raises:
        BadView: no port.
    """
    host, port = split_address(text)
    if ":" not in text or not port.isdecimal() or not 0 < int(port) < 65_536:
        raise BadView(f"{text!r} is not host:port")
    return Address(host, int(port))


@dataclass(frozen=True, slots=True)
class SlotRange:
    """Slots first..last and who serves them, as CLUSTER SLOTS tells."""

    first: int
    last: int
    primary: Address
    replicas: tuple[Address, ...]


def parse_slots(reply: Reply, asked: Address) -> tuple[SlotRange, ...]:
    """CLUSTER SLOTS as ranges in ascending order.

    Args:
        asked: the node that answered; an empty or null host in its reply means itself. A member without the
            name by which clients are to reach it ('?') is taken by its address.
    Raises:
        BadView: not an answer to CLUSTER SLOTS.
    """
    if isinstance(reply, ErrorReply):
        raise BadView(f"{asked} answers CLUSTER SLOTS with: {reply.text}")
    if not isinstance(reply, list):
        raise BadView(f"{asked} answers CLUSTER SLOTS with {type(reply).__name__} instead of an array")
    ranges = []
    for row in reply:
        match row:
            case [int(first), int(last), *members] if members and 0 <= first <= last < SLOT_COUNT:
                addresses = [_endpoint(member, asked) for member in members]
                ranges.append(SlotRange(first, last, addresses[0], tuple(addresses[1:])))
            case _:
                raise BadView(f"{asked} answers CLUSTER SLOTS with a row {row!r}")
    return tuple(sorted(ranges, key=lambda each: each.first))


def _endpoint(member: Reply, asked: Address) -> Address:
    match member:
        case [b"?", int(port), _, [b"ip", bytes() as ip, *_], *_] if 0 < port < 65_536:
            return Address(ip.decode(), port)
        case [(bytes() | None) as host, int(port), *_] if 0 < port < 65_536:
            return Address(host.decode() if host else asked.host, port)
        case _:
            raise BadView(f"{asked} names a member {member!r} in CLUSTER SLOTS")


@dataclass(frozen=True, slots=True)
class NodeLine:
    """One line of CLUSTER NODES."""

    id: str
    address: Address
    flags: frozenset[str]
    primary_id: str  # '' for a primary
    link: str  # 'connected' or 'disconnected', as the node that was asked sees it
    slots: tuple[tuple[int, int], ...]  # that it is the primary of: first and last of each run

    @property
    def slot_count(self) -> int:
        return sum(last - first + 1 for first, last in self.slots)

    @property
    def first_slot(self) -> int:
        """The lowest; -1 when it serves none."""
        return min((first for first, _ in self.slots), default=-1)

    @property
    def failed(self) -> bool:
        return bool(self.flags & {"fail", "fail?"})


def parse_nodes(reply: Reply, asked: Address) -> tuple[NodeLine, ...]:
    """CLUSTER NODES as lines. Members without an address (`:0@0`, `noaddr`) cannot be asked and are left out.

    Raises:
        BadView: not an answer to CLUSTER NODES.
    """
    if isinstance(reply, ErrorReply):
        raise BadView(f"{asked} answers CLUSTER NODES with: {reply.text}")
    if not isinstance(reply, bytes):
        raise BadView(f"{asked} answers CLUSTER NODES with {type(reply).__name__} instead of text")
    lines = []
    for text in reply.decode().splitlines():
        try:
            fields = split_node_line(text)
        except ValueError as error:
            raise BadView(f"{asked} answers CLUSTER NODES with {error}") from None
        if line := _node_line(asked.host if fields.address.startswith(":") else "", fields):
            lines.append(line)
    return tuple(lines)


class NodeFields(NamedTuple):
    """A line of CLUSTER NODES as text, without the times of pings, in which the members' replies differ."""

    id: str
    address: str  # host:port; the host is empty while a node does not know its own
    hostname: str
    flags: tuple[str, ...]
    primary_id: str
    epoch: str
    link: str
    slots: tuple[str, ...]  # `5` or `10-20`
    moving: tuple[str, ...]  # the slots that it imports or migrates key by key


def split_node_line(text: str) -> NodeFields:
    """Raises ValueError if fields are missing."""
    words = text.split()
    if len(words) < 8:
        raise ValueError(f"a line of {len(words)} fields: {text!r}")
    node_id, place, flags, primary_id, _ping, _pong, epoch, link, *slots = words
    ports, _, names = place.partition(",")  # host:port[@busport[,hostname[,key=value]*]]
    return NodeFields(
        id=node_id,
        address=ports.partition("@")[0],
        hostname=names.partition(",")[0],
        flags=tuple(flags.split(",")),
        primary_id="" if primary_id == "-" else primary_id,
        epoch=epoch,
        link=link,
        slots=tuple(word for word in slots if not word.startswith("[")),
        moving=tuple(word[1:].partition("-")[0] for word in slots if word.startswith("[")),  # [5->-id]
    )


@lru_cache(maxsize=4096)
def _node_line(missing_host: str, fields: NodeFields) -> NodeLine | None:
    """`missing_host`: for a node that does not know its own address yet."""
    if "noaddr" in fields.flags or fields.address.endswith(":0"):
        return None
    return NodeLine(
        id=fields.id,
        address=parse_address(missing_host + fields.address),
        flags=frozenset(fields.flags),
        primary_id=fields.primary_id,
        link=fields.link,
        slots=tuple(map(_span, fields.slots)),
    )


def _span(word: str) -> tuple[int, int]:
    first, _, last = word.partition("-")
    if not first.isdigit() or (last and not last.isdigit()):
        raise BadView(f"CLUSTER NODES names slots {word!r}")
    return int(first), int(last or first)


def parse_info(reply: Reply, asked: Address) -> dict[str, str]:
    """INFO as a mapping of its fields, sections merged.

    Raises:
        BadView: not an answer to INFO.
    """
    if isinstance(reply, ErrorReply):
        raise BadView(f"{asked} answers INFO with: {reply.text}")
    if not isinstance(reply, bytes):
        raise BadView(f"{asked} answers INFO with {type(reply).__name__} instead of text")
    return parse_fields(reply)


def parse_fields(text: bytes | str) -> dict[str, str]:
    """The `name:value` lines of INFO or CLUSTER INFO. Other lines are skipped."""
    lines = (text if isinstance(text, str) else text.decode("utf-8", "replace")).splitlines()
    parts = (line.partition(":") for line in lines if not line.startswith("#"))
    return {name: value for name, colon, value in parts if colon}


def whole_number(info: Mapping[str, str], field: str, asked: Address) -> int:
    """A field of INFO that is a number.

    Raises:
        BadView: the field is missing or no number.
    """
    text = info.get(field, "")
    if not text.removeprefix("-").isdigit():
        raise BadView(f"INFO of {asked} has {field}:{text or '(missing)'} where a number is expected")
    return int(text)


class SlotMap:
    """Which address serves a slot, learned from CLUSTER SLOTS and corrected by MOVED."""

    def __init__(self) -> None:
        self._owner: list[Address | None] = [None] * SLOT_COUNT
        self._known: list[Address] = []

    def learn(self, ranges: Iterable[SlotRange]) -> None:
        """Replaces the whole map; slots in no range have no owner."""
        owner: list[Address | None] = [None] * SLOT_COUNT
        known: dict[Address, None] = {}
        for each in ranges:
            owner[each.first : each.last + 1] = [each.primary] * (each.last - each.first + 1)
            known[each.primary] = None
            known.update(dict.fromkeys(each.replicas))
        self._owner = owner
        self._known = list(known)

    def moved(self, slot: int, address: Address) -> None:
        self._owner[slot] = address
        if address not in self._known:
            self._known.append(address)

    def owner(self, slot: int) -> Address | None:
        return self._owner[slot]

    @property
    def known(self) -> list[Address]:
        """Every address named by the last answer, primaries and replicas."""
        return self._known


def moved_target(text: str, asked: Address) -> tuple[int, Address]:
    """`MOVED 42 host:port` or `ASK 42 host:port` as slot and address; an empty host means the node asked.

    Raises:
        BadView: an error of another form.
    """
    words = text.split(" ")
    if len(words) != 3 or words[0] not in ("MOVED", "ASK") or not words[1].isdigit():
        raise BadView(f"{asked} redirects with {text!r}")
    slot = int(words[1])
    if slot >= SLOT_COUNT:
        raise BadView(f"{asked} redirects slot {slot}")
    place = words[2]
    return slot, parse_address(asked.host + place if place.startswith(":") else place)
