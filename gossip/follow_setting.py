"""The register that names the source which this cluster follows (node/follow).

Like the shape register, it looks like a shard without a primary, so older members store and spread it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from typing import Any, Final

from gossip.votes import MessageError, Plain

FOLLOW_REGISTER: Final = "shard/follow"


@dataclass(frozen=True, slots=True)
class FollowSetting:
    """The value of the register. The field names are stored.

    Attributes:
        mode: none, following, or fenced (writes are refused, and nothing is copied).
        generation: counts the operator's changes.
        since: the generation in which this source was chosen. Positions from before it are void.
        seeds: addresses of the source, as host:port. source_id: its cluster id, if known.
        sealed_password: see node/follow/credentials.py.
        tls: empty, `system`, `own`, or CA certificates as PEM text.
        writes_to: the address that refused writers are given.
        compress: auto, yes or no.
        users: whether ACL users are copied. copied_users: the names copied so far.
        accepted: the problems that the operator accepted at the start (deploy/following/acceptance.py).
        skip_types: the data types whose keys are left behind.
        replaces: the operator allows the first copy of each slot to discard our keys.
        origins: where the last full sync of each slot came from (node/follow/wipe_guard.py).
        tickets: the tickets of the latest cutovers, oldest first (node/follow/control.py).
    """

    mode: str = "none"
    generation: int = 0
    since: int = 0
    seeds: tuple[str, ...] = ()
    source_id: str = ""
    user: str = ""
    sealed_password: str = ""
    tls: str = ""
    writes_to: str = ""
    compress: str = "auto"
    users: bool = False
    copied_users: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    skip_types: tuple[str, ...] = ()
    replaces: bool = False
    origins: tuple[str, ...] = ()
    tickets: tuple[str, ...] = ()

    def to_data(self) -> Plain:
        return {"primary": "", "in_sync": (), "epoch": 0, **asdict(self)}

    @classmethod
    def from_data(cls, data: Plain) -> FollowSetting:
        """The inverse of `to_data`; None gives the default. Raises MessageError for anything else."""
        if data is None:
            return NOT_FOLLOWING
        if not isinstance(data, Mapping):
            raise MessageError(f"register '{FOLLOW_REGISTER}' does not hold a map")

        values: dict[str, Any] = {}
        for each in fields(cls):
            value: object = data.get(each.name, each.default)
            if isinstance(value, tuple | list):
                value = tuple(map(str, value))
            if type(value) is not type(each.default):
                raise MessageError(f"register '{FOLLOW_REGISTER}': {each.name} has the wrong type")
            values[each.name] = value
        return cls(**values)


NOT_FOLLOWING: Final = FollowSetting()
