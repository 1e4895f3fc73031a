"""`grapevine backup`: saves a cluster at one point in time into a directory, one file or a store."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from deploy.access_options import add_access
from deploy.backups.backup import (
    backup,
    describe_save,
)
from deploy.commands.backup_options import add_encryption, chosen_key_file, location
from deploy.commands.target import any_member

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Saves the data of all shards at one point in time, while clients keep working. The directory gets"
        " manifest.json and one snapshot file per shard (RDB). A name that ends in .rdb gets one file"
        " for Redis, with the names and databases that clients use."
    )
    add_access(parser)
    place = parser.add_mutually_exclusive_group(required=True)
    place.add_argument("place", type=location, nargs="?", metavar="DIR", help="the same as --to DIR")
    place.add_argument(
        "--to",
        type=location,
        metavar="DIR",
        dest="directory",
        help="a new directory or FILE.rdb, or s3://BUCKET/PREFIX (AWS_ENDPOINT_URL_S3 names the store)",
    )
    add_encryption(parser, "the backup")


def run(options: argparse.Namespace, screen: Screen) -> int:
    address = any_member(options)
    place = options.directory or options.place
    if options.dry_run:
        return describe_save(address, place, screen)
    return backup(address, place, screen, chosen_key_file(options))
