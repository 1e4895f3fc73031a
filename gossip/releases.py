"""Which releases may run in one cluster: a release, and the one after it.

Only a running member is judged. After a full stop, the saved member lists still name the old versions.
"""

from __future__ import annotations

import re

from gossip.messages import Meta


def are_too_far_apart(one: str, other: str) -> bool:
    """Whether a release lies between these two versions. A version of another form is never too far."""
    releases = sorted(filter(None, map(_release, (one, other))))
    if len(releases) < 2:
        return False

    (old_major, old_minor), newer = releases
    return newer not in ((old_major, old_minor), (old_major, old_minor + 1), (old_major + 1, 0))


def release_conflict(ours: str, theirs: str, host: str, port: int) -> str:
    """Why version `ours` cannot run beside the member at this client address; empty if it can."""
    if not are_too_far_apart(ours, theirs):
        return ""
    return (
        f"{host}:{port} runs Grapevine {theirs}, which cannot share a cluster with {ours}. Upgrade one"
        " release at a time, or stop all members and start them with the new one"
    )


def conflict_with(ours: str, other: Meta) -> str:
    """The same for a member that has described itself."""
    return release_conflict(ours, other.software, other.host, other.port)


def _release(version: str) -> tuple[int, int] | None:
    found = re.match(r"(\d{1,9})\.(\d{1,9})", version, re.ASCII)
    return (int(found[1]), int(found[2])) if found else None
