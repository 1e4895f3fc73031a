"""The small JSON files in a local cluster's directory. Each holds one dataclass, and its format's number."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from dataclasses import asdict
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

from client.errors import Failed
from node.config.config_file import replace_file

_PIECE_BYTES: Final = 16_384


def read_small_file(path: Path | str) -> bytes:
    """`Path.read_bytes` at a third of its cost, for the files that each CONFIG GET reads. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        pieces = []
        while piece := os.read(descriptor, _PIECE_BYTES):
            pieces.append(piece)
        return b"".join(pieces)
    finally:
        os.close(descriptor)


@lru_cache(maxsize=8)
def file_in(directory: Path, name: str) -> Path:
    """`directory / name`. A Path that is kept has its text ready, which takes longer than opening it."""
    return directory / name


def read_json_record[Record](
    path: Path, make: Callable[..., Record], number: int, remedy: str
) -> Record | None:
    """None if there is no such file. Raises Failed if it cannot be read, or has another format."""
    try:
        fields = json.loads(read_small_file(path))
        if fields.pop("format") != number:
            raise ValueError("another version of Grapevine wrote it")
        return make(**fields)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise Failed(f"cannot read {path}: {error.strerror}") from None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Failed(f"cannot use {path} ({error}): remove it, and {remedy}") from None


def write_json_record(
    path: Path, record: Any, number: int, write: Callable[[Path, bytes], None] = replace_file
) -> None:
    """Writes nothing if it is unchanged, so that a full disk does no harm. Raises OSError."""
    content = json.dumps({"format": number, **asdict(record)}, indent=1, sort_keys=True).encode()
    if not path.exists() or path.read_bytes() != content:
        write(path, content)
