"""The rules of a rolling restart. The launcher, systemd or Docker starts each process again."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

import trio

from client.call import call_ok
from client.connection import TIMEOUT_MS
from client.errors import Failed
from client.health import SPARES_ALLOWED, find_troubles
from client.node_view import NodeView, observe_all
from client.topology import Address, parse_info
from node.config.redis_conf import BY_ANY_NAME, EFFECTIVE_PARAMETERS

POLL_S: Final = 0.2
HEALTHY_S: Final = 60.0  # for the cluster to recover; loading and copying data do not count
END_S: Final = 600.0  # for a process to save its data and end
ORDER: Final = ("replica", "primary", "router")


async def wait_healthy(
    names: Mapping[Address, str], check: Callable[[], None] = lambda: None
) -> dict[Address, NodeView]:
    """Waits until all members answer and each replica could take over. Returns their views.

    Args:
        names: each member's name in messages.
        check: called before each poll; it may raise.
    Raises:
        Failed: not within HEALTHY_S.
    """
    deadline_s = trio.current_time() + HEALTHY_S
    while True:
        check()
        seen = await observe_all(names, TIMEOUT_MS)
        views = {at: view for at, view in seen.items() if isinstance(view, NodeView)}
        troubles = find_troubles(seen, SPARES_ALLOWED) or [
            f"{names[at]} is not in sync"
            for at, view in views.items()
            if view.role == "replica" and not await is_in_sync(view)
        ]
        if not troubles:
            return views
        if any(map(is_loading, seen.values())):
            deadline_s = trio.current_time() + HEALTHY_S
        if trio.current_time() > deadline_s:
            raise Failed(f"the cluster is not healthy, so no other node is stopped: {'; '.join(troubles)}")
        await trio.sleep(POLL_S)


def is_loading(view: NodeView | str) -> bool:
    """Whether a member loads or copies data. One that reads its own files answers LOADING, so has no view."""
    return "LOADING" in view if isinstance(view, str) else view.loading


async def wait_out_leases(address: Address) -> None:
    """Waits for one lease. A restarted voter refuses a takeover until its earlier leases have expired."""
    await trio.sleep(int((await parameters(address))["lease-ms"]) / 1000)


async def is_in_sync(replica: NodeView) -> bool:
    """Whether the voters count this replica as one that could take over."""
    info = parse_info(await call_ok(replica.address, "INFO", "cluster"), replica.address)
    return replica.id in info.get("grapevine_in_sync", "").split(",")


async def parameters(address: Address, *names: str) -> dict[str, str]:
    """The present values of these parameters of a member, or of all."""
    reply = await call_ok(address, "CONFIG", "GET", *(names or ["*"]))
    assert isinstance(reply, list)
    words = [word.decode(errors="replace") for word in reply if isinstance(word, bytes)]
    return dict(zip(words[::2], words[1::2], strict=True))


def describe_changes(before: Mapping[str, str], after: Mapping[str, str]) -> str:
    """Describes the parameters that a restart has changed, including any CONFIG SET that it has undone."""
    names = [each.name for each in EFFECTIVE_PARAMETERS if each.name in before and each.name in after]
    return "".join(
        f"; {name} changed" if BY_ANY_NAME[name].secret else f"; {name} {before[name]!r} -> {after[name]!r}"
        for name in names
        if before[name] != after[name]
    )
