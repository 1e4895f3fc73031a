"""The types that a replication link shares with its shell: targets, causes of failure and actions.

Actions are plain data. The shell or the simulator carries them out in order.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass


class Cause(enum.Enum):
    """Why a link failed. The failure detector draws different conclusions from each cause."""

    REFUSED = "refused"  # no process listens on the port: the primary has ended
    RESET = "reset"  # an established connection was closed
    UNREACHABLE = "unreachable"  # no route, an unknown host name, or a connect timeout
    SILENT = "silent"  # connected, but quiet for longer than repl-timeout
    PROTOCOL = "protocol"  # the primary sent an unexpected reply
    DENIED = "denied"  # the primary rejected us
    NOT_READY = "not ready"  # the primary is loading, or has lost its own primary
    OUTDATED = "outdated"  # the primary's epoch is older than our target's
    HISTORY_LOST = "history lost"  # same primary and epoch, but it lost the data that we still have
    DAMAGED = "damaged"  # we could not load its snapshot or apply its stream
    LEASELESS = "leaseless"  # the primary cannot reach the voters, so another node should lead


@dataclass(frozen=True, slots=True)
class Target:
    """The primary to replicate from.

    Attributes:
        epoch: the shard's epoch; -1 on a stand-alone node, which accepts any Redis primary.
        member_id: the primary's member id, checked in the handshake; empty if unknown.
        shard_id: the shard of both nodes; empty on a stand-alone node.
        promote: the target is our replica and must take over (FAILOVER). Cleared once it accepts our PSYNC.
    """

    host: str
    port: int
    epoch: int = -1
    member_id: str = ""
    shard_id: str = ""
    promote: bool = False

    @property
    def address(self) -> str:
        """host:port, for messages."""
        return f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Position:
    """Everything before byte `offset` of history `id` is in our data set."""

    id: str
    offset: int


@dataclass(frozen=True, slots=True)
class Myself:
    """This replica's identity in the handshake."""

    port: int
    member_id: str = ""
    announced_host: str = ""
    cluster_databases: int = 1


# --- actions ------------------------------------------------------------------------------------------------
@dataclass(frozen=True, slots=True)
class Dial:
    """Open a TCP connection."""

    host: str
    port: int


@dataclass(frozen=True, slots=True)
class SendToPrimary:
    """Write to the primary."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Load:
    """Load a snapshot that replaces our data. `leftover` holds its first bytes.

    Attributes:
        length_bytes: the snapshot's length; -1 if it ends with `mark` instead.
        from_grapevine: the primary is a Grapevine node.
    """

    position: Position
    length_bytes: int
    mark: bytes
    leftover: bytes
    from_grapevine: bool


@dataclass(frozen=True, slots=True)
class Stream:
    """Apply the stream from `position` on. `leftover` holds its first bytes.

    Attributes:
        proof_offset: where the primary's stream ended when it accepted us (local_copy.py); 0 if it has sent a
            snapshot, or does not say.
    """

    position: Position
    leftover: bytes
    proof_offset: int = 0


@dataclass(frozen=True, slots=True)
class HangUp:
    """Close the connection, if there is one, and stop reading from it."""


@dataclass(frozen=True, slots=True)
class Report:
    """The link failed; for the log, INFO and the failure detector."""

    cause: Cause
    text: str


Action = Dial | SendToPrimary | Load | Stream | HangUp | Report
