"""Finds the credentials among a command's arguments, for the field `secrets` of the command table.

A command may be malformed or truncated (the slow log keeps 32 words). When in doubt, a word counts as secret.
Positions past the last word are harmless.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from node.command_table import GetSecrets
from node.commands.arguments import shown
from node.config.redis_conf import BY_ANY_NAME


def all_from(first: int) -> GetSecrets:
    """Every word from position `first` on; the command's name is position 0."""
    return lambda words: range(first, len(words))


def after_keywords(first: int, **counts: int) -> GetSecrets:
    """The words that follow a keyword at or after position `first`: `auth=2` hides two words after AUTH."""

    def positions(words: Sequence[bytes]) -> Iterator[int]:
        for at in range(first, len(words)):
            yield from range(at + 1, at + 1 + counts.get(shown(words[at]).lower(), 0))

    return positions


def hello_secrets(words: Sequence[bytes]) -> Iterator[int]:
    """HELLO's login, and the arguments of all that a router tells a node: some are tokens."""
    yield from after_keywords(1, auth=2)(words)
    if len(words) > 1 and words[1].lower() == b"router":
        yield from range(3, len(words))


def secret_parameters(words: Sequence[bytes]) -> Iterator[int]:
    """The values that CONFIG SET gives to secret parameters."""
    for at in range(2, len(words)):
        parameter = BY_ANY_NAME.get(shown(words[at]).lower())
        if parameter is not None and parameter.secret:
            yield at + 1
