from collections.abc import Buffer

class LogScan:
    """Checks an AOF, piece by piece. See log_scan.pyx."""

    read_bytes: int
    whole_bytes: int
    """The file position after the last comment or complete command outside a transaction."""
    marked_bytes: int
    """The file position after the last correct mark; 0: there is none."""
    mark_count: int
    command_count: int
    body_at: int
    """The file position after the first mark, where the stream begins; 0 without marks."""
    begins_at: int
    """The stream offset at `body_at`."""
    database: int
    """The selected database at `body_at`, given by a SELECT before the first mark."""
    trouble_at: int
    @property
    def trouble(self) -> str:
        """Describes the error at `trouble_at`; empty if there is none. A truncated file is not an error."""

    @property
    def holes(self) -> list[tuple[int, int]]:
        """(begin, end) of each run of zeros between commands. No data is missing before `marked_bytes`."""

    @property
    def stream_position(self) -> tuple[bytes, int] | None:
        """(history, offset) at `whole_bytes`; None without marks."""

    @property
    def marked_position(self) -> tuple[bytes, int] | None:
        """Like `stream_position`, at `marked_bytes`."""

    @property
    def data_of(self) -> bytes: ...
    def feed(self, data: Buffer) -> bool:
        """Scans the next bytes of the file. Returns False once an error is found (see `trouble`)."""

def find_mark(data: Buffer) -> bool:
    """Whether there is a line that looks like a mark in these bytes."""
