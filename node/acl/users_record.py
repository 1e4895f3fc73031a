"""DIR/users.json: what the owner's configuration of a local cluster has last said about its users.

The cluster's decisions override the configuration, but an edit must override an earlier decision. This record
tells an edit from an old line. And a process that restarts alone takes the users of the aclfile from here,
because the others know nothing of an edit before ACL LOAD.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from node.config.json_record import read_json_record, write_json_record

USERS_FILE: Final = "users.json"
FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class UsersRecord:
    """Lines are in the form of `lines_by_name`.

    Attributes:
        applied: the lines that the cluster has taken over; '' for a user whose change is unfinished.
        passwords: the digests of such values of `requirepass`: the configured one, then that of CONFIG SET.
        aclfile: the absolute path of the file that all processes share; '' without one.
        loaded: its lines at the last start, ACL LOAD or ACL SAVE.
    """

    applied: dict[str, str] = field(default_factory=dict)
    passwords: list[str] = field(default_factory=list)
    aclfile: str = ""
    loaded: dict[str, str] = field(default_factory=dict)


def read_users_record(directory: Path) -> UsersRecord | None:
    """None if there is none, as before 0.12. Raises Failed if it cannot be read."""
    return read_json_record(directory / USERS_FILE, UsersRecord, FORMAT, "check ACL LIST after the start")


def write_users_record(directory: Path, record: UsersRecord) -> None:
    """Raises OSError."""
    write_json_record(directory / USERS_FILE, record, FORMAT)
