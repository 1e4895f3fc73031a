"""docs/reference/parameters.md, written from the table of parameters, so that the two cannot disagree.

python -m node.config.parameters_doc > docs/reference/parameters.md
"""

from __future__ import annotations

from collections.abc import Iterator

from node.config.backup_parameters import DailyWindow, S3Prefix
from node.config.cluster_parameters import why_not_shared
from node.config.message_parameters import EventClasses
from node.config.parameter_kinds import Choice, Integer, Limits, Memory, Parameter
from node.config.persistence_parameters import SaveRules
from node.config.redis_conf import BY_TASK, DIRECTIVES, IGNORED, MOOT, NOT_THERE
from node.config.redis_defaults import DIFFERENCES

_HEAD = """\
# Parameters

Set parameters in a file (`--config FILE`), or override it with `--name value` or `--set name=value`. The file
has one `name value` per line, with `#` comments and quotes as in redis.conf. `CONFIG SET` changes a parameter
unless it is marked *at start*, and `CONFIG REWRITE` saves it. The node refuses an unknown name or an invalid
value and reports where it is. Write memory sizes as `100`, `1k` (1000), `1kb` (1024), `1mb` or `1gb`.
To change a parameter in a whole cluster, use [`grapevine config set`](../operate/settings.md), which takes
all that are marked neither *at start* nor *per process*.

The files of Redis and Valkey work, with `include` and [their other parameters](#the-rest-of-a-redisconf).
As in Redis, a relative `include` starts at the `dir` that is set above it, or else in the current directory.
The file is UTF-8, with or without a byte-order mark, and with any line endings, which
`CONFIG REWRITE` keeps. In double quotes, `\\xHH` is any byte. Outside a UTF-8 character, write the
bytes 80 to a0 and ad as `\\XHH`. `CONFIG REWRITE` fails if the next start would read something else. It
writes the users of an included file only if they have changed.

Each entry begins with its default and, in brackets, its allowed values.
`0+` means from 0 to the largest signed integer, of 32 or 64 bits.
`python -m node.config.parameters_doc` generates this page.
"""


_EMPTY = '""'
_TYPE_LIMITS = (2**31 - 1, 2**63 - 1)  # they say nothing about what a parameter is for
_REST = """\
## The rest of a redis.conf

The node accepts these parameters and `CONFIG GET` returns them, but they have no effect:

| parameters | because |
|---|---|"""
_IGNORED = """
These have no effect either, and the node logs a warning at its start if one is set:

| parameters | because |
|---|---|"""
_REFUSED = """
These accept only the value shown. The node refuses any other, unless a later line or option overrides it.

| only | because |
|---|---|"""


def manual() -> str:
    """The whole document."""
    contents = [f"- [{task}](#{task.lower().replace(' ', '-')})" for task in BY_TASK]
    sections = [line for task, table in BY_TASK.items() for line in _section(task, table)]
    return "\n".join([_HEAD, *contents, "", *sections, *_differences(), _REST, *_rest()])


def _section(task: str, table: tuple[Parameter, ...]) -> Iterator[str]:
    yield f"## {task}\n"
    for each in table:
        alias = f" Alias: `{each.alias}`." if each.alias else ""
        yield f"### {each.name}\n\n{_summary(each)} {each.doc}{alias}\n"


def _differences() -> Iterator[str]:
    yield "## Defaults that differ from Redis's\n"
    yield "A node logs each of these at its start, unless you set the parameter or it has no effect."
    yield "[redis-server's command line](compatibility.md#configuration-and-command-line) gets Redis's.\n"
    yield "| parameter | if it is not set | Redis's default |\n|---|---|---|"
    for each in DIFFERENCES:
        yield f"| `{each.name}` | {each.effect} | `{each.in_redis}` |"
    yield ""


def _rest() -> Iterator[str]:
    for groups, after in ((MOOT, _IGNORED), (IGNORED, _REFUSED)):
        for group in groups:
            yield f"| {', '.join(f'`{each.name}`' for each in group.parameters)} | {group.why} |"
        yield after
    for group in NOT_THERE:
        values = ", ".join(f"`{each.name} {each.default or _EMPTY}`" for each in group.parameters)
        yield f"| {values} | {group.why[0].upper()}{group.why[1:]}. |"
    for word, why in DIRECTIVES.items():
        yield f"| no `{word}` | {why[0].upper()}{why[1:]}. |"
    yield ""


def _summary(parameter: Parameter) -> str:
    """The default, the allowed values unless they are obvious, and whether a change needs a restart."""
    shown, values = parameter.kind.show(parameter.default), _values(parameter)
    default = f"`{shown}`" if shown else "Empty"
    mark = ", *at start*" if not parameter.runtime else ", *per process*" if why_not_shared(parameter) else ""
    return f"{default}{f' ({values})' if values else ''}{mark}."


def _values(parameter: Parameter) -> str:
    unit = f" {parameter.unit}" if parameter.unit else ""
    match parameter.kind:
        case Memory(low=low):
            return f"memory, from {low}" if low else "memory"
        case Integer(taken=(low, high)) | Integer(low=low, high=high):
            return f"{low}+{unit}" if high in _TYPE_LIMITS else f"{low} to {high}{unit}"
        case Choice(words=words):
            return ", ".join(words)
        case EventClasses():
            return "letters"
        case DailyWindow():
            return "hh:mm-hh:mm"
        case S3Prefix():
            return "s3://BUCKET/PREFIX"
        case SaveRules():
            return "seconds changes, repeated"
        case Limits():
            return "class hard soft seconds, repeated"
    return ""


if __name__ == "__main__":
    print(manual(), end="")
