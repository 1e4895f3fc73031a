from enum import IntEnum

class SessionKind(IntEnum):
    """Who is at the other end of a session. call.pxd describes the kinds."""

    CLIENT = 0
    REPLICA = 1
    FOLLOWER = 2
    MIGRATION = 3
    SOURCE = 4
