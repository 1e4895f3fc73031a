"""Requests for any row of the command table, made from the syntax of its arguments."""

from collections.abc import Callable, Iterator, Sequence

from node.command_table import CommandSpec
from node.commands.syntax import Argument, parse

# The word for an argument; the number counts its repetitions.
Fill = Callable[[Argument, int], bytes]


def samples(spec: CommandSpec, fill: Fill, repeats: int = 1) -> Iterator[list[bytes]]:
    """Requests in which every argument of the row appears at least once.

    Args:
        repeats: how often an argument that may be repeated appears.
    """
    for words in _sequence(parse(spec.arguments), fill, repeats, 0):
        yield [*spec.name.encode().split(b"|"), *words]


def _sequence(arguments: Sequence[Argument], fill: Fill, repeats: int, number: int) -> list[list[bytes]]:
    """The shortest form first, then one for each variant of each argument."""
    forms = [_forms(each, fill, repeats, number) for each in arguments]
    usual = [[] if each.optional else own[0] for each, own in zip(arguments, forms, strict=True)]
    found = [usual]
    for at, own in enumerate(forms):
        found += [[*usual[:at], form, *usual[at + 1 :]] for form in own if form != usual[at]]
    return [[word for part in each for word in part] for each in found]


def _forms(argument: Argument, fill: Fill, repeats: int, number: int) -> list[list[bytes]]:
    token = [argument.token.encode()] if argument.token else []
    if not argument.multiple:
        return [token + each for each in _values(argument, fill, repeats, number)]
    between = token if argument.multiple_token else []
    repeated = zip(*(_values(argument, fill, 1, at) for at in range(repeats)), strict=False)
    return [
        [*token, *first, *(word for each in rest for word in between + each)] for first, *rest in repeated
    ]


def _values(argument: Argument, fill: Fill, repeats: int, number: int) -> list[list[bytes]]:
    if argument.kind == "block":
        return _sequence(argument.children, fill, repeats, number)
    if argument.kind == "oneof":
        return [form for each in argument.children for form in _forms(each, fill, repeats, number)]
    return [[] if argument.kind == "pure-token" else [fill(argument, number)]]
