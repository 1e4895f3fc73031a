"""What all commands share: their groups in --help, the ways to name a cluster, --dry-run and --yes.

Every process loads this module, so it imports nothing heavy.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from deploy.access import add_access
from node.config.argument_parser import Parser

GROUPS: Final = {
    "start and stop": ("up", "down", "restart", "setup"),
    "look at a cluster": ("status", "console", "advise", "audit"),
    "change a cluster": ("config", "namespace", "scale", "rebalance", "enable-cluster", "delete"),
    "save, move and recover data": ("backup", "backups", "restore", "follow", "recover"),
    "run one process": ("node", "router", "pod", "manage"),
    "tools": ("chaos", "bench", "completion"),
}
TALKING: Final = frozenset(
    {"down", "restart", *GROUPS["look at a cluster"], *GROUPS["change a cluster"]}
    | {*GROUPS["save, move and recover data"]}
)
"""The commands that talk to a running cluster."""
CHANGING: Final = frozenset(
    {"up", "down", "restart", "setup", "scale", "rebalance", "enable-cluster", "delete"}
    | {
        "config set",
        "config reset",
        "namespace set",
        "namespace delete",
        *GROUPS["save, move and recover data"],
    }
)
PASSWORD_WARNING: Final = "Warning: Using a password with '-a' on the command line interface may not be safe."


class MainParser(Parser):
    """Lists the commands by purpose."""

    def format_help(self) -> str:
        (commands,) = _subcommands(self)
        texts = {each.dest: each.help for each in commands._choices_actions}
        lines = [self.format_usage(), str(self.description)]
        for purpose, names in GROUPS.items():
            lines += ["", f"{purpose}:", *(f"    {name:16}{texts[name]}" for name in names)]
        return "\n".join([*lines, "", str(self.epilog), ""])


def _subcommands(parser: argparse.ArgumentParser) -> list[argparse._SubParsersAction[Any]]:
    return [each for each in parser._actions if isinstance(each, argparse._SubParsersAction)]


def command_parsers(parser: argparse.ArgumentParser) -> Iterator[tuple[str, Parser]]:
    """Each command with its parser, such as `status` and `config set`."""
    choices: Mapping[str, Parser]
    for choices in (each.choices for each in _subcommands(parser)):
        for name, own in choices.items():
            inner = [(f"{name} {word}", each) for word, each in command_parsers(own)]
            yield from inner or [(name, own)]


def add_common_options(parser: Parser) -> None:
    """Gives each command the common options that it lacks."""
    parser.set_defaults(dry_run=False, yes=False, password=None, cluster_directory=None)
    for name, each in command_parsers(parser):
        each.keep_abbreviations()
        if name.partition(" ")[0] in TALKING:
            if not each.has_option("--url"):
                add_access(each, optional=True)
            if not each.has_option("--dir"):
                each.add_argument(
                    "--dir", type=Path, metavar="DIR", dest="cluster_directory",
                    help="take the address, the login and TLS from this directory of grapevine up",
                )  # fmt: skip
            each.add_argument("--no-auth-warning", action="store_true", help="do not warn about -a")
        if name in CHANGING:
            if not each.has_option("--dry-run"):
                each.add_argument(
                    "--dry-run", action="store_true", help="say what would happen, and change nothing"
                )
            if not each.has_option("--yes"):
                each.add_argument("--yes", action="store_true", help="do not ask")
