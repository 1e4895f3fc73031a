"""`grapevine backups`: lists the backups on the nodes or in a store, or copies one from the nodes."""

from __future__ import annotations

import argparse
import json
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.topology import Address
from client.units import size
from deploy.access_options import add_access
from deploy.backups.kept_backups import copy, find_kept, find_stored, parameter_at
from deploy.commands.backup_options import add_encryption, chosen_key_file, location
from deploy.commands.common_options import BadOptions
from deploy.commands.target import any_member
from node.backups.s3_backup import ListedBackup
from node.config.s3_url import S3Url

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

COLUMNS: Final = ("backup", "moment", "shards", "keys", "size", "state")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Lists the automatic backups of a cluster (parameters snapshot-retention-limit and"
        " snapshot-window): each shard stores its own part. --copy downloads all parts of one backup."
    )
    add_access(parser)
    parser.add_argument(
        "--copy", metavar="NAME", default="", help="download this backup into the directory given by --to"
    )
    parser.add_argument(
        "--to", type=location, metavar="DIR", dest="directory", help="a new directory, or s3://BUCKET/PREFIX"
    )
    parser.add_argument(
        "--from", type=location, metavar="URL", dest="store",
        help="list the backups below s3://BUCKET/PREFIX instead; this needs no cluster",
    )  # fmt: skip
    parser.add_argument("--json", action="store_true", help="print JSON")
    add_encryption(parser, "the download")


def run(options: argparse.Namespace, screen: Screen) -> int:
    key_file = chosen_key_file(options)
    if url := options.store:
        if isinstance(url, Path) or options.copy or options.directory:
            raise BadOptions("--from takes s3://BUCKET/PREFIX, without --copy or --to", 2)
        return stored_listing(url, screen, key_file or "", as_json=options.json)
    if bool(options.copy) != bool(options.directory):
        raise BadOptions("--copy NAME and --to DIR must be used together", 2)

    address = any_member(options, only_looks=not options.copy)
    if options.copy:
        return copy(address, options.copy, options.directory, screen, key_file, dry_run=options.dry_run)
    return listing(address, screen, as_json=options.json)


def listing(address: Address, screen: Screen, *, as_json: bool) -> int:
    """Lists the backups on the nodes. Returns 1 if no member answers at `address`."""
    inventory = trio.run(find_kept, address)
    found = inventory.backups
    for reason in sorted((*inventory.silent, *inventory.refusing)):
        screen.warn(f"not asked for its backups: {reason}")
    if not as_json and (target := trio.run(parameter_at, address, "snapshot-target")):
        screen.note(f"automatic backups go to {target}: grapevine backups --from {target} lists them")
        if not found:
            return 0
    if as_json:
        entries = [
            {
                "name": name,
                "time_ms": kept.manifest.time_ms,
                "keys": kept.manifest.keys,
                "bytes": kept.manifest.bytes,
                "shards": len(kept.manifest.shards),
                "missing": [shard.place for shard in kept.missing],
            }
            for name, kept in found.items()
        ]
        print(json.dumps(entries, indent=1))
        return 0
    if not found:
        if inventory.silent:
            screen.note("the nodes that answer have no backups")
        elif (days := trio.run(parameter_at, address, "snapshot-retention-limit")) not in ("", "0"):
            screen.note(f"no automatic backups yet: the next snapshot-window takes one, and {days} are kept")
        else:
            screen.note(
                "no automatic backups: to enable them, run grapevine config set snapshot-retention-limit DAYS"
            )
        return 0
    rows = []
    for name, kept in found.items():
        lost = ", ".join(shard.place for shard in kept.missing)
        manifest = kept.manifest
        when = _moment(manifest.time_ms)
        state = f"missing: the part on {lost}" if lost else "whole"
        rows.append((name, when, str(len(manifest.shards)), str(manifest.keys), size(manifest.bytes), state))
    screen.rows(COLUMNS, rows)
    return 0


def stored_listing(url: S3Url, screen: Screen, key_file: str, *, as_json: bool) -> int:
    """Shows the backups at a prefix and directly below it. This needs no cluster."""
    found = find_stored(url, key_file)
    entries = [
        {
            "name": str(each.url),
            "time_ms": each.time_ms,
            "keys": each.manifest and each.manifest.keys,
            "bytes": each.size_bytes,
            "shards": each.manifest and len(each.manifest.shards),
            "state": each.problem or "whole",
        }
        for each in found
    ]
    if as_json:
        print(json.dumps(entries, indent=1))
    elif found:
        screen.rows(COLUMNS, [_row(each) for each in found])
    else:
        screen.note(f"there are no backups below {url}")
    return 0


def _row(backup: ListedBackup) -> tuple[str, ...]:
    manifest = backup.manifest
    counts = (str(len(manifest.shards)), str(manifest.keys)) if manifest else ("?", "?")
    state = backup.problem or "whole"
    return (
        backup.url.name or str(backup.url),
        _moment(backup.time_ms),
        *counts,
        size(backup.size_bytes),
        state,
    )


def _moment(time_ms: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time_ms / 1000))
