"""COMMAND: describes the command table to clients."""

from __future__ import annotations

from functools import lru_cache, partial
from typing import TYPE_CHECKING

from node.command_table import CommandSpec, KeySpec, command
from node.commands import syntax
from node.commands.help import help_row
from node.commands.secret_arguments import all_from
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.memory.glob import matches
from node.engine.requests.reply import CommandError, Constant, Reply, Rows, SetReply, Status
from node.engine.requests.steps import Steps, in_slices
from node.engine.structures.module_types import MODULES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from node.engine.requests.registry import Command
    from node.engine.requests.session import Session


def everything(session: Session, _args: list[bytes]) -> Reply:
    """COMMAND: every row."""
    return _when_encoded(session, _whole_table(tuple(session.engine.registry.commands()))[0])


def _when_encoded(session: Session, reply: Reply, constants: Iterable[Constant] = ()) -> Reply:
    """A handler's result: this reply, which is a Constant or has those within it."""
    constants = [reply] if isinstance(reply, Constant) else constants
    missing = [each for each in dict.fromkeys(constants) if not each.is_ready(session.resp)]
    return session.reply_in_steps(in_slices(_prepare(reply, missing, session.resp))) if missing else reply


def _prepare(reply: Reply, constants: list[Constant], resp: int) -> Steps[Reply]:
    for each in constants:
        yield from each.prepare(resp)
    return reply


@lru_cache(maxsize=2)  # a router has a second table for its Sentinel port
def _whole_table(rows: tuple[Command, ...]) -> tuple[Constant, Constant, Constant]:
    """The replies of COMMAND, COMMAND DOCS and COMMAND LIST, which clients ask for on each new connection."""
    return (
        Constant(lambda: Rows(_describe_lazily, [row.spec for row in rows])),
        Constant(lambda: Rows(_document_lazily, {row.name.encode(): row.spec for row in rows})),
        Constant(lambda: [spec.name.encode() for row in rows for spec in (row.spec, *row.spec.subcommands)]),
    )


def count(session: Session, _args: list[bytes]) -> Reply:
    return len(session.engine.registry)


def info(session: Session, args: list[bytes]) -> Reply:
    """COMMAND INFO: the named rows, with null for an unknown name. Without names, all rows."""
    if len(args) == 2:
        return everything(session, args)
    rows = [_find(session, name) for name in with_checkpoints(args[2:])]
    found = [None if row is None else _description(row) for row in rows]
    return _when_encoded(session, found, filter(None, found))


@lru_cache(maxsize=1024)  # room for all rows, so that a long request describes none twice
def _description(row: Command) -> Constant:
    return Constant(partial(_describe_lazily, row.spec))


def docs(session: Session, args: list[bytes]) -> Reply:
    """COMMAND DOCS: a map by name. Unknown names are left out."""
    if len(args) == 2:
        return _when_encoded(session, _whole_table(tuple(session.engine.registry.commands()))[1])
    rows = [_find(session, name) for name in with_checkpoints(args[2:])]
    found = {row.name.encode(): _documentation(row) for row in dict.fromkeys(rows) if row is not None}
    return _when_encoded(session, found, found.values())


@lru_cache(maxsize=1024)
def _documentation(row: Command) -> Constant:
    return Constant(partial(_document_lazily, row.spec))


def _by_name(specs: Sequence[CommandSpec]) -> dict[bytes, CommandSpec]:
    return {spec.name.encode(): spec for spec in specs}


def listing(session: Session, args: list[bytes]) -> Reply:
    """COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]: names only."""
    if len(args) == 2:
        return _when_encoded(session, _whole_table(tuple(session.engine.registry.commands()))[2])
    return list_names(session, _read_filter(args))


def list_names(session: Session, fits: Callable[[CommandSpec], bool]) -> Reply:
    """A handler's result: the names of the commands and subcommands that fit."""
    return session.reply_in_steps(in_slices(_names(_rows(session), fits)))


