"""Parses the command line, and runs one command. Only that command's module is imported.

--help and --version do without the lazy imports.
"""

import argparse
import os
import signal
import sys
from collections.abc import Container, Sequence
from functools import partial
from importlib import import_module
from typing import NoReturn

from deploy.commands.common_options import BadOptions, add_common_options
from deploy.commands.table import COMMANDS, GROUPS, TALKING
from node.config.argument_parser import Parser
from node.version import GRAPEVINE_VERSION
lazy from deploy.commands.first_guesses import command_hint, option_hint, order_hint
lazy from deploy.commands.plain_screen import FAILURES, PlainScreen
lazy from deploy.commands.screen import Screen
lazy from deploy.commands.suggestions import with_target
lazy from deploy.commands.target import keep_typed_password, take_from_file


class CommandParser(Parser):
    """Answers a habit from Redis with our way to write it. Only a wrong command line imports the hints."""

    def _explain_unknown(self, unknown: Sequence[str]) -> str:
        return option_hint(self._words, unknown, self._known_options()) or super()._explain_unknown(unknown)

    def error(self, message: str) -> NoReturn:
        super().error(order_hint(self.prog, self._words, self.command_names()) or message)


class MainParser(CommandParser):
    """Lists the commands by purpose."""

    def error(self, message: str) -> NoReturn:
        super().error(command_hint(self._words) or message)

    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        lines = [self.format_usage(formatter), str(self.description)]
        for purpose, commands in GROUPS.items():
            lines += ["", f"{purpose}:", *(f"    {each.name:16}{each.summary}" for each in commands)]
        return "\n".join([*lines, "", str(self.epilog), ""])


def build_parser(names: Container[str] = COMMANDS) -> Parser:
    """A parser that knows every command, and the options of those in `names`."""
    parser = MainParser(
        prog="grapevine",
        description="A distributed, self-healing in-memory cache cluster that Redis clients use unmodified.",
        epilog="Run grapevine COMMAND --help for the options of a command.",
    )
    parser.add_argument("-v", "--version", action="store_true", help="show the version and exit")

    commands = parser.add_subparsers(dest="command", metavar="COMMAND", parser_class=CommandParser)
    for each in COMMANDS.values():
        own = commands.add_parser(each.name, help=each.summary, add_help=bool(each.module))
        if each.module and each.name in names:
            import_module(each.module).add_options(own)
    add_common_options(parser)
    return parser


def main(words: Sequence[str]) -> int:
    """Runs one command; returns its exit status."""
    try:
        return _run(words)
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:  # as with `| head`; the redirect stops Python from complaining again at exit
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 128 + signal.SIGPIPE


def _run(words: Sequence[str]) -> int:
    positional = [word for word in words if not word.startswith("-")]
    parser = build_parser(positional[:1])
    options = parser.parse_args(words)
    if options.version:
        print(f"grapevine {GRAPEVINE_VERSION}")
        return 0
    if options.command is None:
        parser.print_help()
        return 2
    return _on_screen(options)


def _on_screen(options: argparse.Namespace) -> int:
    """Runs the command, shows its failure as one line, and always clears the progress line afterwards."""
    screen = PlainScreen() if options.command == "up" and not os.isatty(1) else Screen()

    screen.with_target = partial(with_target, options)
    screen.asks = not (options.yes or options.dry_run)
    try:
        if options.command in TALKING:
            take_from_file(options)
        if options.password is not None:
            keep_typed_password(options)
        return _flushed(import_module(COMMANDS[options.command].module).run(options, screen))
    except BadOptions as error:
        print(f"grapevine {options.command}: {screen.with_target(str(error))}", file=sys.stderr)
        return error.status
    except BrokenPipeError:
        raise
    except FAILURES as error:
        screen.failed(str(error))
        return 1
    finally:
        screen.quiet()


def _flushed(status: int) -> int:
    """Flushes standard output. Returns `status`, or 1 if the output could not be written."""
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        print(f"grapevine: cannot write the output: {error.strerror}", file=sys.stderr)
        return 1
    return status
