def prefix_of(database: int) -> bytes:
    """The prefix of this whole database's keys."""

def home_of(database: int) -> int:
    """The slot of this whole database's keys."""

def database_of(name: bytes) -> int:
    """The number of the database whose prefix this stored name has, or -1."""

def may_begin_stored_name(beginning: bytes) -> bool:
    """Whether the stored name of a whole database's key can start with these bytes."""
