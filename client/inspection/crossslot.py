"""Describes the errors in a router's INFO that an application may swallow, such as CROSSSLOT. No I/O.

They are no health problem: the cluster works as configured, and a restart or a scaling need not wait.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView

SHOWN_S: Final = 86_400
REFUSAL_REMEDY: Final = (
    "If a limit is the cause, raise it: each waiting client takes one of its node's maxclients, and two of"
    " the router's open files (ulimit -Hn)."
)
SPLITS: Final = "router-split-batches"
SPLIT_REMEDY: Final = (
    "Or, to split a transaction that only reads, or only sets, deletes and expires, into parts that other"
    f" clients may see alone, run: grapevine config set {SPLITS} yes"
)
HINT_MARK: Final = "clients lose work: "  # in a router's log
LOSES_WORK: Final = "An application that ignores this error loses its work"


def recent_crossslot(view: NodeView) -> str:
    """The rest of a sentence that begins with the router's name; '' without such an error in the last day."""
    if not (when := _recent(view, "grapevine_crossslot_last_time")):
        return ""
    count = view.number("grapevine_crossslot_errors")
    command = view.info["grapevine_crossslot_last_command"].replace("|", " ").upper()
    return f"has refused {count:,} request{'s' * (count != 1)} with CROSSSLOT, last {command} at {when}"


def crossslot_remedy(view: NodeView) -> str:
    """What to do about `recent_crossslot`."""
    remedy = view.info.get("grapevine_crossslot_remedy", "it needs an unsharded (whole) database of its own")
    return f"{LOSES_WORK}: {remedy}"


def recent_moved(view: NodeView) -> str:
    """Like `recent_crossslot`, for the MOVED errors of clients that never asked for the slots."""
    if not (when := _recent(view, "grapevine_unfollowed_moved_last_time")):
        return ""
    count = view.number("grapevine_unfollowed_moved_errors")
    times = f"{count:,} time{'s' * (count != 1)}"
    return f"has answered MOVED {times} to clients that never asked for the slots, last at {when}"


def moved_remedy(proxy_port: int) -> str:
    """What to do about `recent_moved`. `proxy_port`: the router's; 0 if it has none."""
    port = f"port {proxy_port}" if proxy_port else "a port of its own: set router-proxy-port"
    return f"Unless the cluster is made with --drop-in, a client without cluster support needs {port}."


def recent_refusal(view: NodeView) -> str:
    """Like `recent_crossslot`, for the connections to nodes that the router could not open."""
    if not (when := _recent(view, "grapevine_refused_node_last_time")):
        return ""
    return f"could not serve clients, last at {when}: {view.info['grapevine_refused_node_last_reason']}"


def _recent(view: NodeView, field: str) -> str:
    last_s = view.number(field)
    if not last_s or view.number("server_time_usec") // 1_000_000 - last_s > SHOWN_S:
        return ""
    return datetime.fromtimestamp(last_s, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
