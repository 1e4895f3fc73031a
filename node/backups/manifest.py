"""Encodes and checks `manifest.json`, which describes the snapshot files of a backup. No I/O.

    {"format": 1, "cluster": id, "time_ms": Unix time, "grapevine": version, "cluster_mode": true,
     "databases": 1,
     "shards": [{"file": "shard-1.rdb", "slots": "0-5460", "keys": 7, "bytes": 4711, "sha256": ...}, ...],
     "sha256": of all of the above}

The manifest is written last. A directory without one is not a backup.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import asdict, dataclass, fields
from typing import Any, Final

from foundation.slots import SLOT_COUNT, slot_ranges

FORMAT: Final = 1
MANIFEST: Final = "manifest.json"
BYTES_MAX: Final = 16 << 20  # 500 shards take 200 KB

Ranges = tuple[tuple[int, int], ...]


class BadManifest(ValueError):
    """The manifest is unusable. The text gives the reason and the remedy."""


@dataclass(frozen=True, slots=True)
class ShardFile:
    """One shard's part.

    Attributes:
        file: its name in the directory.
        place: `host:port` of the member that stores the file; '' if it is next to the manifest.
        slots: as CLUSTER NODES writes them, with commas.
        keys: the number of keys, including expired ones.
        rdb_version: the RDB version that the file needs.
        shard, member, epoch, history, offset: the source of the snapshot and its replication position.
        imported_slots: other shards' slots whose keys in this file clients could reach (strays.py); None if
            that is unknown.
        unreachable_keys: those in the remaining slots of other shards. A restore leaves them out.
    """

    file: str
    place: str
    slots: str
    keys: int
    bytes: int
    sha256: str
    rdb_version: int
    shard: str
    member: str
    epoch: int
    history: str
    offset: int
    imported_slots: str | None = None
    unreachable_keys: int = 0

    @property
    def ranges(self) -> Ranges:
        return parse_slots(self.slots)

    @property
    def stray_ranges(self) -> Ranges:
        """The other shards' slots that a restore takes from this file. In doubt it takes all."""
        if self.imported_slots is None:
            return joined(set(range(SLOT_COUNT)) - slot_set(self.ranges))
        return parse_slots(self.imported_slots)


@dataclass(frozen=True, slots=True)
class Manifest:
    """A whole backup.

    Attributes:
        cluster: its id; '' for a stand-alone node.
        time_ms: the instant that the backup shows, in Unix time.
        grapevine: the version that wrote it.
        databases: the number of databases that a restore needs.
        lost_slots: of shards without a surviving copy, in the backup of a cluster that had no majority.
    """

    cluster: str
    time_ms: int
    grapevine: str
    cluster_mode: bool
    databases: int
    shards: tuple[ShardFile, ...]
    lost_slots: str = ""

    @property
    def keys(self) -> int:
        return sum(shard.keys for shard in self.shards)

    @property
    def reachable_keys(self) -> int:
        return self.keys - sum(shard.unreachable_keys for shard in self.shards)

    @property
    def bytes(self) -> int:
        return sum(shard.bytes for shard in self.shards)

    def to_text(self) -> str:
        """The contents of `manifest.json`."""
        document = {"format": FORMAT, **asdict(self)}
        return json.dumps({**document, "sha256": _sum(document)}, indent=1) + "\n"


def _sum(document: dict[str, Any]) -> str:
    return hashlib.sha256(json.dumps(document, sort_keys=True).encode()).hexdigest()


def parse_manifest(text: bytes) -> Manifest:
    """Parses the output of `to_text`. Ignores fields that a later version has added.

    Raises:
        BadManifest: it is damaged, or of a newer format.
    """
    try:
        document = json.loads(text)
        number = document["format"]
        if type(number) is int and number > FORMAT:
            raise BadManifest(f"it is of format {number}, from a newer Grapevine: restore it with that one")
        if document.pop("sha256") != _sum(document):
            raise BadManifest("it was changed since it was written: its checksum differs. Take another copy")
        shards = tuple(ShardFile(**_known(ShardFile, each)) for each in document.pop("shards"))
        manifest = Manifest(shards=shards, **_known(Manifest, document))
        for shard in shards:
            _check_name(shard.file)
            parse_slots(shard.slots)
            parse_slots(shard.imported_slots or "")
    except BadManifest:
        raise
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise BadManifest(f"it is damaged ({type(error).__name__}: {error}): take another copy") from None
    return manifest


def _known(kind: type[ShardFile | Manifest], document: dict[str, Any]) -> dict[str, Any]:
    names = {field.name for field in fields(kind)}
    return {name: value for name, value in document.items() if name in names}


def _check_name(name: str) -> None:
    """Refuses a file name that leads out of the directory. The manifest is not trusted."""
    if not name or "/" in name or name in (".", ".."):
        raise BadManifest(f"it names a file {name!r}, which is outside its directory")


def parse_slots(text: str) -> Ranges:
    """`0-5460,7000` as ranges.

    Raises:
        ValueError: the text is malformed, or a slot is out of range.
    """
    ranges = []
    for word in filter(None, text.split(",")):
        first, _, last = word.partition("-")
        ranges.append((int(first), int(last or first)))
        if not 0 <= ranges[-1][0] <= ranges[-1][1] < SLOT_COUNT:
            raise ValueError(f"slots {word!r}")
    return tuple(ranges)


def write_slots(ranges: Ranges) -> str:
    """The inverse of `parse_slots`."""
    return ",".join(str(first) if first == last else f"{first}-{last}" for first, last in ranges)


def slot_set(ranges: Ranges) -> set[int]:
    return {slot for first, last in ranges for slot in range(first, last + 1)}


def joined(slots: set[int]) -> Ranges:
    """Merges slots into the fewest ranges."""
    return tuple(slot_ranges(sorted(slots)))
