"""The options of `grapevine follow`. Every process loads this module, so it imports nothing heavy."""

from __future__ import annotations

import argparse
import re
from typing import Final

from deploy.access import add_access, password_file, url

PASSWORD_VARIABLE: Final = "GRAPEVINE_SOURCE_AUTH"
ACTIONS: Final = {
    "check": "report what would not work, and change nothing",
    "finish": "take over the writes without losing one; the source then follows this cluster if it can",
    "back": "undo --finish: SOURCE takes the writes again, and this cluster follows it",
    "release": "give up the way back: SOURCE stops following, and goes on refusing writes",
    "promote": "take writes at once because the source is gone; prints what may be missing",
}


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) > 100_000:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 0 to 100000")
    return int(text)


def _names(text: str) -> list[str]:
    if not re.fullmatch(r"[\w.:%~-]+(,[\w.:%~-]+)*", text, re.ASCII):
        raise argparse.ArgumentTypeError("write the names that the check shows in brackets, with commas")
    return text.split(",")


def _types(text: str) -> tuple[str, ...]:
    from node.engine.structures.foreign_types import parse_types  # noqa: PLC0415

    try:
        return parse_types(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def add_skip_types(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--skip-types", type=_types, action="extend", default=[], metavar="TYPES",
        help="leave the keys of these data types behind, and list them; for example array,timeseries",
    )  # fmt: skip


def add_follow_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "source", type=url, nargs="?", metavar="SOURCE",
        help="any node of the other side, as redis://user:password@host:port or rediss:// for TLS; the"
        f" password can also come from {PASSWORD_VARIABLE} or --source-password-file",
    )  # fmt: skip
    actions = parser.add_mutually_exclusive_group()
    for name, text in ACTIONS.items():
        actions.add_argument(f"--{name}", action="store_const", const=name, dest="action", help=text)
    parser.add_argument(
        "--source-cacert", default="", metavar="FILE", help="connect to the source with TLS and trust this CA"
    )
    parser.add_argument(
        "--source-password-file", type=password_file, metavar="FILE",
        help="read the source's password from this file",
    )  # fmt: skip
    parser.add_argument(
        "--accept", type=_names, action="extend", default=[], metavar="NAMES",
        help="go on in spite of these problems; the check shows their names, such as command:ts.add",
    )  # fmt: skip
    add_skip_types(parser)
    parser.add_argument(
        "--force", action="store_true",
        help="start although the check fails, or promote although the source answers or the copy is partial",
    )  # fmt: skip
    starting = parser.add_argument_group("when starting")
    starting.add_argument("--replace", action="store_true", help="discard the keys that this cluster has")
    starting.add_argument("--no-users", action="store_true", help="do not copy the source's ACL users")
    starting.add_argument("--no-wait", action="store_true", help="return before the copy is complete")
    starting.add_argument(
        "--compress", choices=("auto", "yes", "no"),
        help="compress the link to a Grapevine source (default: auto)",
    )  # fmt: skip
    switching = parser.add_argument_group("with --finish or --back")
    switching.add_argument(
        "--sample", type=_count, metavar="N", help="keys to compare; 0: no comparison (default: 1000)"
    )
    switching.add_argument(
        "--timeout", type=_count, metavar="S",
        help="call the switch off after writers have waited this many seconds (default: 10)",
    )  # fmt: skip
    switching.add_argument(
        "--no-way-back", action="store_true", help="leave the old side's data as it was at the switch"
    )
    switching.add_argument(
        "--writers-stopped", action="store_true",
        help="confirm that no client writes to a source that refuses CONFIG",
    )  # fmt: skip
    add_access(parser)
