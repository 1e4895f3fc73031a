"""Keeps what a local cluster has last read from its configuration file, to tell a deleted line from a --set.

    DIR/redis-conf.json      of a drop-in. Its members take that file for the sign that they are one
    DIR/config-lines.json    of any other cluster, in the same form

All of it raises Failed or OSError.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from deploy.spec.facts import FollowedFile
from deploy.spec.settings import SharedSettings
from node.config.siblings import CONF_RECORD
from router.conf_record import ConfRecord, read_conf_record, write_conf_record

if TYPE_CHECKING:
    from deploy.spec.plan import ClusterPlan

LINES_RECORD: Final = "config-lines.json"


def _name_for(plan: ClusterPlan) -> str:
    return CONF_RECORD if plan.hides_cluster else LINES_RECORD


def read_followed_file(plan: ClusterPlan) -> FollowedFile | None:
    if (record := read_conf_record(plan.directory, _name_for(plan))) is None:
        return None
    lines = SharedSettings(record.settings)
    return FollowedFile(record.path, lines, record.own, record.rewritten, tuple(record.edited))


def write_followed_file(plan: ClusterPlan, file: FollowedFile | None) -> None:
    """None removes the record. So does a change of the cluster's kind."""
    for name in (CONF_RECORD, LINES_RECORD):
        record = None
        if file is not None and name == _name_for(plan):
            record = ConfRecord(
                file.path, list(file.lines), dict(file.own), dict(file.rewritten), [*file.edited]
            )
        write_conf_record(plan.directory, record, name)


def with_rewrites_since(wanted: FollowedFile, found: FollowedFile, now: FollowedFile) -> FollowedFile:
    """A CONFIG REWRITE during a restart is newer than the lines that it has read.

    Args:
        found, now: the record when the restart began, and at its end.
    """
    newer = now.lines.differences(found.lines)
    lines = wanted.lines.without(newer).then(*now.lines.only(newer))
    rewritten = {**wanted.rewritten, **dict(now.rewritten.items() - found.rewritten.items())}
    return replace(wanted, lines=lines, rewritten=rewritten)
