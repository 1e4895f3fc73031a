"""The causes that our own replies name for members and tools, and the words that 0.13 looks for instead."""

import re
from enum import Enum, StrEnum
from typing import Final

_CODE: Final = re.compile(r"\[cause=([a-z-]+)\]")
_LAST_CODE: Final = re.compile(rb"( \[cause=[a-z-]+\])\s*\Z")  # one elsewhere may be a client's own text


class Cause(Enum):
    """Why a request was refused, where the error's first word cannot tell it.

    The reply ends with a code such as `[cause=another-backup]`. A member of 0.13 sends and reads only the
    words, so they must not change while one may run beside this release.
    """

    ANOTHER_BACKUP = "another-backup", "another backup is under way here"  # it ends if it makes no progress
    KIND_CHANGING = "kind-changing", "a database is changing its kind"
    MADE_ANYWAY = "made-anyway", "the cluster has made the change"  # so this ERR is no refusal
    NO_SIBLING = "no-sibling", "ERR this router does not share that port"

    def __init__(self, code: str, words: str) -> None:
        self.code = code
        self.words = words

    def told(self, details: str = "") -> str:
        """The end of a reply with this cause."""
        return f"{self.words}{details} [cause={self.code}]"

    def is_in(self, reply: str) -> bool:
        found = _CODE.search(reply)
        return found[1] == self.code if found else self.words in reply


class ErrorCause(Enum):
    """A cause that the proxy decides by, among errors with the same first word. It is named as a Cause is.

    The words are the beginning by which a router of 0.13 knows the error, and which a node of 0.13 sends
    without the code. The other errors are new, or stay within one process, so only their first word counts.
    """

    LEASE_ENDED = "lease-ended", b"CLUSTERDOWN", b"The primary's lease has ended"
    NOT_ALLOWED = "not-allowed", b"DENIED", b"Your address "
    UNCONFIRMED = "unconfirmed", b"TRYAGAIN", b"not answered: "  # a read has run, and lost its reply
    WRITES_ELSEWHERE = "writes-elsewhere", b"READONLY", b"This cluster "  # it follows one, or is fenced

    REPLY_LOST = "reply-lost", b"ERR"  # the request has run, and its reply found no room
    NODE_FAILED = "node-failed", b"ERR"
    NODE_SILENT = "node-silent", b"ERR"
    NO_CONNECTION = "no-connection", b""  # it begins with the node's refusal, whatever that is

    def __init__(self, code: str, first_word: bytes, words: bytes = b"") -> None:
        self.mark = b" [cause=%b]" % code.encode()
        self._first_word = first_word + b" " if first_word else b""
        self.words = words and self._first_word + words

    def told(self, details: bytes) -> bytes:
        """The error's text, without the dash and the end of the line."""
        return (self.words or self._first_word) + details + self.mark

    def encoded(self, details: bytes) -> bytes:
        return b"-%b\r\n" % self.told(details)

    def explains(self, reply: bytes) -> bool:
        """Whether this encoded reply is an error with this cause."""
        if not reply.startswith(b"-" + self._first_word):
            return False
        if found := _LAST_CODE.search(reply):
            return found[1] == self.mark
        return bool(self.words) and reply.startswith(self.words, 1)


class Phrase(StrEnum):
    """Members and tools of 0.13 decide by these, so this release must still send them."""

    HAS_KEYS = "has keys"  # in an objection to a layout of the databases
    RESERVED_NAME = "ERR this key name is reserved"  # the engine sends this one, and the proxy the next
    OUTCOME_UNKNOWN = "is unknown"


def reply_lost(reason: str) -> bytes:
    """The error for a request that may have written. A router does not pass it on, and closes that client."""
    return ErrorCause.REPLY_LOST.told(b"the command has run, but its reply is too large: " + reason.encode())


def unconfirmed_read(why: str = "") -> bytes:
    """The error for a read of data that a failover could undo."""
    details = "what was read is not confirmed by the other copies" + (why and f": {why}")
    return ErrorCause.UNCONFIRMED.told(details.encode())
