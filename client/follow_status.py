"""The replies of FOLLOW STATUS and FOLLOW STOP (docs/reference/following.md), and their JSON form."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from typing import Any


@dataclass(slots=True)
class LinkStatus:
    """The link from one of our primaries to one primary of the source.

    Attributes:
        slots: ranges such as `0-99 200-300`.
        state: connecting, loading, installing, streaming, waiting (before a retry) or stopped.
        replid, offset: the applied position in the source's stream. source_offset: its last reported end.
        lag_ms: an upper bound of the age of our copy; -1 if unknown.
        last_contact_ms: Unix time of the source's last reply.
        sync_bytes, sync_total_bytes: progress of the last snapshot; the total is -1 if unknown.
        wire_bytes, data_bytes: received, before and after decompression.
    """

    address: str
    slots: str = ""
    state: str = "connecting"
    replid: str = ""
    offset: int = 0
    source_offset: int = 0
    lag_bytes: int = 0
    lag_ms: int = -1
    last_contact_ms: int = 0
    sync_bytes: int = 0
    sync_total_bytes: int = -1
    full_syncs: int = 0
    partial_syncs: int = 0
    wire_bytes: int = 0
    data_bytes: int = 0
    compressed: bool = False
    error: str = ""


@dataclass(slots=True)
class FollowStatus:
    """One node's part in following. Only a primary reports slots, lag and links.

    Attributes:
        mode: none, following or fenced. generation: rises with each change of the setting.
        in_sync: all slots of the shard receive the source's stream.
        slots_unsynced: slots that are not known to hold a complete copy of any age.
        complete_until_ms: Unix time before which all writes to the other slots have arrived; 0 if unknown.
        lag_ms: the time since then; -1 if unknown.
        user, users, accepted, skip_types: the options of FOLLOW START.
        ticket: of the switch that holds the fence, or that may promote this cluster; '' if there is none.
        positions: for each replication id of the source, the lowest offset among the slots copied from it.
            They outlast a link.
    """

    mode: str = "none"
    generation: int = 0
    source: list[str] = field(default_factory=list)
    writes_to: str = ""
    shard: str = ""
    primary: bool = False
    keys: int = 0
    in_sync: bool = False
    slots: int = 0
    slots_streaming: int = 0
    slots_unsynced: int = 0
    lag_bytes: int = 0
    lag_ms: int = -1
    complete_until_ms: int = 0
    error: str = ""
    links: list[LinkStatus] = field(default_factory=list)
    user: str = ""
    users: bool = False
    accepted: list[str] = field(default_factory=list)
    skip_types: list[str] = field(default_factory=list)
    ticket: str = ""
    positions: dict[str, int] = field(default_factory=dict)


@dataclass(slots=True)
class Promotion:
    """The last status of each primary, and the ids of the shards whose primary did not reply."""

    shards: list[FollowStatus]
    unreachable: list[str]


def to_json(report: FollowStatus | Promotion) -> bytes:
    return json.dumps(asdict(report)).encode()


def parse_status(reply: bytes) -> FollowStatus:
    """Reads a reply to FOLLOW STATUS. Raises ValueError if it is not JSON."""
    return _status(json.loads(reply))


def parse_promotion(reply: bytes) -> Promotion:
    """Reads a reply to FOLLOW STOP. Raises ValueError if it is not JSON."""
    data = json.loads(reply)
    return Promotion([_status(each) for each in data["shards"]], data["unreachable"])


def _status(data: Mapping[str, Any]) -> FollowStatus:
    links = [LinkStatus(**_known(LinkStatus, each)) for each in data["links"]]
    return FollowStatus(**_known(FollowStatus, {**data, "links": links}))


def _known(kind: type[FollowStatus | LinkStatus], data: Mapping[str, Any]) -> dict[str, Any]:
    """Leaves out the fields of newer versions."""
    return {each.name: data[each.name] for each in fields(kind) if each.name in data}
