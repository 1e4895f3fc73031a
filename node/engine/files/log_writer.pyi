from node.engine.files.records import RecordSealer
from node.engine.structures.effects import Effects

class LogWriter:
    """Writes the stream of effects to the AOF in separate threads. See log_writer.pyx."""

    taken: int
    """The stream offset up to which data was queued for the writer thread."""
    complete: bool
    """The owner sets this when the files hold the whole data set, so synced writes survive a restart."""
    lost: bool
    """The log has missed a part of the stream, or the stream had a discontinuity. A new base is needed."""
    written: int
    """The stream offset up to which data was written to the OS, so it survives a crash of the process."""
    synced: int
    """The stream offset up to which data was synced to the disk."""
    is_switching: bool
    """The thread has yet to finish the file before the last `begin`. The offsets are still that file's."""
    file_bytes: int
    """The size of the file of the last `begin`."""
    queued_bytes: int
    delayed: int
    """Counts syncs that were due while the previous one was still running."""
    trouble: int
    """The errno of the last disk operation; 0: it succeeded."""
    broken: bool
    """A flush failed, so nothing more is written to this file."""

    def __init__(self, wake_fd: int, may_bind: bool = True) -> None:
        """
        Args:
            wake_fd: Pump.wake_fd.

        Raises:
            OSError: a thread cannot be started.
        """

    def wait_for(self, what: str) -> None:
        """Sets what replies wait for: `written`, `synced`, `nothing`, or `kept` (synced and `complete`)."""

    def begin(
        self,
        effects: Effects,
        fd: int,
        history: bytes,
        head: bytes = b"",
        sealer: RecordSealer | None = None,
    ) -> None:
        """Continues the stream in a new file. The previous file is flushed and closed.

        Args:
            fd: open for writing, and empty except for an encrypted file's header. The writer takes ownership.
            history: the replication id.
            head: text that precedes the first mark and is not part of the stream.
            sealer: encrypts the file; None: no encryption.

        Raises:
            ValueError: a part of the stream is not queued yet (see `caught_up`).
        """

    def caught_up(self, effects: Effects) -> bool:
        """Queues as much as possible and returns whether all is queued. Do not call it within a command."""

    def rename(self, effects: Effects, history: bytes) -> None:
        """Records that the stream continues under this replication id."""

    def note(self, effects: Effects, line: bytes) -> None:
        """Writes `line` as a comment. This method adds the leading `#`."""

    def let_go(self, effects: Effects) -> None:
        """Stops reading the stream, so that the ring keeps nothing for the log."""

    def set_policy(self, policy: str, stamped: bool) -> None:
        """Sets appendfsync and aof-timestamp-enabled."""

    def end(self) -> None:
        """Writes and flushes all queued data, and stops the threads. Blocks until the disk has finished."""
