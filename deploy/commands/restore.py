"""`grapevine restore`: loads a backup into a running cluster with any shards and any kinds of databases."""

from __future__ import annotations

import argparse
import os
from datetime import datetime
from typing import TYPE_CHECKING

from deploy.access_options import add_access
from deploy.backups.missing_keys import restore_missing
from deploy.backups.nodes_key import find_key_file_if_here
from deploy.backups.restore import (
    RestoreWish,
    restore,
)
from deploy.backups.verify import verify
from deploy.commands.backup_options import add_key_file, add_skip_types, location
from deploy.commands.common_options import BadOptions, database
from deploy.commands.target import named_member
from deploy.operations.pattern_deletion import glob_of
from node.backups.restore_order import RestoreOrder

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Restores a backup into a running cluster with any number of shards. Also accepts snapshot"
        " files (RDB) from Redis, Valkey and ElastiCache, with any distribution of slots."
    )
    add_access(parser)
    add_skip_types(parser)

    sources = parser.add_mutually_exclusive_group(required=True)
    sources.add_argument(
        "places", type=location, nargs="*", default=[], metavar="FILE", help="the same as --from"
    )
    sources.add_argument(
        "--from", type=location, nargs="+", metavar="DIR", dest="sources",
        help="the backup's directory, snapshot files, or logs (appendonlydir); or s3://BUCKET/PREFIX",
    )  # fmt: skip
    parser.add_argument(
        "--until", type=_moment, metavar="TIME",
        help="restore a log (appendonlydir) only up to this time, such as '2026-03-01 12:00:00'",
    )  # fmt: skip

    parser.add_argument(
        "--verify", action="store_true", help="only check that the backup is complete and undamaged"
    )
    parser.add_argument(
        "--replace",
        action="store_true",
        help="verify the backup, and then replace the present keys with its own",
    )
    parser.add_argument(
        "--missing-only", action="store_true",
        help="bring back only the keys that the cluster lacks, while it goes on serving",
    )  # fmt: skip

    parser.add_argument(
        "--match", metavar="PATTERN",
        help="with --missing-only: a pattern as for SCAN, such as 'user:*'; \\xff stands for a byte",
    )  # fmt: skip
    parser.add_argument(
        "--db", type=database, action="append", metavar="N", dest="databases",
        help="restore only this database, and leave the others as they are; may be repeated",
    )  # fmt: skip

    parser.add_argument("--with-users", action="store_true", help="also apply the backup's ACL users")
    parser.add_argument("--with-settings", action="store_true", help="also apply the backup's settings")
    parser.add_argument("--without-keys", action="store_true", help="apply only the users or settings")

    add_key_file(
        parser, "key file for an encrypted backup (default: the nodes' key file, if it is on this machine)"
    )


def _moment(text: str) -> int:
    """Parses a Unix time, or a date and time in the local time zone."""
    try:
        return int(text) if text.isdecimal() else int(datetime.fromisoformat(text).timestamp())
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a time: use the format '2026-03-01 12:00:00'"
        ) from None


def run(options: argparse.Namespace, screen: Screen) -> int:
    wish, sources = _wish_of(options), options.sources or options.places
    address = named_member(options, only_looks=options.verify)
    keys = str(options.key_file) if options.key_file else find_key_file_if_here(address)
    if options.verify:
        return verify(sources, options.until, screen, keys, skip_types=options.skip_types)
    if options.missing_only and wish.order is not None:
        glob = b"*" if options.match is None else glob_of(os.fsencode(options.match))
        return restore_missing(
            address, sources, options.until, screen, keys, glob=glob, order=wish.order, dry_run=wish.dry_run
        )
    return restore(address, sources, options.until, screen, keys, wish=wish, accepts=screen.accepts)


def _wish_of(options: argparse.Namespace) -> RestoreWish:
    order = RestoreOrder(options.skip_types, options.replace, frozenset(options.databases or ()) or None)
    if options.match is not None and not options.missing_only:
        raise BadOptions("--match needs --missing-only. To replace those keys, first run grapevine delete", 2)
    if options.missing_only and (options.replace or options.with_users or options.with_settings):
        raise BadOptions("--missing-only only adds keys: omit --replace, --with-users and --with-settings", 2)
    if options.without_keys and not (
        order.needs_empty_cluster and (options.with_users or options.with_settings)
    ):
        raise BadOptions("--without-keys needs --with-users or --with-settings, and no --replace or --db", 2)
    return RestoreWish(
        None if options.without_keys else order, options.with_users, options.with_settings, options.dry_run
    )
