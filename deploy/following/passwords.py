"""Keeps a switch from locking out the applications whose address the new side takes over.

They keep their password, and following does not copy the user `default`.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from client.inspection.finding import Finding
from client.inspection.node_view import NodeView
from deploy.following.side import Layout
from deploy.following.switch_checks import config_of
from node.acl.foreign_rules import parse_acl_list
from node.config.config_file import split_rules

AWAITED_PORT: Final = "grapevine_local_taken"
NO_PASSWORD: Final = "nopass"


async def differing_passwords(old: Layout, new: Layout) -> list[Finding]:
    """The problem if a router of `new` waits for a port, and `default` has other passwords. Raises Failed."""
    views = (await new.side.observe(new.primaries[0].routers)).values()
    waiting = (each for each in views if isinstance(each, NodeView) and each.info.get(AWAITED_PORT))
    if (router := next(waiting, None)) is None:
        return []

    theirs = await _passwords(old)
    ours = await _passwords(new)
    if theirs is None or ours is None or theirs == ours:
        return []

    rules = NO_PASSWORD if NO_PASSWORD in theirs else "resetpass" + " >PASSWORD" * len(theirs)
    text = (
        f"the user default has other passwords at {new.side} than at {old.side}, so the applications at"
        f" {router.info[AWAITED_PORT]} would be locked out. Send ACL SETUSER default {rules} to"
        f" {router.address}, and CONFIG REWRITE if it has a redis.conf"
    )
    return [Finding(text, name="password", blocks=True, only_switch=True)]


async def _passwords(side: Layout) -> set[str] | None:
    """The hashes of `default`, or NO_PASSWORD. None if the side hides them."""
    (lines,) = await side.side.pipeline(side.primaries[0].address, [("ACL", "LIST")])
    if isinstance(lines, list):
        rules = parse_acl_list([line for line in lines if isinstance(line, bytes)]).get("default", "")
        return {word for word in split_rules(rules) if word.startswith("#") or word == NO_PASSWORD}

    password = await config_of(side, "requirepass")  # Redis 5 has no users
    if password is None:
        return None
    return {f"#{sha256(password.encode(errors='surrogateescape')).hexdigest()}" if password else NO_PASSWORD}
