"""The causes that our own replies name for members and tools, and the words that 0.13 looks for instead."""

import re
from enum import Enum, StrEnum
from typing import Final

_CODE: Final = re.compile(r"\[cause=([a-z-]+)\]")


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


class Phrase(StrEnum):
    """Members and tools of 0.13 decide by these, so this release must still send them."""

    HAS_KEYS = "has keys"  # in an objection to a layout of the databases
    WRITES_ELSEWHERE = "READONLY This cluster"  # our proxy, too, knows this error by its beginning
    RESERVED_NAME = "ERR this key name is reserved"  # the engine sends this one and the next
    OUTCOME_UNKNOWN = "is unknown"