def _read_filter(args: list[bytes]) -> Callable[[CommandSpec], bool]:
    match [word.lower() for word in args[2:4]], args[4:]:
        case [b"filterby", b"module"], [name]:
            groups = [each.group for each in MODULES if each.name.encode() == name]
            return lambda spec: spec.group in groups
        case [b"filterby", b"aclcat"], [category]:
            wanted = category.lower().decode("latin-1")
            return lambda spec: wanted in spec.categories
        case [b"filterby", b"pattern"], [pattern]:
            return lambda spec: matches(pattern, spec.name.encode(), ignore_case=True)
    raise CommandError("ERR syntax error")


def _names(rows: Sequence[CommandSpec], fits: Callable[[CommandSpec], bool]) -> Steps[Reply]:
    names: list[bytes] = []
    for row in rows:
        names += [spec.name.encode() for spec in (row, *row.subcommands) if fits(spec)]
        yield
    return names


def getkeys(session: Session, args: list[bytes]) -> Reply:
    """COMMAND GETKEYS: the keys among the words of a whole command."""
    words = args[2:]
    return [words[at] for at, _access in _keys_of(session, words)]


def getkeysandflags(session: Session, args: list[bytes]) -> Reply:
    """COMMAND GETKEYSANDFLAGS: each key with what the command does to it."""
    words = args[2:]
    return [
        [words[at], SetReply([Status(word.encode()) for word in access.split()])]
        for at, access in with_checkpoints(_keys_of(session, words))
    ]


def _describe_lazily(spec: CommandSpec) -> Reply:
    return describe(spec, Rows(describe, spec.subcommands) if spec.subcommands else None)


def _document_lazily(spec: CommandSpec) -> Reply:
    return document(spec, lazily=True)


def describe(spec: CommandSpec, subcommands: Rows | None = None) -> list[Reply]:
    """A row as COMMAND INFO sends it. `subcommands` puts off the work for those."""
    return [
        spec.name.encode(),
        spec.arity,
        SetReply([Status(flag.encode()) for flag in sorted(spec.flags)]),
        spec.first_key,
        spec.last_key,
        spec.key_step,
        SetReply([Status(b"@" + category.encode()) for category in sorted(spec.categories)]),
        SetReply([tip.encode() for tip in spec.tips]),
        SetReply([_describe_keys(keys) for keys in spec.key_specs]),
        subcommands or list(map(describe, spec.subcommands)) or SetReply([]),  # a set when empty, as in Redis
    ]


def document(spec: CommandSpec, *, lazily: bool = False) -> dict[bytes, Reply]:
    """A row as COMMAND DOCS sends it. `lazily` puts off the work for each argument and subcommand."""
    out: dict[bytes, Reply] = {
        b"summary": spec.summary.encode(),
        b"since": spec.since.encode(),
        b"group": spec.group.encode(),
    }
    if spec.complexity:
        out[b"complexity"] = spec.complexity.encode()
    if spec.deprecated_since:
        out[b"doc_flags"] = SetReply([Status(b"deprecated")])
        out[b"deprecated_since"] = spec.deprecated_since.encode()
        out[b"replaced_by"] = spec.replaced_by.encode()
    if spec.arguments:
        tree_of = partial(syntax.describe, key_runs=iter(_key_runs(spec)))
        arguments = syntax.parse(spec.arguments)
        out[b"arguments"] = Rows(tree_of, arguments) if lazily else list(map(tree_of, arguments))
    if spec.subcommands and lazily:
        out[b"subcommands"] = Rows(_document_lazily, _by_name(spec.subcommands))
    elif spec.subcommands:
        out[b"subcommands"] = {sub.name.encode(): document(sub) for sub in spec.subcommands}
    return out


