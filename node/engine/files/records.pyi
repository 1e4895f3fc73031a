"""Records of encrypted files. See records.pyx."""

class RecordSealer:
    """Seals what one file gets, from its beginning on."""

    def __init__(self, key: bytes) -> None:
        """
        Args:
            key: 32 bytes that no other file has.

        Raises:
            OSError: there is no OpenSSL.
        """

    def seal(self, data: bytes) -> bytes:
        """The next bytes of the file, as records."""

class RecordOpener:
    """Opens what a RecordSealer with the same key has sealed."""

    def __init__(self, key: bytes) -> None: ...
    def open(self, data: bytes | memoryview, offset: int) -> tuple[bytes, int]:
        """Opens the records at the beginning of `data`, up to one that is not whole there or was altered.

        Args:
            offset: so much content stands before them.

        Returns:
            Their content, and how many bytes of `data` that were.
        """

def find_record(data: bytes) -> tuple[int, int] | None:
    """Where something begins that looks like a record, and what offset it tells."""

def skip_zeros(fd: int, at: int) -> int:
    """The first place from `at` on that holds no zero, or the end of the file."""

def skip_records(fd: int, end: int, until: int) -> tuple[int, int]:
    """Passes over records, and opens none.

    Args:
        end: of the file.
        until: so much content at most.

    Returns:
        Where it stopped in the file, and how much content stands before.
    """
