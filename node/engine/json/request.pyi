from collections.abc import Generator

from node.engine.data.keyspace import Keyspace

class FieldReader:
    """Reads the RETURN paths of a search from a document in steps, if that may take long."""

    def __init__(self, paths: tuple[bytes, ...], marks_types: bool) -> None: ...
    def steps(
        self, keyspace: Keyspace, database: int, name: bytes, room_bytes: int
    ) -> Generator[None, None, list[bytes | None]] | None: ...
