"""Checks whether new parameters would evict keys, refuse all writes or lock the operator out.

Such a change is legal, so the tools warn and ask. Only harm that the change adds is named.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import trio

from client.call import call, call_ok
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.finding import Finding
from client.inspection.node_view import NodeView, Views
from client.login import Login, acting_as
from client.resp import ErrorReply
from client.settings import configured_at, settings_at, values_at
from client.text import some
from client.tls import present_tls
from client.topology import Address, split_address
from client.units import percent, size
from deploy.advice.room import NodeSize
from deploy.spec.settings import SharedSettings
from node.config.security_parameters import read_network

LARGE_SHARE: Final = 0.2  # of one shard's keys
FULL: Final = 0.95  # of maxmemory; a node that evicts stands at about that
TINY_BYTES: Final = 1 << 20
RELEVANT: Final = (
    *("maxmemory", "maxmemory-policy", "min-replicas-to-write", "min-replicas-max-lag", "write-durability"),
    *("write-quorum", "maxclients", "client-allow", "protected-mode", "tls-auth-clients"),
    *("tiering-max-bytes", "maxclients-reserved", "priority-subnets"),
)
DATA_FILES: Final = ("*.rdb", "appendonlydir/*")
_EVICTS: Final = "evicts"


def check_values(values: Mapping[str, str]) -> list[Finding]:
    """What needs no look at a cluster. `values`: as CONFIG GET shows them."""
    if 0 < (limit_bytes := int(values.get("maxmemory", 0))) < TINY_BYTES:
        unit = f". For megabytes, write {limit_bytes}mb" * bool(limit_bytes % 1024 or limit_bytes <= 16_384)
        text = f"maxmemory {limit_bytes} is in bytes, and leaves hardly any memory for keys{unit}"
        return [Finding(text, destroys=True)]
    return []


def check_data_files(
    directories: Sequence[Path], before: Mapping[str, str], after: Mapping[str, str]
) -> list[Finding]:
    """What a lower maxmemory may do to the stopped nodes in these directories. Raises OSError.

    The size of the files is only a hint: snapshots are compressed, and a log also has dead keys.
    """
    old_bytes, limit_bytes = (int(each.get("maxmemory", 0)) for each in (before, after))
    if not limit_bytes or 0 < old_bytes <= limit_bytes or after.get("tiering-dir"):
        return []
    sizes = {
        each.name: max(sum(file.stat().st_size for file in each.glob(pattern)) for pattern in DATA_FILES)
        for each in directories
    }
    if not (names := [name for name, size_bytes in sizes.items() if size_bytes > limit_bytes]):
        return []
    return [
        Finding(
            f"{some(names)} may evict keys or refuse writes: {size(max(sizes.values()))} of files exceed"
            f" maxmemory {size(limit_bytes)}",
            destroys=True,
        )
    ]


async def check_after_start(members: Views) -> list[Finding]:
    """A finding for each harm to the data of a cluster that has just started."""
    found: dict[str, list[str]] = {}
    for view in members.values():
        if not isinstance(view, NodeView) or view.role != "primary":
            continue
        with suppress(Failed):
            if (values := await values_at(view, *RELEVANT)).keys() >= set(RELEVANT):
                troubles = _data_troubles(view, values, view.replicas_online)
                evicted = view.number("evicted_keys")
                if evicted + _evicted_keys(view, values) > LARGE_SHARE * (view.keys + evicted):
                    troubles.append(_EVICTS)
                for text in dict.fromkeys(troubles):
                    found.setdefault(text, []).append(str(view.address))
    texts = {_EVICTS: "will evict a large share of the keys, which exceed maxmemory"}
    return [
        Finding(f"{some(sorted(where))} {texts.get(text, text)}") for text, where in sorted(found.items())
    ]


async def check_parameters(
    members: Views, values: Mapping[str, str | None], *, replicas: int | None = None
) -> list[Finding]:
    """A finding for each harm. Members that cannot be asked count for nothing.

    One that `blocks` would lock this very command out.

    Args:
        values: as CONFIG GET shows them; None for a reset to each member's configuration.
        replicas: of each shard after the change; None if that stays.
    """
    values = {name: value for name, value in values.items() if name in RELEVANT}
    given = {name: value for name, value in values.items() if value is not None}
    views = [each for each in members.values() if isinstance(each, NodeView)]
    found: dict[str, list[str]] = {}
    lost_keys: list[float] = []
    lockouts: set[str] = set()

    async def ask(view: NodeView) -> None:
        with suppress(Failed):
            # A parameter that is reset gets the value of the member's own configuration.
            now = await values_at(view, *RELEVANT)
            resets = list(values.keys() - given.keys())
            configured = await configured_at(view.address, resets) if resets else {}
            then = {**now, **configured, **given}
            if now.keys() < set(RELEVANT):  # another kind of server
                return

            host = await _own_host(view.address, {each.address.host for each in views})
            before = [*_troubles(view, now, view.replicas_online, len(views)), *_lockouts(now, host)]
            replicas_then = view.replicas_online if replicas is None else replicas
            after = _troubles(view, then, replicas_then, len(views))

            own = _lockouts(then, host)
            turns_protected = then["protected-mode"] == "yes" and now["protected-mode"] != "yes"
            if host and turns_protected and await _needs_no_password(view.address):
                own.append("will lock you out: protected-mode admits other machines only with a password")
            lockouts.update(own)

            # Only harm that the change adds is named.
            for text in (*after, *own):
                if text not in before:
                    found.setdefault(text, []).append(str(view.address))

            keys = _evicted_keys(view, then)
            if keys > _evicted_keys(view, now):
                found.setdefault(_EVICTS, []).append(str(view.address))
                lost_keys.append(keys)

    if values or replicas is not None:
        async with trio.open_nursery() as nursery:
            for view in views:
                nursery.start_soon(ask, view)
    findings = check_values(given)
    if evicting := found.pop(_EVICTS, []):
        share = sum(lost_keys) / sum(each.keys for each in views if each.role == "primary")
        keys = f"{sum(lost_keys):,.0f} keys, {percent(share)} of all"
        findings.append(Finding(f"{some(sorted(evicting))} will evict about {keys}", destroys=True))
    return findings + [
        Finding(f"{some(sorted(where))} {text}", blocks=text in lockouts)
        for text, where in sorted(found.items())
    ]


def _excess(view: NodeView, values: Mapping[str, str]) -> float:
    """The share of a node's data that has no room; below 0 if there is room to spare."""
    if not (limit_bytes := int(values["maxmemory"])) or not view.data_bytes:
        return -1.0
    return 1 - NodeSize(limit_bytes, int(values["tiering-max-bytes"])).room_bytes(view) / view.data_bytes


