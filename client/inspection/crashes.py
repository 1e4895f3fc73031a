"""What a member's INFO says about a crash of its predecessor. No I/O.

A crash is no health problem: the member may serve well again, and nothing should wait for a week.
"""

from datetime import UTC, datetime
from typing import Final

from client.inspection.node_view import NodeView

SHOWN_S: Final = 7 * 86_400


def recent_crash(view: NodeView) -> str:
    """The rest of a sentence that begins with the member's name; '' without a crash in the last week."""
    crashed_s = view.number("grapevine_crash_time")
    if not crashed_s or view.number("server_time_usec") // 1_000_000 - crashed_s > SHOWN_S:
        return ""
    cause, command, path = (
        view.info.get(f"grapevine_crash_{each}", "") for each in ("cause", "command", "report")
    )
    when = datetime.fromtimestamp(crashed_s, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    inside = "" if command in ("none", "unknown") else f" in {command.replace('|', ' ').upper()}"
    return f"crashed at {when}: {cause}{inside}. The report is {path}"
