"""Commands for Lua scripts and functions. The interpreter is in node/engine/scripts."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from node.command_table import KeySpec, command
from node.commands.arguments import shown, wrong_subcommand
from node.commands.audit import function_load, function_restore
from node.commands.help import help_row
from node.context import node_of
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.memory.glob import matches
from node.engine.memory.resident import is_above_limit
from node.engine.requests.reply import OK, ROUTER_NAME, CommandError, Reply, SetReply, Status
from node.engine.scripts import shard_scripts
from node.engine.scripts.functions import (
    Library,
    delete_library,
    dump_codes,
    flush_libraries,
    library_codes,
    load_library,
    read_dump,
    restore_libraries,
)
from node.engine.scripts.scripts import Compiling, scripts_in

if TYPE_CHECKING:
    from node.engine.requests.session import Session


def _check_leads(session: Session) -> None:
    """Makes a proxy resend a change of scripts that reaches a former primary, where it would stay.

    After READONLY, a connection has chosen a replica on purpose. Half a transaction cannot be resent.
    """
    is_for_shard = session.name == ROUTER_NAME and not session.readonly_mode and session.may_block
    if is_for_shard and session.engine.cluster and not node_of(session).replication.copy.is_leading:
        raise CommandError("TRYAGAIN this node is not the primary of its shard")


def load(session: Session, args: list[bytes]) -> Reply:
    """SCRIPT LOAD text: replies with the script's digest."""
    _check_leads(session)
    if not session.apply_stream and is_above_limit():
        raise CommandError("OOM 'memory-limit' leaves no headroom for scripts: see MEMORY DOCTOR")
    with Compiling(session, function=False):
        return shard_scripts.keep(session.engine, args[2])


def exists(session: Session, args: list[bytes]) -> Reply:
    """SCRIPT EXISTS digest...: 1 or 0 for each."""
    cache = scripts_in(session.engine).cache
    return [int(cache.exists(digest)) for digest in with_checkpoints(args[2:])]


def show(session: Session, args: list[bytes]) -> Reply:
    """SCRIPT SHOW digest: the script's text."""
    text = scripts_in(session.engine).cache.text(args[2])
    if text is None:
        raise CommandError("NOSCRIPT No matching script.")
    return text


def flush(session: Session, args: list[bytes]) -> Reply:
    """SCRIPT FLUSH [ASYNC | SYNC]."""
    if len(args) > 3 or (len(args) == 3 and args[2].lower() not in (b"async", b"sync")):
        raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    _check_leads(session)
    shard_scripts.flush(session.engine)
    shard_scripts.replicate(session.engine, shard_scripts.FLUSHED)
    return OK


def kill(session: Session, _args: list[bytes]) -> Reply:
    """SCRIPT KILL: ends a script that takes long and has not written yet."""
    scripts_in(session.engine).kill(function=False)
    return OK


def debug(_session: Session, args: list[bytes]) -> Reply:
    """SCRIPT DEBUG YES | SYNC | NO: there is no debugger, so it can only be off."""
    match args[2].lower():
        case b"no":
            return OK
        case b"yes" | b"sync":
            raise CommandError("ERR There is no debugger for scripts here: use redis.log")
    raise CommandError("ERR Use SCRIPT DEBUG YES/SYNC/NO")


def load_function(session: Session, args: list[bytes]) -> Reply:
    """FUNCTION LOAD [REPLACE] code: replies with the library's name."""
    replace = False
    for word in args[2:-1]:
        if word.lower() != b"replace":
            raise CommandError(f"ERR Unknown option given: {shown(word)}")
        replace = True
    with Compiling(session, function=True):
        name = load_library(session.engine, args[-1], replace, limited=not session.apply_stream)
    session.mark_changed()
    return name


def delete_function(session: Session, args: list[bytes]) -> Reply:
    """FUNCTION DELETE name: deletes the library and all its functions."""
    delete_library(session.engine, args[2])
    session.mark_changed()
    return OK