def _key_runs(spec: CommandSpec) -> list[int]:
    """The key spec number for each key in the syntax. A run of variable length appears there as one key."""
    runs: list[int] = []
    for number, keys in enumerate(spec.key_specs):
        if keys.unknown and not keys.keyword:
            continue
        runs += [number] * (1 if keys.last < 0 or keys.counted else keys.last // keys.step + 1)
    return runs


def _rows(session: Session) -> Sequence[CommandSpec]:
    return [found.spec for found in session.engine.registry.commands()]


def _find(session: Session, name: bytes) -> Command | None:
    return None if name.endswith(b"|") else session.engine.registry.get(name.decode("latin-1"))


def _row(session: Session, name: bytes) -> CommandSpec | None:
    found = _find(session, name)
    return None if found is None else found.spec


def _describe_keys(keys: KeySpec) -> dict[bytes, Reply]:
    out: dict[bytes, Reply] = {}
    if keys.note:
        out[b"notes"] = keys.note.encode()
    out[b"flags"] = SetReply([Status(word.encode()) for word in keys.access.split()])
    if keys.unknown:
        return out | {word: {b"type": b"unknown", b"spec": {}} for word in (b"begin_search", b"find_keys")}
    if keys.keyword:
        where: Reply = {b"keyword": keys.keyword.encode(), b"startfrom": keys.begin}
        out[b"begin_search"] = {b"type": b"keyword", b"spec": where}
    else:
        out[b"begin_search"] = {b"type": b"index", b"spec": {b"index": keys.begin}}
    if keys.counted:
        out[b"find_keys"] = {
            b"type": b"keynum",
            b"spec": {b"keynumidx": 0, b"firstkey": 1, b"keystep": keys.step},
        }
    else:
        out[b"find_keys"] = {
            b"type": b"range",
            b"spec": {b"lastkey": keys.last, b"keystep": keys.step, b"limit": 2 if keys.half else 0},
        }
    return out


def _keys_of(session: Session, words: list[bytes]) -> list[tuple[int, str]]:
    spec = _row(session, words[0])
    if spec is not None and spec.subcommands and len(words) > 1:
        spec = spec.subcommand(words[1])
    if spec is None:
        raise CommandError("ERR Invalid command specified")
    only_channels = spec.key_specs and all(keys.access == "not_key" for keys in spec.key_specs)
    if only_channels or (not spec.key_specs and spec.get_keys is None):
        raise CommandError("ERR The command has no key arguments")
    if not spec.accepts(len(words)):
        raise CommandError("ERR Invalid number of arguments specified for command")
    found = spec.keys_of(words)
    if "no_mandatory_keys" in spec.flags:
        return found
    if spec.key_specs and (
        not found or any(keys.counted and not keys.among(words) for keys in spec.key_specs)
    ):
        raise CommandError("ERR Invalid arguments specified for command")
    return found


_command = partial(command, group="server", categories="connection")
_ANY_ORDER = "nondeterministic_output_order"
_PER_NAME = "O(N) in the number of names"

COMMANDS = (
    _command(
        "command", -1, "loading stale",
        handler=everything, since="2.8.13", tips=_ANY_ORDER,
        complexity="O(N) in the number of commands",
        internal_flags="on_router",
        summary="Describes every command.",
        subcommands=(
            _command(
                "command|count", 2, "loading stale",
                handler=count, since="2.8.13", summary="Returns the number of commands.",
            ),
            _command(
                "command|docs", -2, "loading stale",
                handler=docs, since="7.0.0", tips=_ANY_ORDER, complexity=_PER_NAME,
                arguments="[command-name:string...]",
                summary="Explains commands: summary, history, arguments.",
            ),
            _command(
                # Its arguments may be a MIGRATE with a password.
                "command|getkeys", -3, "loading stale", secrets=all_from(3),
                handler=getkeys, since="2.8.13", complexity="O(N) in the number of words",
                summary="Returns the keys among the words of a command.",
            ),
            _command(
                "command|getkeysandflags", -3, "loading stale", secrets=all_from(3),
                handler=getkeysandflags, since="7.0.0", complexity="O(N) in the number of words",
                summary="Returns the keys of a command and what it does to each.",
            ),
            help_row(_command, "command", since="5.0.0"),
            _command(
                "command|info", -2, "loading stale",
                handler=info, since="2.8.13", tips=_ANY_ORDER, complexity=_PER_NAME,
                arguments="[command-name:string...]",
                summary="Describes commands: arity, flags, keys, categories.",
            ),
            _command(
                "command|list", -2, "loading stale",
                handler=listing, since="7.0.0", tips=_ANY_ORDER,
                complexity="O(N) in the number of commands",
                arguments="[FILTERBY filterby=(MODULE module-name:string | ACLCAT category:string"
                " | PATTERN pattern:pattern)]",
                summary="Lists names of commands, all or by module, access category or pattern.",
            ),
        ),
    ),
)  # fmt: skip
