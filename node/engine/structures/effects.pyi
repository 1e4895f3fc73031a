DEFAULT_CAPACITY_BYTES: int
SMALLEST_CAPACITY_BYTES: int

class Effects:
    """The replication backlog: a ring of bytes with a 64-bit offset that holds the end of the stream.

    Until `activate` is called, nothing is recorded and `offset` does not advance.
    """

    active: bool
    offset: int
    """Bytes ever written: the `master_repl_offset` of INFO."""
    start: int
    """Offset of the first byte still held; `offset - start` never exceeds `capacity_bytes`."""
    database: int
    """The database of the last SELECT in the stream; -1: the next effect must write a SELECT."""
    capacity_bytes: int
    capacity_max_bytes: int
    """The limit up to which the ring grows instead of overwriting bytes that a reader still needs."""
    breaks: int
    """Counts discontinuities in the stream: resets and ended histories."""
    def __init__(self, capacity_bytes: int = ...) -> None: ...
    def activate(self) -> None:
        """Starts recording. Does nothing if the ring is already active."""

    def deactivate(self) -> None:
        """Stops recording and frees the contents. `offset` keeps its value."""

    def resize(self, capacity_bytes: int) -> None:
        """Sets the capacity. Excess blocks are freed gradually."""

    def release_some(self) -> bool:
        """Frees a few of the blocks before `start`. Returns True if more remain."""

    @property
    def held_bytes(self) -> int:
        """The memory that the ring's blocks currently use."""

    def limit_growth(self, capacity_max_bytes: int) -> None:
        """Sets how far the ring may grow for slow readers. The limit is at least the current capacity."""

    def keep_for_syncs(self, offset: int | None) -> None:
        """Sets the oldest offset from which a running full sync will continue; None: there is none."""

    def keep_for_feeds(self, offset: int | None) -> None:
        """Sets the oldest offset not yet sent to some replica; None: there is none. The pump does this
        itself, so only code that runs sessions without a pump calls this."""

    def keep_for_log(self, offset: int | None) -> None:
        """Sets the oldest offset not yet passed to the AOF. The compiled writer does this itself."""

    @property
    def oldest_needed(self) -> int:
        """The oldest byte that some reader needs; `offset` when all have everything."""

    @property
    def log_lag_bytes(self) -> int:
        """What the AOF has not taken yet; 0 if it is off, or has lost its place."""

    def append(self, database: int, args: list[bytes]) -> None:
        """Writes one command, preceded by SELECT when the database changes. Does nothing while inactive.

        Raises:
            TypeError: an argument is not bytes; nothing was written.
            ValueError: no arguments, or a negative database; nothing was written.
        """

    def append_raw(self, data: bytes) -> None:
        """Appends encoded bytes, as when a replica forwards its primary's stream to its own replicas.

        Raises:
            ValueError: the ring is not active.
        """

    def reselect(self) -> None:
        """Makes the next effect begin with a SELECT, because a new reader will start at this offset."""

    def reset(self, offset: int) -> None:
        """Forgets the stream; the next byte written has the number `offset`."""

    def can_continue_from(self, offset: int) -> bool:
        """True when a reader that has everything before `offset` can be served from the ring."""

    def read(self, offset: int, max_bytes: int) -> bytes | None:
        """Up to `max_bytes` from `offset`; empty at the end; None when the ring does not reach there."""