def flush_functions(session: Session, args: list[bytes]) -> Reply:
    """FUNCTION FLUSH [ASYNC | SYNC]."""
    if len(args) > 3:
        raise wrong_subcommand("FUNCTION", args[1])
    if len(args) == 3 and args[2].lower() not in (b"async", b"sync"):
        raise CommandError("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    flush_libraries(session.engine)
    session.mark_changed()
    return OK


def list_functions(session: Session, args: list[bytes]) -> Reply:
    """FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]."""
    pattern: bytes | None = None
    with_code = False
    words = iter(args[2:])
    for word in words:
        if word.lower() == b"withcode" and not with_code:
            with_code = True
        elif word.lower() == b"libraryname" and pattern is None:
            pattern = next(words, None)
            if pattern is None:
                raise CommandError("ERR library name argument was not given")
        else:
            raise CommandError(f"ERR Unknown argument {shown(word)}")
    return [
        _described(library, with_code)
        for library in scripts_in(session.engine).libraries.values()
        if pattern is None or matches(pattern.lower(), library.name.lower())
    ]


def _described(library: Library, with_code: bool) -> dict[bytes, Reply]:
    out: dict[bytes, Reply] = {
        b"library_name": library.name,
        b"engine": b"LUA",
        b"functions": [
            {
                b"name": function.name,
                b"description": function.description,
                b"flags": SetReply([Status(flag) for flag in function.flag_names]),
            }
            for function in library.functions
        ],
    }
    return out | {b"library_code": library.code} if with_code else out


def function_stats(session: Session, _args: list[bytes]) -> Reply:
    """FUNCTION STATS: the running function, and the numbers of libraries and functions."""
    scripts = scripts_in(session.engine)
    running: Reply = None
    found = scripts.running_words()
    if found is not None:
        running = {b"name": found[0], b"command": found[1], b"duration_ms": found[2]}
    counts = {b"libraries_count": len(scripts.libraries), b"functions_count": len(scripts.functions)}
    return {b"running_script": running, b"engines": {b"LUA": counts}}


def kill_function(session: Session, _args: list[bytes]) -> Reply:
    """FUNCTION KILL: as SCRIPT KILL."""
    scripts_in(session.engine).kill(function=True)
    return OK


def dump_functions(session: Session, _args: list[bytes]) -> Reply:
    """FUNCTION DUMP: all libraries in one payload."""
    return dump_codes(library_codes(session.engine))


def restore_functions(session: Session, args: list[bytes]) -> Reply:
    """FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]."""
    if len(args) > 4:
        raise wrong_subcommand("FUNCTION", args[1])
    policy = args[3].lower() if len(args) == 4 else b"append"
    if policy not in (b"flush", b"append", b"replace"):
        raise CommandError("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
    codes = read_dump(args[2])
    with Compiling(session, function=True):
        restore_libraries(session.engine, codes, policy.decode(), limited=not session.apply_stream)
    session.propagate([*args[:2], dump_codes(codes), *args[3:]])  # in the version that every replica reads
    return OK


_scripting = partial(command, group="scripting")
_RUNS: Final = "noscript stale skip_monitor no_mandatory_keys"
_WORST: Final = "We cannot tell how the keys will be used so we assume the worst, "
_ANY_KEY: Final = KeySpec("RW access update", begin=2, counted=True, note=f"{_WORST}RW and UPDATE")
_READ_KEY: Final = KeySpec("RO access", begin=2, counted=True, note=f"{_WORST}RO and ACCESS")
_ARGUMENTS: Final = "numkeys:integer [key:key...] [arg:string...]"
_ALL_SHARDS: Final = "request_policy:all_shards response_policy:all_succeeded"
_PER_LIBRARY: Final = "O(N) in the number of libraries"
_DEPENDS: Final = "Depends on the script"

COMMANDS = (
    _scripting(
        "eval", -3, _RUNS,
        keys=(_ANY_KEY,), categories="scripting", since="2.6.0", complexity=_DEPENDS,
        arguments=f"script:string {_ARGUMENTS}",
        proxy="script", console="script", internal_flags="may_replicate",
        follow="script",
        summary="Runs a script in Lua.",
    ),
    _scripting(
        "evalsha", -3, _RUNS,
        keys=(KeySpec("RW access update", begin=2, counted=True),),
        categories="scripting", since="2.6.0", complexity=_DEPENDS,
        arguments=f"sha1:string {_ARGUMENTS}",
        proxy="script", console="script", internal_flags="may_replicate",
        follow="script",
        summary="Runs a cached script by its digest.",
    ),
    _scripting(
        "eval_ro", -3, f"readonly {_RUNS}",
        keys=(_READ_KEY,), categories="scripting", since="7.0.0", complexity=_DEPENDS,
        arguments=f"script:string {_ARGUMENTS}",
        proxy="script",
        summary="Runs a script that may not write.",
    ),
    _scripting(
        "evalsha_ro", -3, f"readonly {_RUNS}",
        keys=(KeySpec("RO access", begin=2, counted=True),),
        categories="scripting", since="7.0.0", complexity=_DEPENDS,
        arguments=f"sha1:string {_ARGUMENTS}",
        proxy="script",
        summary="Runs a cached script that may not write.",
    ),
    _scripting(
        "script", -2, "",
        since="2.6.0", complexity="Depends on the subcommand",
        follow="skip",
        summary="Container of commands about scripts.",
        subcommands=(
            _scripting(
                "script|debug", 3, "noscript",
                handler=debug, categories="scripting", since="3.2.0",
                arguments="mode=(YES | SYNC | NO)", summary="Turns a debugger on or off; here it is off.",
            ),
            _scripting(
                "script|exists", -3, "noscript",
                handler=exists, categories="scripting", since="2.6.0",
                complexity="O(N) in the number of digests",
                tips="request_policy:all_shards response_policy:agg_logical_and",
                arguments="sha1:string...",
                fan_out="any_true",
                summary="Checks which scripts are cached.",
            ),
            _scripting(
                "script|flush", -2, "noscript", audit=True,
                handler=flush, categories="scripting", since="2.6.0",
                complexity="O(N) in the number of scripts",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                arguments="[async=(ASYNC | SYNC)]",
                fan_out="all_succeeded", console="script",
                summary="Empties the script cache.",
            ),
            help_row(_scripting, "script", categories="scripting", since="5.0.0", fan_out="any_primary"),
            _scripting(
                "script|kill", 2, "noscript allow_busy",
                internal_flags="while_halted",
                handler=kill, categories="scripting", since="2.6.0",
                tips="request_policy:all_shards response_policy:one_succeeded",
                fan_out="one_succeeded", console="script",
                summary="Ends the script that runs, unless it has written.",
            ),
            _scripting(
                "script|load", 3, "noscript stale",
                handler=load, categories="scripting", since="2.6.0",
                complexity="O(N) in the length of the script",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                arguments="script:string",
                fan_out="all_succeeded",
                summary="Keeps a script for EVALSHA.",
            ),
            _scripting(
                "script|show", 3, "noscript stale",
                handler=show, categories="scripting", since="8.0.0", arguments="sha1:string",
                fan_out="one_succeeded",
                summary="Returns the text of a cached script.",
            ),
        ),
    ),
    _scripting(
        "fcall", -3, _RUNS,
        keys=(_ANY_KEY,), categories="scripting", since="7.0.0", complexity=_DEPENDS,
        arguments=f"function:string {_ARGUMENTS}",
        proxy="script", console="script", internal_flags="may_replicate",
        summary="Calls a function.",
    ),
    _scripting(
        "fcall_ro", -3, f"readonly {_RUNS}",
        keys=(_READ_KEY,), categories="scripting", since="7.0.0", complexity=_DEPENDS,
        arguments=f"function:string {_ARGUMENTS}",
        proxy="script",
        summary="Calls a function that does not write.",
    ),
    _scripting(
        "function", -2, "",
        since="7.0.0", complexity="Depends on the subcommand",
        follow="library",
        summary="Container of commands about functions.",
        subcommands=(
            _scripting(
                "function|delete", 3, "write noscript", audit=True,
                handler=delete_function, categories="scripting", since="7.0.0", tips=_ALL_SHARDS,
                arguments="library-name:string",
                fan_out="all_succeeded",
                summary="Drops a library and its functions.",
            ),
            _scripting(
                "function|dump", 2, "noscript",
                handler=dump_functions, categories="scripting", since="7.0.0", complexity=_PER_LIBRARY,
                fan_out="any_primary",
                summary="Serializes all libraries.",
            ),
            _scripting(
                "function|flush", -2, "write noscript", audit=True,
                handler=flush_functions, categories="scripting", since="7.0.0", complexity=_PER_LIBRARY,
                tips=_ALL_SHARDS, arguments="[async=(ASYNC | SYNC)]",
                retry=True, fan_out="all_succeeded",
                summary="Drops all libraries.",
            ),
            help_row(_scripting, "function", categories="scripting", since="7.0.0", fan_out="any_primary"),
            _scripting(
                "function|kill", 2, "noscript allow_busy",
                internal_flags="while_halted",
                handler=kill_function, categories="scripting", since="7.0.0",
                tips="request_policy:all_shards response_policy:one_succeeded",
                fan_out="one_succeeded", console="script",
                summary="Ends the function that runs, unless it has written.",
            ),
            _scripting(
                "function|list", -2, "noscript",
                handler=list_functions, categories="scripting", since="7.0.0", complexity=_PER_LIBRARY,
                tips="nondeterministic_output_order",
                arguments="[LIBRARYNAME library-name-pattern:string] [WITHCODE]",
                fan_out="any_primary",
                summary="Lists libraries and their functions.",
            ),
            _scripting(
                "function|load", -3, "write denyoom noscript", audit=function_load,
                handler=load_function, categories="scripting", since="7.0.0", tips=_ALL_SHARDS,
                arguments="[REPLACE] function-code:string",
                fan_out="all_succeeded",
                summary="Loads a library of functions.",
            ),
            _scripting(
                "function|restore", -3, "write denyoom noscript",
                handler=restore_functions, categories="scripting", since="7.0.0", complexity=_PER_LIBRARY,
                tips=_ALL_SHARDS, audit=function_restore,
                arguments="serialized-value:string [policy=(FLUSH | APPEND | REPLACE)]",
                fan_out="all_succeeded",
                summary="Loads what FUNCTION DUMP gave.",
            ),
            _scripting(
                "function|stats", 2, "noscript allow_busy",
                internal_flags="while_halted",
                handler=function_stats, categories="scripting", since="7.0.0",
                tips="nondeterministic_output request_policy:all_shards response_policy:special",
                fan_out="running_function",
                summary="Reports the running function and the number of functions.",
            ),
        ),
    ),
)  # fmt: skip
