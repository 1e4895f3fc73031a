"""Parameters about data on disk."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, Final

from node.config.parameter_kinds import (
    LOCAL_FILE,
    BadValue,
    Choice,
    Integer,
    Kind,
    Memory,
    Parameter,
    Value,
    YesNo,
    YesOrVariants,
)

_YES_NO: Final = YesNo()
_TEXT: Final = Kind()


@dataclass(frozen=True, slots=True)
class SaveRules(Kind):
    """`seconds changes`, any number of times. Lines of a file add up, and an empty one takes them back."""

    adds_up: ClassVar[bool] = True

    def parse(self, text: str, _before: Value, /) -> Value:
        words = text.split()
        if len(words) % 2 or not all(word.isascii() and word.isdigit() and len(word) < 100 for word in words):
            raise BadValue("Invalid save parameters")
        numbers = [int(word) for word in words]
        if any(seconds < 1 for seconds in numbers[::2]):
            raise BadValue("Invalid save parameters")
        return " ".join(map(str, numbers))


@dataclass(frozen=True, slots=True)
class FileName(Kind):
    """A name in `dir`. With `optional`, an empty one stands for no file."""

    optional: bool = False

    def parse(self, text: str, _before: Value, /) -> Value:
        if not (text or self.optional) or "/" in text or "\0" in text or text in (".", ".."):
            raise BadValue("it can't be a path, just a filename")
        return text


DEFAULT_SAVE_RULES: Final = "3600 1 300 100 60 10000"  # Redis's

PERSISTENCE_PARAMETERS: Final = (
    Parameter(
        "save", SaveRules(), DEFAULT_SAVE_RULES,
        doc="When the node writes a snapshot to `dbfilename`, as pairs of seconds and changes. `900 1 300"
        " 10` saves after 900 s if there was one change, and after 300 s if there were ten. With any rule the"
        " node also saves at a graceful shutdown. Empty: only on SAVE and BGSAVE. That is the default with"
        " `--engine memcached`, and in a pod whose volume cannot hold two snapshots.",
    ),
    Parameter(
        "dbfilename", FileName(optional=True), "dump.rdb", runtime=False,
        doc="Name of the snapshot file in `dir`. The node loads it at the start. Empty: the node loads no"
        " snapshot, ignores `save`, and SAVE fails.",
    ),
    Parameter(
        "stop-writes-on-bgsave-error", _YES_NO, True,
        doc="If `save` has rules and a snapshot fails, refuse writes (MISCONF) until a snapshot succeeds."
        " Reads continue.",
    ),
    Parameter(
        "rdbcompression", YesOrVariants(("lzf", "lz4", "zstd")), True,
        doc="Compress long strings in snapshots (LZF). Valkey's names of codecs mean `yes`.",
    ),
    Parameter(
        "rdb-dialect", Choice(("redis", "valkey")), "redis", grapevine_only=True,
        doc="Format of hash fields with a TTL in snapshot files, AOF base files, backups and DUMP payloads."
        " Grapevine reads both. Replication and MIGRATE choose the format automatically.",
    ),
    Parameter(
        "rdbchecksum", _YES_NO, True, runtime=False,
        doc="End a snapshot file with a checksum, so that loading detects corruption.",
    ),
    Parameter(
        "rdb-save-incremental-fsync", _YES_NO, True,
        doc="Flush a snapshot to disk every 4 MB instead of only at its end. This avoids long disk stalls.",
    ),
    Parameter(
        "appendonly", _YES_NO, False,
        doc="Write every change to the append-only log in `appenddirname`, and load that log at the start"
        " instead of `dbfilename`. Killing the process then loses no acknowledged write"
        " (docs/operate/persistence.md).",
    ),
    Parameter(
        "appendfsync", Choice(("no", "everysec", "always")), "everysec",
        doc="When the append-only log is flushed to disk; only flushed writes survive a power loss."
        " `everysec`: once a second. `always`: before the reply; concurrent writes share a flush. `no`: the"
        " kernel decides.",
    ),
    Parameter(
        "appenddirname", FileName(), "appendonlydir", runtime=False,
        doc="Directory of the append-only log, in `dir`.",
    ),
    Parameter(
        "appendfilename", FileName(), "appendonly.aof", runtime=False,
        doc="Prefix of the file names of the append-only log.",
    ),
    Parameter(
        "auto-aof-rewrite-percentage", Integer(0), 100, unit="%",
        doc="Rewrite the append-only log when it has grown by this much since the last rewrite. 0: only on"
        " BGREWRITEAOF, or when the log cannot continue without a rewrite.",
    ),
    Parameter(
        "auto-aof-rewrite-min-size", Memory(0), 64 << 20, unit="bytes",
        doc="Minimum size of the append-only log for an automatic rewrite.",
    ),
    Parameter(
        "aof-load-truncated", _YES_NO, True,
        doc="Load an append-only log that ends in the middle of a command, and keep that end in a separate"
        " file. With `no` the node refuses to start.",
    ),
    Parameter(
        "aof-load-corrupt-tail-max-size", Memory(0), 0, unit="bytes",
        doc="Maximum amount of a corrupt append-only log to discard, from the damage to its end. With more,"
        " the node refuses to start.",
    ),
    Parameter(
        "aof-timestamp-enabled", _YES_NO, False,
        doc="Write timestamps (`#TS:`) into the append-only log, for point-in-time recovery.",
    ),
    Parameter(
        "aof-rewrite-incremental-fsync", _YES_NO, True,
        doc="Like `rdb-save-incremental-fsync`, for the base files of the append-only log.",
    ),
    Parameter(
        "encryption-key-file", _TEXT, "", grapevine_only=True, not_shared=LOCAL_FILE,
        doc="File with the keys for encryption at rest, in the form of `gossip-key-file`. The first key"
        " encrypts new files; all keys decrypt. Empty: no encryption (docs/operate/security.md).",
    ),
)  # fmt: skip
