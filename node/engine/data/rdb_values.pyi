KIND_NAMES: dict[int, str]

def module_name(module_id: int) -> str: ...

class SnapshotError(ValueError):
    """A snapshot cannot be loaded or written. The message gives the cause and the position."""

class SnapshotOverrun(SnapshotError):
    """Clients have changed more data than a snapshot may keep for its reader."""

class UnsupportedData(SnapshotError):
    """A snapshot has a type or opcode that we cannot load, so its server's next one will fail too."""
