"""Keeps a stand-alone node from serving old data in a `dir` that a drop-in has used. All of it blocks.

A drop-in leaves a marker there. Those of 0.12 and 0.13 left their current dump, and Redis's outdated AOF.
"""

from __future__ import annotations

import json
import logging
import os
from pathlib import Path
from typing import Final

from client.errors import Failed
from node.config.config import StartError
from node.persistence.file_keys import SealError
from node.persistence.loading import HEAD_BYTES, facts_in, loading_file
from node.persistence.redis_files import RedisFiles, folder_digest, log_files, retire
from node.snapshots.disk import Files

log = logging.getLogger("grapevine.persistence")

LABEL_FIELD: Final = b"grapevine-dump-1"
LABEL_WITHIN_BYTES: Final = 1 << 20  # it follows the definitions of indexes and namespaces


def check_after_drop_in(redis: RedisFiles, files: Files) -> None:
    """Call it before the data is loaded. It may rename an outdated AOF. Raises StartError."""
    if os.path.lexists(redis.marker):
        raise StartError(_way_back(redis))

    if {redis.manifest, redis.dump} <= set(redis.existing()):
        with loading_file(redis.manifest.parent):
            _settle_log(redis, files)


def _way_back(redis: RedisFiles) -> str:
    try:
        directory = redis.marked_directory()
    except Failed as error:
        return f"a drop-in has taken over the data in {redis.dir}: {error}"

    return (
        f"the drop-in in {directory} has taken over the data in {redis.dir}. To get it back, run grapevine"
        f" backup --dir {directory} --no-encryption --to {redis.dump} while that drop-in runs. Then stop it,"
        f" and delete {redis.marker}"
    )


def _settle_log(redis: RedisFiles, files: Files) -> None:
    """Redis would prefer the log to the dump."""
    folder = redis.manifest.parent
    replaced = _replaced_by(redis.dump, files)
    if replaced and folder_digest(folder) in replaced:
        kept = retire(redis.manifest).parent
        log.warning("%s is older than the drop-in's %s, so it is renamed to %s", folder, redis.dump, kept)
    elif replaced != [] and not _is_by_grapevine(redis.manifest, files):
        raise StartError(
            f"a drop-in has written {redis.dump}, and Redis has written {folder}. Either may be the newer"
            " one: move the other away"
        )


def _replaced_by(dump: Path, files: Files) -> list[str] | None:
    """The digests of the files that a drop-in had loaded before it wrote this dump; None if it is sealed."""
    try:
        head = files.content(dump, LABEL_WITHIN_BYTES, True)
    except SealError:
        return None
    except OSError:  # as in Redis, the log does not need the dump
        return []

    try:
        return list(json.loads(facts_in(head)[LABEL_FIELD])["replaces"]) if LABEL_FIELD in head else []
    except KeyError, ValueError, TypeError:
        return []


def _is_by_grapevine(manifest: Path, files: Files) -> bool:
    """A node that has started from the dump begins its own log, and may never save again."""
    bases = [each for each in log_files(manifest) if each.name.endswith(".base.rdb")]
    try:
        return any(b"grapevine-ver" in facts_in(files.content(each, HEAD_BYTES, True)) for each in bases)
    except SealError:  # Redis encrypts nothing, and the loading names the missing key
        return True
