"""The ACL users with their rules, and the requests that members have refused. No secret leaves here."""

from __future__ import annotations

import re
from collections.abc import Container
from typing import Final

import trio

from client.inspection.node_view import NodeView, Views
from client.resp import Reply
from client.text import plain
from client.topology import Address
from console.authentication import HttpRefusal, Json
from console.data_connection import as_bytes, as_fields, as_int, as_list, open_member
from node.engine.requests.reply import POLL_NAME

USERS_MAX: Final = 1_000
REFUSALS_MAX: Final = 50
RULES_CHARS_MAX: Final = 2_000
_DIGEST: Final = re.compile(rb"#[0-9a-f]{64}")
_NO_RULES: Final = (b"on", b"off", b"nopass", b"sanitize-payload")


def read_user(line: bytes) -> Json:
    """A line of ACL LIST, with the number of passwords in place of their digests."""
    _, name, *words = line.split(b" ")
    rules = [word for word in words if word not in _NO_RULES and not _DIGEST.fullmatch(word)]
    return {
        "name": plain(name),
        "on": b"on" in words,
        "passwords": None if b"nopass" in words else sum(bool(_DIGEST.fullmatch(word)) for word in words),
        "rules": plain(b" ".join(rules), RULES_CHARS_MAX),
    }


def read_refusal(entry: Reply, member: Address, users: Container[str]) -> Json:
    """An entry of ACL LOG. An unknown name is hidden, because people type passwords in its place."""
    fields = as_fields(entry)
    name = plain(as_bytes(fields["username"]))
    client = re.search(rb"\baddr=(\S+)", as_bytes(fields["client-info"]))
    return {
        "user": name if name in users else "(unknown)",
        "reason": plain(as_bytes(fields["reason"])),
        "object": plain(as_bytes(fields["object"])),
        "count": as_int(fields["count"]),
        "age_s": float(as_bytes(fields["age-seconds"])),
        "client": plain(client[1]) if client else "",
        "node": str(member),
    }


async def list_users(members: Views, _arguments: Json) -> Json:
    """The users, and the latest refusals of all members. Raises HttpRefusal without ACL LIST."""
    answering = [address for address, each in members.items() if isinstance(each, NodeView)]
    async with open_member(answering[0]) as node:
        users = [read_user(as_bytes(line)) for line in as_list(await node.ask("ACL", "LIST"))]
    names = {each["name"] for each in users}
    refusals: list[Json] = []
    failures: set[str] = set()

    async def ask(address: Address) -> None:
        try:
            async with open_member(address) as member:
                await member.ask("HELLO", 2, "SETNAME", POLL_NAME)  # a router then lists only its own
                entries = as_list(await member.ask("ACL", "LOG", REFUSALS_MAX))
            refusals.extend(read_refusal(each, address, names) for each in entries)
        except HttpRefusal as error:
            failures.add(str(error))

    async with trio.open_nursery() as nursery:
        for address in answering:
            nursery.start_soon(ask, address)
    refusals.sort(key=lambda each: each["age_s"])
    return {
        "users": users[:USERS_MAX], "count": len(users),
        "refusals": refusals[:REFUSALS_MAX], "failures": sorted(failures),
    }  # fmt: skip
