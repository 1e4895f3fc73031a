"""A small saved backup."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from foundation.slots import slot_of
from node.backups.manifest import Manifest, ShardFile
from tests.deploy.backups.parts import HALVES, partial, snapshot


@pytest.fixture
def descriptors_are_closed() -> Iterator[None]:
    """The manager makes and reads backups for months."""
    before = os.listdir("/proc/self/fd")
    yield
    assert len(os.listdir("/proc/self/fd")) <= len(before)


@pytest.fixture
def saved(tmp_path: Path) -> Path:
    """A whole backup of two shards."""
    directory = tmp_path / "saved"
    names = [b"%d" % number for number in range(1_000)]
    shards = []
    with partial(directory) as target:
        for file, slots in HALVES.items():
            first, last = map(int, slots.split("-"))
            mine = [name for name in names if first <= slot_of(name) <= last]
            data = snapshot(mine)
            (target.beside / file).write_bytes(data)
            digest = hashlib.sha256(data).hexdigest()
            shards.append(ShardFile(file, "", slots, len(mine), len(data), digest, 9, "", "", 1, "", 0))
        target.commit(Manifest("c", 0, "0.1.0", True, 1, tuple(shards)))
    return directory
