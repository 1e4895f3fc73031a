"""Every kind of health problem, and the rules that concern a single member. No I/O.

health.py applies these rules to a whole cluster. A node imports this module for /readyz, so it loads nothing
but the standard library.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, unique
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView

NEARLY_FULL: Final = 0.9
SAVE_ATTEMPTS_MAX: Final = 3  # heavy writes often make a save begin again once
DAMAGED: Final = "damaged: "  # in INFO, before the command or snapshot that a replica cannot apply
DAY_S: Final = 86_400
WARN_AHEAD_S: Final = 30 * DAY_S  # of a certificate's expiry
# The field of INFO for each parameter, as Valkey names them.
CERTIFICATE_FIELDS: Final = {
    "tls-cert-file": "tls_server_cert_expires_in_seconds",
    "tls-client-cert-file": "tls_client_cert_expires_in_seconds",
    "tls-ca-cert-file": "tls_ca_cert_expires_in_seconds",
}


@unique
class ProblemKind(Enum):
    """A reason why a member or a cluster is unhealthy. The value is the text for users."""

    # The state of a member. Scripts read these values from `grapevine status --json`.
    DAMAGED_STREAM = "no link"
    STANDALONE = "stand-alone"
    REPLACED = "belongs to a cluster that a recovery has replaced"
    NO_MAJORITY = "cannot reach a majority of the voters"
    NO_LEASE = "is waiting for a lease from the voters"
    LOADING = "loading"
    NO_LINK = "no link to its primary"
    UNASSIGNED_SLOTS = "knows no owner for some slots"
    NOT_SERVING = "not serving"
    NO_SLOTS = "owns no slots"

    # Other findings in a member's INFO.
    INCOMPLETE_COPY = "has no complete copy of the data yet"
    WRITES_REFUSED = "refuses writes"
    DISK_FAILED = "cannot write its files"
    NOT_IN_SYNC = "is not in its primary's in-sync set yet"
    SAVE_FAILED = "could not write its data to disk"  # and still takes writes
    TIER_FAILED = "cannot use the disk of tiering-dir"
    TIER_FILE_SYSTEM_FULL = "has no space left in tiering-dir"
    MEMORY_NEARLY_FULL = "is close to maxmemory and may not evict"
    CLIENTS_NEARLY_FULL = "is close to maxclients"
    BEHIND_SOURCE = "is not in sync with its source"

    # Only the process itself can detect these: node/monitoring/readiness.py.
    STARTING = "starting"
    STOPPING = "stopping"
    JOIN_REFUSED = "could not join the cluster"
    CANNOT_VOTE = "cannot vote so soon after a restart"
    NO_ROLE = "is neither a primary nor a replica yet"
    NAME_NOT_IN_DNS = "waits until its name leads to its address in DNS, and in the caches of clients"

    # Found by comparing members: health.py.
    NO_ANSWER = "does not answer"
    UNSERVED_SLOTS = "unserved slots"
    SINGLE_COPY = "has only one healthy copy"
    REPLICAS_MISSING = "too few replicas are in sync"
    MAPS_DIFFER = "the members have different slot maps"
    MARKED_FAILED = "marks members as failed"
    STALE_ROLE = "has an outdated role for a member"
    REPLICA_LAG = "lags behind its primary"


def state_problem(view: NodeView) -> ProblemKind | None:
    """The most basic reason why a member cannot do its job, or None."""
    if view.link_trouble.startswith(DAMAGED):
        return ProblemKind.DAMAGED_STREAM
    if not view.cluster:
        return ProblemKind.STANDALONE
    if lost := majority_problem(view.info):
        return lost
    if view.loading:
        return ProblemKind.LOADING
    if not view.link_up:
        return ProblemKind.NO_LINK
    if not view.covers_all_slots:
        return ProblemKind.UNASSIGNED_SLOTS
    if not view.serving and not view.slots_failing:  # with failing slots, another member is the cause
        return ProblemKind.NOT_SERVING
    if view.info.get("grapevine_has_lease") == "0":
        return ProblemKind.NO_LEASE
    if view.role == "primary" and not view.owned:
        return ProblemKind.NO_SLOTS
    return None


def majority_problem(info: Mapping[str, str]) -> ProblemKind | None:
    """Whether INFO shows a member without a cluster that can decide."""
    if "grapevine_replaced_at" in info:
        return ProblemKind.REPLACED
    serves = info.get("grapevine_has_lease") == "1"
    return ProblemKind.NO_MAJORITY if info.get("grapevine_reaches_majority") == "0" and not serves else None


def state_text(view: NodeView) -> str:
    """The `state` column of `grapevine status`: 'ok', or the reason."""
    kind = state_problem(view)
    if kind is ProblemKind.DAMAGED_STREAM:
        return f"{kind.value}: {view.link_trouble.removeprefix(DAMAGED)}"
    return kind.value if kind else "ok"


def is_syncing(info: Mapping[str, str]) -> bool:
    """Whether INFO shows a full synchronization in progress."""
    return info.get("master_sync_in_progress", "0") != "0"


def has_link(info: Mapping[str, str]) -> bool:
    """Whether the INFO of a replica shows a link to its primary."""
    return info.get("master_link_status") == "up"


def copy_problem(info: Mapping[str, str]) -> ProblemKind | None:
    """Why a replica with this INFO could not take over, or None."""
    if info.get("grapevine_data_complete") != "1" or is_syncing(info):
        return ProblemKind.INCOMPLETE_COPY
    return None if has_link(info) else ProblemKind.NO_LINK


def is_behind_source(info: Mapping[str, str]) -> bool:
    """Whether INFO shows a following primary with slots that do not receive the source's stream."""
    return info.get("grapevine_follow_in_sync") == "0"


