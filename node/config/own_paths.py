"""Names a node's further files so that stand-alone nodes can share a `dir`, as Redis's instances do.

`dbfilename` tells them apart. With the default, the files have plain names, such as `namespaces.json`. With
`b.rdb`, that file is `b.rdb.namespaces.json`.
"""

from pathlib import Path
from typing import Final

from node.config.config import Config

USUAL_SNAPSHOT: Final = "dump.rdb"
NAMESPACES_FILE: Final = "namespaces.json"
REPLICA_OF_FILE: Final = "replicaof.json"
BACKUPS_DIRECTORY: Final = "backups"


def own_path(config: Config, name: str) -> Path:
    """The place of a file whose name no parameter chooses."""
    snapshot = snapshot_name(config)
    is_plain = config.is_member or snapshot == USUAL_SNAPSHOT
    return Path(config.text("dir"), name if is_plain else f"{snapshot}.{name}")


def snapshot_name(config: Config) -> str:
    """The name that tells this node from the others in its directory."""
    return config.text("dbfilename") or USUAL_SNAPSHOT
