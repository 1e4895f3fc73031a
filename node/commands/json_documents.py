"""Rows of the JSON commands. They are compiled: node/engine/json."""

from __future__ import annotations

from functools import partial

from node.command_facts import KeyEvent
from node.command_table import CommandSpec, KeySpec, command
from node.commands.help import help_row

_row = partial(command, group="json", categories="json", since="8.0.0")
_json = partial(
    _row, engine_module="node.engine.json.commands", complexity="O(N) in the size of the document, at most"
)
_ANY_PATH = "key:key [path:string]"
_PATH = "key:key path:string"


def _read(name: str, arity: int, arguments: str, summary: str) -> CommandSpec:
    keys = (KeySpec("RO access", begin=2 if "|" in name else 1),)
    return _json(f"json.{name}", arity, "readonly fast", keys=keys, arguments=arguments, summary=summary)


def _write(name: str, arity: int, access: str, arguments: str, summary: str) -> CommandSpec:
    return _json(
        f"json.{name}", arity, "write fast" if "delete" in access else "write denyoom fast",
        keys=(KeySpec(f"RW {access}"),), arguments=arguments, summary=summary,
        event=KeyEvent("d", "json.del" if name == "forget" else f"json.{name}", no_del=True), retry=False,
        internal_flags="stoppable",
    )  # fmt: skip


COMMANDS = (
    _json(
        "json.set", -4, "write denyoom",
        internal_flags="stoppable",
        keys=(KeySpec("RW update"),), arguments=f"{_PATH} json:string [condition=(NX | XX)]",
        event=KeyEvent("d", "json.set"), retry=False,
        summary="Stores a JSON document, or sets the values at a path.",
    ),
    _json(
        "json.mset", -4, "write denyoom",
        internal_flags="stoppable",
        keys=(KeySpec("RW update", last=-1, step=3),), arguments=f"data=({_PATH} json:string)...",
        event=KeyEvent("d", "json.mset"), retry=False, proxy="split_in_python",
        summary="Sets values in several documents: all of them or none.",
    ),
    _json(
        "json.mget", -3, "readonly fast",
        keys=(KeySpec("RO access", last=-2),), arguments="key:key... path:string", proxy="split_values",
        summary="Returns the values at one path in several documents.",
    ),
    _read(
        "get", -2,
        "key:key [INDENT indent:string] [NEWLINE newline:string] [SPACE space:string] [NOESCAPE]"
        " [path:string...]",
        "Returns the values at one or more paths as JSON text.",
    ),
    _read("type", -2, _ANY_PATH, "Returns the types of the values at a path."),
    _read("strlen", -2, _ANY_PATH, "Returns the lengths in bytes of the strings at a path."),
    _read("arrlen", -2, _ANY_PATH, "Returns the lengths of the arrays at a path."),
    _read("objlen", -2, _ANY_PATH, "Counts the members of the objects at a path."),
    _read("objkeys", -2, _ANY_PATH, "Returns the member names of the objects at a path."),
    _read("resp", -2, _ANY_PATH, "Returns the values at a path as nested RESP arrays."),
    _read(
        "arrindex", -4, f"{_PATH} json:string [range=(start:integer [stop:integer])]",
        "Finds the first position of a value in the arrays at a path.",
    ),
    _write("merge", 4, "update", f"{_PATH} json:string", "Applies a merge patch to the values at a path."),
    _write("del", -2, "delete", _ANY_PATH, "Deletes the values at a path, or the whole document."),
    _write("forget", -2, "delete", _ANY_PATH, "Does the same as JSON.DEL."),
    _write("clear", -2, "delete", _ANY_PATH, "Empties the containers at a path, and sets its numbers to 0."),
    _write("toggle", -2, "access update", _PATH, "Inverts the booleans at a path."),
    _write("numincrby", 4, "access update", f"{_PATH} number:double", "Adds to the numbers at a path."),
    _write("nummultby", 4, "access update", f"{_PATH} number:double", "Multiplies the numbers at a path."),
    _write("strappend", -3, "insert", f"{_ANY_PATH} json:string", "Appends to the strings at a path."),
    _write("arrappend", -4, "insert", f"{_PATH} json:string...", "Appends values to the arrays at a path."),
    _write(
        "arrinsert", -5, "insert", f"{_PATH} index:integer json:string...",
        "Inserts values into the arrays at a path, before an index.",
    ),
    _write(
        "arrpop", -2, "access delete", "key:key [where=(path:string [index:integer])]",
        "Removes and returns one element of each array at a path.",
    ),
    _write(
        "arrtrim", 5, "delete", f"{_PATH} start:integer stop:integer",
        "Keeps only a range of each array at a path.",
    ),
    _row(
        "json.debug", -2, "",
        complexity="Depends on the subcommand", summary="Container of commands that inspect a JSON document.",
        subcommands=(
            _read("debug|depth", 3, "key:key", "Returns the length of the longest path in a document."),
            _read("debug|fields", -3, _ANY_PATH, "Counts the values at a path, at all levels."),
            _read("debug|memory", -3, _ANY_PATH, "Returns the stored bytes of the values at a path."),
            help_row(_row, "json.debug"),
        ),
    ),
)  # fmt: skip
