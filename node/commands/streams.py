"""Rows of the stream commands. All are compiled: node/engine/commands/stream_*.pyx."""

from __future__ import annotations

from functools import partial

from node.command_facts import BY_HANDLER, NO_EVENT, KeyEvent
from node.command_table import KeySpec, command
from node.commands.help import help_row

_stream = partial(command, group="stream", categories="stream")

_READ = (KeySpec("RO access"),)
_READ_SECOND = (KeySpec("RO access", begin=2),)
_INSERT_SECOND = (KeySpec("RW insert", begin=2),)
_UPDATE_SECOND = (KeySpec("RW update", begin=2),)
_DELETE_SECOND = (KeySpec("RW delete", begin=2),)
_UPDATE = (KeySpec("RW update"),)
_DELETE = (KeySpec("RW delete"),)
_TRIM = (
    "trim=(strategy=(MAXLEN | MINID) [operator=(equal== | approximately=~)] threshold:string"
    " [LIMIT count:integer])"
)
_REFERENCES = "[condition=(KEEPREF | DELREF | ACKED)]"
_IDS = "IDS ids=(numids:integer id:string...)"

COMMANDS = (
    _stream(
        "xadd", -5, "write denyoom fast",
        keys=(KeySpec("RW update", note="UPDATE instead of INSERT because of the trimming"),),
        since="5.0.0", tips="nondeterministic_output",
        arguments=(
            f"key:key [NOMKSTREAM] {_REFERENCES}"
            " [idmp=(IDMPAUTO pid:string | IDMP pid_iid=(pid:string iid:string))]"
            f" [{_TRIM}] id_or_auto=(auto_id=* | id:string)"
            " field_value=(field:string value:string)..."
        ),
        complexity="O(1); with a trimming O(N) in the number of entries removed",
        event=KeyEvent("t", "xadd"), retry=False,
        summary="Adds an entry to a stream and returns its id; creates the key when there is none.",
    ),
    _stream(
        "xtrim", -4, "write",
        keys=_DELETE, since="5.0.0", tips="nondeterministic_output",
        arguments=f"key:key {_TRIM} {_REFERENCES}",
        complexity="O(N) in the number of entries removed",
        event=KeyEvent("t", "xtrim"), retry=False,
        summary="Removes the oldest entries of a stream.",
    ),
    _stream(
        "xlen", 2, "readonly fast",
        keys=(KeySpec("RO"),), since="5.0.0", arguments="key:key",
        summary="Returns the number of entries.",
    ),
    _stream(
        "xrange", -4, "readonly",
        keys=_READ, since="5.0.0", arguments="key:key start:string end:string [COUNT count:integer]",
        complexity="O(log N + M) in the numbers of entries and of those answered",
        summary="Returns the entries between two ids.",
    ),
    _stream(
        "xrevrange", -4, "readonly",
        keys=_READ, since="5.0.0", arguments="key:key end:string start:string [COUNT count:integer]",
        complexity="O(log N + M) in the numbers of entries and of those answered",
        summary="Returns the entries between two ids, the newest first.",
    ),
    _stream(
        "xdel", -3, "write fast",
        keys=_DELETE, since="5.0.0", arguments="key:key id:string...",
        complexity="O(log N) for each id",
        event=KeyEvent("t", "xdel"), retry=False,
        summary="Removes entries by their ids.",
    ),
    _stream(
        "xdelex", -5, "write fast",
        keys=_DELETE, since="8.2.0", arguments=f"key:key {_REFERENCES} {_IDS}",
        complexity="O(log N) for each id; with DELREF or ACKED, for each id and group",
        event=KeyEvent("t", "xdel"), retry=False,
        summary="Removes entries by their ids, with a rule for those that groups still refer to.",
    ),
    _stream(
        "xackdel", -6, "write fast",
        keys=(KeySpec("RW update delete"),), since="8.2.0",
        arguments=f"key:key group:string {_REFERENCES} {_IDS}",
        complexity="O(log N) for each id; with DELREF or ACKED, for each id and group",
        event=KeyEvent("t", "xdel"), retry=False,
        summary="Acknowledges entries for a group and removes them from the stream.",
    ),
    _stream(
        "xcfgset", -2, "write fast",
        keys=_UPDATE, since="8.6.0",
        arguments="key:key [IDMP-DURATION duration:integer] [IDMP-MAXSIZE maxsize:integer]",
        complexity="O(N) in the number of producers if a value changes",
        event=NO_EVENT, retry=False,
        summary="Sets how long and how many idempotent ids a stream keeps for each producer.",
    ),
    _stream(
        "xidmprecord", 5, "write denyoom fast",
        keys=_UPDATE, since="8.6.2", arguments="key:key pid:string iid:string stream-id:string",
        event=NO_EVENT, retry=False,
        summary="Records an idempotent id for an existing entry; used by replication and the AOF.",
    ),
    _stream(
        "xsetid", -3, "write denyoom fast",
        keys=_UPDATE, since="5.0.0",
        arguments=(
            "key:key last-id:string [ENTRIESADDED entries_added:integer]"
            " [MAXDELETEDID max_deleted_entry_id:string]"
        ),
        event=KeyEvent("t", "xsetid", metadata=True), retry=False,
        summary="Sets a stream's last id, count of added entries and highest deleted id.",
    ),
    _stream(
        "xread", -4, "readonly blocking",
        keys=(KeySpec("RO access", begin=1, last=-1, keyword="STREAMS", half=True),), since="5.0.0",
        arguments=(
            "[COUNT count:integer] [BLOCK milliseconds:integer] STREAMS streams=(key:key... id:string...)"
        ),
        complexity="O(log N + M) for each stream in the numbers of entries and of those answered",
        proxy="same_slot",
        timeout="block_ms",
        summary="Returns the entries after given ids of several streams; can block.",
    ),
    _stream(
        "xreadgroup", -7, "write blocking",
        keys=(KeySpec("RO access", begin=4, last=-1, keyword="STREAMS", half=True),), since="5.0.0",
        arguments=(
            "GROUP group_consumer=(group:string consumer:string) [COUNT count:integer]"
            " [BLOCK milliseconds:integer] [CLAIM min-idle-time:integer] [NOACK]"
            " STREAMS streams=(key:key... id:string...)"
        ),
        complexity="O(M log P) for each stream in the numbers of entries answered and of pending ones",
        event=BY_HANDLER, retry=False, proxy="same_slot", timeout="block_ms",
        summary="Delivers new or pending entries to a consumer of a group; can block.",
    ),
    command(
        "xgroup", -2, "", group="stream", since="5.0.0", complexity="Depends on the subcommand",
        summary="Groups of consumers that share the entries of a stream.",
        subcommands=(
            _stream(
                "xgroup|create", -5, "write denyoom",
                keys=_INSERT_SECOND, since="5.0.0",
                arguments=(
                    "key:key groupname:string id=(id:string | new_id=$) [MKSTREAM]"
                    " [ENTRIESREAD entries_read:integer]"
                ),
                event=KeyEvent("t", "xgroup-create", metadata=True), retry=False,
                summary="Creates a group that starts after an id.",
            ),
            _stream(
                "xgroup|createconsumer", 5, "write denyoom",
                keys=_INSERT_SECOND, since="6.2.0", arguments="key:key groupname:string consumername:string",
                event=KeyEvent("t", "xgroup-createconsumer", metadata=True), retry=False,
                summary="Adds a consumer to a group.",
            ),
            _stream(
                "xgroup|setid", -5, "write",
                keys=_UPDATE_SECOND, since="5.0.0",
                arguments=(
                    "key:key groupname:string id=(id:string | new_id=$) [ENTRIESREAD entries_read:integer]"
                ),
                event=KeyEvent("t", "xgroup-setid", metadata=True), retry=False,
                summary="Moves a group's read position to another id.",
            ),
            _stream(
                "xgroup|delconsumer", 5, "write",
                keys=_DELETE_SECOND, since="5.0.0", arguments="key:key groupname:string consumername:string",
                complexity="O(N log N) in the number of its pending entries",
                event=KeyEvent("t", "xgroup-delconsumer", metadata=True), retry=False,
                summary="Removes a consumer and what it has pending.",
            ),
            _stream(
                "xgroup|destroy", 4, "write",
                keys=_DELETE_SECOND, since="5.0.0", arguments="key:key groupname:string",
                complexity="O(1): what is pending is freed in the background",
                event=KeyEvent("t", "xgroup-destroy", metadata=True), retry=False,
                summary="Removes a group with all its consumers.",
            ),
            help_row(_stream, "xgroup", since="5.0.0"),
        ),
    ),
    _stream(
        "xack", -4, "write fast",
        keys=_UPDATE, since="5.0.0", arguments="key:key group:string id:string...",
        complexity="O(log N) for each id in the number of pending entries",
        event=NO_EVENT, retry=False,
        summary="Acknowledges entries, so that they stop being pending.",
    ),
    _stream(
        "xnack", -7, "write fast",
        keys=_UPDATE, since="8.8.0",
        arguments=f"key:key group:string mode=(SILENT | FAIL | FATAL) {_IDS}"
        " [RETRYCOUNT count:integer] [FORCE]",
        complexity="O(log N) for each id in the number of pending entries",
        event=NO_EVENT, retry=False,
        summary="Gives pending entries back to the group, so that any consumer can claim them at once.",
    ),
    _stream(
        "xpending", -3, "readonly",
        keys=_READ, since="5.0.0", tips="nondeterministic_output",
        arguments=(
            "key:key group:string"
            " [filters=([IDLE min-idle-time:integer] start:string end:string count:integer"
            " [consumer:string])]"
        ),
        complexity="O(log N + M) in the numbers of pending entries and of those looked at",
        summary="Lists entries that were delivered but not acknowledged.",
    ),
    _stream(
        "xclaim", -6, "write fast",
        keys=_UPDATE, since="5.0.0", tips="nondeterministic_output",
        arguments=(
            "key:key group:string consumer:string min-idle-time:string id:string... [IDLE ms:integer]"
            " [TIME unix-time-milliseconds:unix-time] [RETRYCOUNT count:integer] [FORCE] [JUSTID]"
            " [LASTID id:string]"
        ),
        complexity="O(log N) for each id in the number of pending entries",
        event=BY_HANDLER, retry=False,
        summary="Gives pending entries to another consumer.",
    ),
    _stream(
        "xautoclaim", -6, "write fast",
        keys=_DELETE, since="6.2.0", tips="nondeterministic_output",
        arguments=(
            "key:key group:string consumer:string min-idle-time:string start:string [COUNT count:integer]"
            " [JUSTID]"
        ),
        complexity="O(1) for a small count",
        event=BY_HANDLER, retry=False,
        summary="Transfers long-pending entries to another consumer, in batches.",
    ),
    command(
        "xinfo", -2, "", group="stream", since="5.0.0", complexity="Depends on the subcommand",
        summary="Container of commands that describe streams, groups and consumers.",
        subcommands=(
            _stream(
                "xinfo|stream", -3, "readonly",
                keys=_READ_SECOND, since="5.0.0", arguments="key:key [FULL full=([COUNT count:integer])]",
                summary="Describes a stream; with FULL also its entries and groups.",
            ),
            _stream(
                "xinfo|groups", 3, "readonly",
                keys=_READ_SECOND, since="5.0.0", arguments="key:key",
                summary="Lists the groups of a stream.",
            ),
            _stream(
                "xinfo|consumers", 4, "readonly",
                keys=_READ_SECOND, since="5.0.0", tips="nondeterministic_output",
                arguments="key:key groupname:string",
                summary="Lists the consumers of a group.",
            ),
            help_row(_stream, "xinfo", since="5.0.0"),
        ),
    ),
)  # fmt: skip