def write_refusal(info: Mapping[str, str]) -> str:
    """The error that writes get from a primary with this INFO; '' if it takes them, or is a replica."""
    if info.get("role") == "slave":
        return ""
    return info.get("grapevine_writes_refused", disk_failure(info))  # Redis has no such field


def disk_failure(info: Mapping[str, str]) -> str:
    """Why a node with this INFO cannot write the files that it needs as a primary; '' if it can."""
    as_redis_says = "cannot write the AOF" if info.get("aof_last_write_status") == "err" else ""
    return info.get("grapevine_disk_failure", as_redis_says)


def disk_trouble(views: Iterable[NodeView]) -> str:
    """Names the first of these nodes that cannot write its files, with the reason and the remedy; or ''."""
    for view in views:
        if why := disk_failure(view.info):
            return f"{view.address} {ProblemKind.DISK_FAILED.value} ({why}): free or repair its disk"
        if view.info.get("rdb_last_bgsave_status") == "err":
            return f"{view.address} {ProblemKind.SAVE_FAILED.value} (see its log): free or repair its disk"
    return ""


def is_left_out(replica_id: str, info: Mapping[str, str]) -> bool:
    """Whether the INFO of a member of its shard shows an in-sync set without this replica."""
    return replica_id not in info.get("grapevine_in_sync", replica_id).split(",")


def resource_problems(view: NodeView) -> Iterator[ProblemKind]:
    """Problems with a member's disk, memory and connections."""
    info = view.info
    is_outrun = view.number("rdb_saves_consecutive_failures") >= SAVE_ATTEMPTS_MAX

    if view.writes_refused and (view.owned or not view.cluster):  # clients write only to the owners of slots
        yield ProblemKind.WRITES_REFUSED
    elif disk_failure(info):
        yield ProblemKind.DISK_FAILED
    elif info.get("rdb_last_bgsave_status") == "err" or is_outrun:
        yield ProblemKind.SAVE_FAILED
    if info.get("tiering_state") == "failed":
        yield ProblemKind.TIER_FAILED
    elif info.get("tiering_file_system_full") == "1":
        yield ProblemKind.TIER_FILE_SYSTEM_FULL
    if view.fullness >= NEARLY_FULL and view.keeps_its_keys:
        yield ProblemKind.MEMORY_NEARLY_FULL
    if view.number("connected_clients") >= NEARLY_FULL * view.number("maxclients") > 0:
        yield ProblemKind.CLIENTS_NEARLY_FULL
