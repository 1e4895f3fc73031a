"""The phrases in our own replies by which members and tools decide.

Members of 0.12 know these replies by these words, because they have no code of their own. So the words
are a part of the protocol, and must not change. The rest of each reply is free. Give a new reply a code.
"""

from enum import StrEnum


class Phrase(StrEnum):
    """The sender puts one into its reply, and the receiver calls `is_in`."""

    ANOTHER_BACKUP = "another backup is under way here"  # a node ends one that makes no progress
    KIND_CHANGING = "a database is changing its kind"
    HAS_KEYS = "has keys"  # in an objection to a layout of the databases
    UNKNOWN_STATE = "ERR this node does not know"  # a part of a shard's state, which a newer member sends
    CONFIG_USAGE = "ERR GRAPEVINE CONFIG takes"
    MADE_ANYWAY = "the cluster has made the change"  # an ERR with this beginning is no refusal
    SET_HALFWAY = "ERR CONFIG SET changed the primaries, but"
    WRITES_ELSEWHERE = "READONLY This cluster"  # it follows another, or is fenced
    RESERVED_NAME = "ERR this key name is reserved"  # for the keys of a whole database
    OUTCOME_UNKNOWN = "is unknown"  # in a proxy's ERR, when a node has not answered
    NO_SIBLING = "ERR this router does not share that port"

    def is_in(self, reply: str | bytes) -> bool:
        return self.encode() in reply if isinstance(reply, bytes) else self in reply
