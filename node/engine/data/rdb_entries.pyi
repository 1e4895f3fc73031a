from node.engine.data.rdb import Decoder

def encode_text(text: bytes) -> bytes:
    """The text with its length, as RDB stores a string."""

class EntryCopier(Decoder):
    """Copies the entries of `slots` from the snapshot that it is fed. It stores none.

    `key_count` counts the copied entries, and `unwanted_count` those that no client could reach.

    Attributes:
        only_prefixed: the databases whose clients reach only the keys that have its prefix.
        has_head: the aux fields and functions before the first key have been read.
        is_inside_entry: the last `take` has ended in the middle of an entry, so the next one must follow it.
        moving_slots: those with entries in hidden databases, which are left out.
    """

    only_prefixed: frozenset[int]
    has_head: bool
    is_inside_entry: bool
    moving_slots: set[int]
    def take(self) -> bytes:
        """The complete entries since the last call. If there are none, a part of one."""