def _takes_writes(view: NodeView) -> bool:
    return view.role == "primary" and bool(view.owned or not view.cluster)


def _evicted_keys(view: NodeView, values: Mapping[str, str]) -> float:
    """About how many keys a primary evicts at once with these parameters."""
    if not _takes_writes(view):
        return 0
    return min(view.keys * max(0, _excess(view, values)), view.evictable_keys(values["maxmemory-policy"]))


def _data_troubles(view: NodeView, values: Mapping[str, str], replicas: int) -> list[str]:
    found = []
    if _takes_writes(view):
        excess, policy = _excess(view, values), values["maxmemory-policy"]
        evictable = view.evictable_keys(policy)
        if not policy.startswith("allkeys-") and excess - evictable / max(1, view.keys) >= FULL - 1:
            limit = size(int(values["maxmemory"]))
            found.append(
                f"will refuse writes: {size(view.data_bytes)} fill {limit}, and {policy} frees too little"
            )
        if int(values["min-replicas-max-lag"]) and int(values["min-replicas-to-write"]) > replicas:
            found.append("will refuse all writes: there are fewer replicas than min-replicas-to-write")
        if values["write-durability"] != "async" and int(values["write-quorum"]) > 1 + replicas:
            found.append("will refuse all writes: there are fewer copies than write-quorum")
    return found


def _lockouts(values: Mapping[str, str], host: str) -> list[str]:
    """`host`: from `_own_host`."""
    networks = [read_network(each) for each in values["client-allow"].split()]
    if host and networks and not any(ip_address(host) in each for each in networks):
        return [f"will lock you out: client-allow lacks {host}"]
    return []


def _troubles(view: NodeView, values: Mapping[str, str], replicas: int, member_count: int) -> list[str]:
    """What is wrong at a member with these parameters."""
    found = _data_troubles(view, values, replicas)
    reserved = int(values["maxclients-reserved"]) if values.get("priority-subnets") else 0
    if int(values["maxclients"]) - reserved <= view.clients + view.replicas_online + member_count:
        found.append("will be at its connection limit: only members and administrators will get in")
    if present_tls() is not None and values["tls-auth-clients"] == "yes":
        found.append(
            "will lock out every client without a certificate, also commands without --cert or --dir"
        )
    return found


async def _needs_no_password(address: Address) -> bool:
    """Whether the user `default` is open there. Our own login may be that of another user. Raises Failed."""
    try:
        with acting_as(Login()):
            reply = await call(address, "ACL", "WHOAMI")
    except NoAnswer as error:
        raise Failed(str(error)) from None
    return (
        reply.text.startswith("NOPERM User default ")
        if isinstance(reply, ErrorReply)
        else reply == b"default"
    )


async def _own_host(address: Address, member_hosts: Collection[str]) -> str:
    """Our IP address as this member sees it; '' if that is always admitted, or unknown."""
    with suppress(Failed, ValueError):
        if isinstance(line := await call_ok(address, "CLIENT", "INFO"), bytes):
            host, _ = split_address(line.decode().partition(" addr=")[2].partition(" ")[0])
            return "" if ip_address(host).is_loopback or host in member_hosts else host
    return ""


async def overridden(address: Address, changes: SharedSettings) -> list[str]:
    """A sentence for each of these settings that this member's cluster overrides. Raises Failed."""
    if not (given := changes.parameters):
        return []
    return [
        f"the cluster's setting of {name} overrides the new value, until you run grapevine config"
        f" reset {name}"
        for name, value in sorted((await settings_at(address)).items())
        if given.get(name, value) != value
    ]
