"""Warns of a rate limit whose user does not exist. That is legal, but most often a typing error."""

from __future__ import annotations

from collections.abc import Mapping

from client.call import call_ok
from client.errors import Failed
from client.inspection.node_view import NodeView, Views
from node.config.rate_limits import RATE_LIMITS, unknown_user_warnings


async def unknown_users_in(members: Views, values: Mapping[str, str | None]) -> list[str]:
    """A sentence for each such user. `values`: legal ones by parameter; None for a reset."""
    address = next((at for at, view in members.items() if isinstance(view, NodeView)), None)
    if address is None or not (limits := values.get(RATE_LIMITS)):
        return []
    try:
        users = await call_ok(address, "ACL", "USERS")
    except Failed as error:
        return [f"cannot check that the users of {RATE_LIMITS} exist: {error}"]
    assert isinstance(users, list)
    names = {each.decode(errors="surrogateescape") for each in users if isinstance(each, bytes)}
    return unknown_user_warnings(limits, names)
