"""The options that the commands for backups and other data files share."""

import argparse
from pathlib import Path

from node.config.s3_url import Location, parse_location
lazy from node.engine.structures.foreign_types import parse_types


def location(text: str) -> Location:
    try:
        return parse_location(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def add_encryption(parser: argparse.ArgumentParser, what: str) -> None:
    either = parser.add_mutually_exclusive_group()
    add_key_file(
        either, f"encrypt {what} with the first key of this file (default: the nodes' key, if they have one)"
    )
    either.add_argument("--no-encryption", action="store_true", help=f"do not encrypt {what}")


def add_key_file(parser: argparse._ActionsContainer, text: str) -> None:
    parser.add_argument(
        "--encryption-key-file", type=Path, metavar="FILE", dest="key_file",
        help=f"{text} (docs/operate/security.md)",
    )  # fmt: skip


def chosen_key_file(options: argparse.Namespace) -> str | None:
    """What the options of `add_encryption` ask for: "" is no encryption, and None the nodes' key."""
    if options.no_encryption:
        return ""
    return str(options.key_file) if options.key_file else None


def _types(text: str) -> tuple[str, ...]:
    try:
        return parse_types(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def add_skip_types(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--skip-types", type=_types, action="extend", default=[], metavar="TYPES",
        help="leave the keys of these data types behind, and list them; for example array,timeseries",
    )  # fmt: skip
