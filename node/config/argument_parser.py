"""The parser of every `grapevine` command line: an error is one line; a typo gets a suggestion."""

from __future__ import annotations

import argparse
import difflib
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any, NoReturn


class Parser(argparse.ArgumentParser):
    """Reports an error in one line, without the usage text and without the passwords in URLs."""

    _words: Sequence[str] = ()

    def has_option(self, name: str) -> bool:
        return name in self._option_string_actions

    def parse_known_args(
        self, args: Iterable[str] | None = None, namespace: Any = None
    ) -> tuple[Any, list[str]]:
        """Refuses unknown arguments here, because only a subcommand's parser can suggest a correction."""
        self._words = list(sys.argv[1:] if args is None else args)
        options, unknown = super().parse_known_args(self._with_host_option(), namespace)
        if unknown:
            self.error(self._explain_unknown(unknown))
        return options, unknown

    def command_names(self) -> list[str]:
        """The names of this parser's own subcommands."""
        return [name for each in _subcommands(self) for name in each.choices]

    def _with_host_option(self) -> list[str]:
        """Reads `-h HOST` as redis-cli does. Help, with its status 0, would look like success to a script."""
        words, ends = list(self._words), {"--", *self.command_names()}
        for at, (word, following) in enumerate(pairwise(self._words)):
            if word in ends:
                break
            if word != "-h" or following.startswith("-") or following in ends:
                continue
            if not (self.has_option("--host") and self.has_option("-a")):  # it logs in nowhere
                self.error(f"-h takes no host here{self._how_to_listen()}")
            words[at] = "--host"
        return words

    def _how_to_listen(self) -> str:
        for option, value in (("--bind", "ADDRESS"), ("--set", "bind=ADDRESS"), ("--host", "ADDRESS")):
            if self.has_option(option):
                return f": to listen on an address, write {option} {value}"
        return ""

    def _explain_unknown(self, unknown: Sequence[str]) -> str:
        hint = _suggestion(unknown[0].partition("=")[0], self._known_options())
        return f"unrecognized arguments: {' '.join(unknown)}{hint}"

    def _known_options(self) -> list[str]:
        return list(self._option_string_actions)

    def error(self, message: str) -> NoReturn:
        for word in sorted(self._words, key=len, reverse=True):
            value = word.partition("=")[2] if word.startswith("-") and "=" in word else word
            if "://" in value or re.search(r":.*@", value, re.DOTALL):
                message = message.replace(repr(value), "(a URL)").replace(value, "(a URL)")
        message = re.sub(r", maybe you meant '(.*)'\? \(choose from .*\)", r"; did you mean \1?", message)
        self.exit(2, f"{self.prog}: {message} (see {self.prog} --help)\n")


def _suggestion(typed: str, known: Sequence[str]) -> str:
    close = difflib.get_close_matches(typed, known, n=1, cutoff=0.7)
    return f"; did you mean {close[0]}?" if close else ""


def _subcommands(parser: argparse.ArgumentParser) -> list[argparse._SubParsersAction[Any]]:
    return [each for each in parser._actions if isinstance(each, argparse._SubParsersAction)]


def command_parsers(parser: argparse.ArgumentParser) -> Iterator[tuple[str, Parser]]:
    """Each command with its parser, such as `status` and `config set`."""
    choices: Mapping[str, Parser]
    for choices in (each.choices for each in _subcommands(parser)):
        for name, own in choices.items():
            inner = [(f"{name} {word}", each) for word, each in command_parsers(own)]
            yield from inner or [(name, own)]
