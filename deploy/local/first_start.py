"""What a directory says about a first start that did not complete: could clients write to it?

The launcher writes DIR/cluster.opened before they can. A launcher before 0.11 wrote no such file. But it
started the router only after a restore, so there a router that has met the nodes is the sign.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from deploy.local.adoption import find_running
from deploy.local.life import Stage
from deploy.local.member_states import state_shows
from deploy.local.node_directory import has_data
from deploy.local.record import ClusterRecord
from deploy.spec.plan import ClusterPlan
from gossip.state import STATE_FILE
from node.config.config_file import replace_file

OPENED_FILE: Final = "cluster.opened"
ANEW_FILE: Final = "cluster.formed-anew"  # its nodes may be empty, and yet no start is a first one


def origin_of(directory: Path, record: ClusterRecord | None) -> Stage:
    """The stage in which a launcher begins. Only with CREATING may it set the directory's data aside."""
    if record is None:
        return Stage.CREATING
    plan = record.plan(directory)
    if find_running(plan, record):
        return Stage.ADOPTING

    has_files = any(has_data(plan.process_directory(each), plan.settings.values) for each in plan.nodes())
    may_hold_writes = was_opened(plan) and (has_files or (directory / ANEW_FILE).exists())
    return Stage.STARTING if record.formed or may_hold_writes else Stage.CREATING


def was_opened(plan: ClusterPlan) -> bool:
    """Whether clients may have written to the cluster."""
    return (plan.directory / OPENED_FILE).exists() or any(
        state_shows(plan, router, lambda state: bool(state.members)) for router in plan.router_processes()
    )


def mark_opened(directory: Path, restored: str) -> None:
    """`restored`: the backup that the cluster begins with, or ''. Raises OSError."""
    replace_file(directory / OPENED_FILE, restored.encode(errors="replace"))
    (directory / ANEW_FILE).unlink(missing_ok=True)  # of an earlier cluster in this directory


def first_backup(directory: Path) -> str | None:
    """The `restored` of `mark_opened`; None without that mark. Raises OSError."""
    mark = directory / OPENED_FILE
    return mark.read_bytes().decode(errors="replace") if mark.exists() else None


def is_forming_anew(directory: Path, record: ClusterRecord) -> bool:
    """Whether a start has called `set_states_aside`, and has not finished."""
    return not record.formed and (directory / ANEW_FILE).exists()


def set_states_aside(plan: ClusterPlan) -> None:
    """Makes all processes new members of a cluster that clients have used. Raises OSError."""
    if first_backup(plan.directory) is None:
        mark_opened(plan.directory, "")
    replace_file(plan.directory / ANEW_FILE, b"")
    for path in filter(Path.exists, (plan.process_directory(each) / STATE_FILE for each in plan.processes())):
        path.replace(f"{path}.former")


def forget_members(plan: ClusterPlan) -> None:
    """Makes the next start a first one. No client may have written. Raises OSError."""
    (plan.directory / OPENED_FILE).unlink(missing_ok=True)
    for process in (*plan.router_processes(), *plan.nodes()):
        (plan.process_directory(process) / STATE_FILE).unlink(missing_ok=True)
