"""Keeps what a local cluster has last read from its configuration file, to tell a deleted line from a --set.

    DIR/redis-conf.json      of a drop-in with a redis.conf
    DIR/drop-in-conf.json    of one without. Members take either file for the sign that they are a drop-in
    DIR/config-lines.json    of any other cluster, in the same form

All of it raises Failed or OSError.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.spec.facts import FollowedFile
from deploy.spec.settings import SharedSettings
from node.config.file_access import access_of, grant
from node.config.siblings import CONF_RECORD, OWN_CONF_RECORD
from router.conf_record import ConfRecord, read_conf_record, read_drop_in_record, write_conf_record

if TYPE_CHECKING:
    from deploy.spec.plan import ClusterPlan

LINES_RECORD: Final = "config-lines.json"


def read_followed_file(plan: ClusterPlan) -> FollowedFile | None:
    directory = plan.directory
    record = (
        read_drop_in_record(directory) if plan.hides_cluster else read_conf_record(directory, LINES_RECORD)
    )
    if record is None:
        return None
    lines = SharedSettings(record.settings)
    return FollowedFile(record.path, lines, record.own, record.rewritten, tuple(record.edited))


def write_followed_file(plan: ClusterPlan, file: FollowedFile | None) -> None:
    """None removes the record."""
    name = ""
    if file is not None:
        name = (CONF_RECORD if file.own else OWN_CONF_RECORD) if plan.hides_cluster else LINES_RECORD
        record = ConfRecord(file.path, list(file.lines), dict(file.own), dict(file.rewritten), [*file.edited])
        write_conf_record(plan.directory, record, name)
        _give_to_owner(plan.directory / name)

    for other in {CONF_RECORD, OWN_CONF_RECORD, LINES_RECORD} - {name}:
        write_conf_record(plan.directory, None, other)


def _give_to_owner(path: Path) -> None:
    """Root may restart another user's cluster. That user's next start needs the record and its reserve."""
    if (access := access_of(path.with_name("cluster.json"))) is not None:
        for each in filter(Path.exists, (path, path.with_suffix(".tmp"))):
            grant(each, access._replace(mode=0o600))


def with_rewrites_since(wanted: FollowedFile, found: FollowedFile, now: FollowedFile) -> FollowedFile:
    """A CONFIG REWRITE during a restart is newer than the lines that it has read.

    Args:
        found, now: the record when the restart began, and at its end.
    """
    newer = now.lines.differences(found.lines)
    lines = wanted.lines.without(newer).then(*now.lines.only(newer))
    rewritten = {**wanted.rewritten, **dict(now.rewritten.items() - found.rewritten.items())}
    return replace(wanted, lines=lines, rewritten=rewritten)
