"""One right call of each command, from the syntax in its row: for what walks the command table."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

from node.command_table import CommandSpec
from node.commands import all_commands
from node.commands.syntax import Argument, parse

_WORDS = {
    "integer": b"1",
    "double": b"1",
    "unix-time": b"4000000000",
    "pattern": b"*",
}


def rows(specs: Iterable[CommandSpec] | None = None) -> Iterator[CommandSpec]:
    """Every command that can be called: those that only have subcommands are left out."""
    for spec in all_commands() if specs is None else specs:
        if not spec.subcommands or spec.handler is not None:
            yield spec
        yield from spec.subcommands


def plain_word(argument: Argument) -> bytes:
    return _WORDS.get(argument.kind, b"x")


def sample(
    spec: CommandSpec,
    word: Callable[[Argument], bytes] = plain_word,
    *,
    options: bool = False,
    repeats: Callable[[Argument], int] = lambda _argument: 1,
) -> list[bytes]:
    """The words of a call.

    Args:
        word: what stands for an argument.
        options: with every option, of alternatives the first; else with none.
        repeats: how often an argument stands that may be repeated.
    """

    def sequence(arguments: Sequence[Argument]) -> Iterator[bytes]:
        for argument in arguments:
            if argument.optional and not options:
                continue
            for number in range(repeats(argument) if argument.multiple else 1):
                if argument.token and (number == 0 or argument.multiple_token):
                    yield argument.token.encode()
                yield from values(argument)

    def values(argument: Argument) -> Iterator[bytes]:
        if argument.kind == "oneof":
            yield from sequence(argument.children[:1])
        elif argument.kind == "block":
            yield from sequence(argument.children)
        elif argument.kind != "pure-token":
            yield word(argument)

    return [*spec.name.encode().split(b"|"), *sequence(parse(spec.arguments))]
