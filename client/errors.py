"""Errors that a tool shows to its user as one line."""

from enum import Enum, auto
from typing import Self


class Failed(Exception):
    """An operation failed. The message says why, and what to do."""


class NotYet(Failed):
    """An operation may succeed later: a node is busy, or a failover is in progress."""


class Occupied(NotYet):
    """Another operation of the same kind came first. Waiting for its end does not count as an attempt."""


class Obstacle(Enum):
    """What has kept a member from answering."""

    OTHER = auto()
    TIMEOUT = auto()
    REFUSED = auto()
    CLOSED = auto()
    UNTRUSTED = auto()  # we do not accept its certificate, although that has not expired
    NEEDS_CERTIFICATE = auto()


class Reason(str):
    """Why a member has not answered: a text for people, with an `obstacle` to decide by."""

    obstacle: Obstacle

    def __new__(cls, text: str, obstacle: Obstacle = Obstacle.OTHER) -> Self:
        made = super().__new__(cls, text)
        made.obstacle = obstacle
        return made


def reason_of(error: Exception) -> str:
    """The error's text. Unlike `str`, it keeps a Reason."""
    return next((each for each in error.args if isinstance(each, Reason)), str(error))


def obstacle_of(reason: object) -> Obstacle:
    """OTHER for anything but a Reason."""
    return reason.obstacle if isinstance(reason, Reason) else Obstacle.OTHER
