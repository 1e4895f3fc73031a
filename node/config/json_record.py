"""The small JSON files in a local cluster's directory. Each holds one dataclass, and its format's number."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any

from client.errors import Failed
from node.config.config_file import replace_file


def read_json_record[Record](
    path: Path, make: Callable[..., Record], number: int, remedy: str
) -> Record | None:
    """None if there is no such file. Raises Failed if it cannot be read, or has another format."""
    try:
        fields = json.loads(path.read_bytes())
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
