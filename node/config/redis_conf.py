"""The parameters of Redis and Valkey that have no effect here, but may appear in their files.

MOOT: accepted and shown by CONFIG GET. Grapevine behaves that way anyway, or lacks the mechanism that the
parameter tunes.

IGNORED: accepted with a warning at startup. The request is not carried out, and no data depends on it.

NOT_THERE: only the value that turns the feature off is accepted. Any other value would promise data,
safety or an address that Grapevine does not provide.

The parameters of a group share one reason. When you implement one, move its row to `parameters.py`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

from node.config.backup_parameters import BACKUP_PARAMETERS
from node.config.compaction_parameters import COMPACTION_PARAMETERS
from node.config.compression_parameters import COMPRESSION_PARAMETERS
from node.config.message_parameters import MESSAGE_PARAMETERS
from node.config.module_parameters import MODULE_PARAMETERS
from node.config.namespace_definitions import NAMESPACE_PARAMETERS
from node.config.parameter_kinds import (
    ANY_MEMORY,
    INT32_MAX,
    INT64_MAX,
    LOCAL_FILE,
    OWN_VALUE,
    Choice,
    Integer,
    Kind,
    Memory,
    MemoryOrPercent,
    Only,
    Parameter,
    Value,
    YesNo,
)
from node.config.parameters import (
    CLIENT_PARAMETERS,
    CLUSTER_PARAMETERS,
    DURABILITY_PARAMETERS,
    ENCODING_PARAMETERS,
    FAILOVER_PARAMETERS,
    MEMCACHED_PARAMETERS,
    MEMORY_PARAMETERS,
    MONITORING_PARAMETERS,
    PROCESS_PARAMETERS,
    REPLICATION_PARAMETERS,
    ROUTER_PARAMETERS,
    SCRIPT_PARAMETERS,
)
from node.config.persistence_parameters import PERSISTENCE_PARAMETERS
from node.config.retired import RETIRED
from node.config.security_parameters import SECURITY_PARAMETERS
from node.config.service_parameters import SERVICE_PARAMETERS
from node.config.tiering_parameters import TIERING_PARAMETERS
from node.config.tls_parameters import TLS_PARAMETERS

_YES_NO: Final = YesNo()
_TEXT: Final = Kind()
_COUNT: Final = Integer(0, INT32_MAX)
_LONG: Final = Integer(0, INT64_MAX)
_MEMORY: Final = Memory(0)
# Valkey names a codec, and Redis a level of Zstandard.
_CODEC: Final = Choice(("no", "yes", "lz4", "zstd"), {"0": "no"} | {str(n): "zstd" for n in range(1, 23)})
_GUARD: Final = Choice(("no", "local", "yes"))


@dataclass(frozen=True, slots=True)
class DirectiveGroup:
    """Parameters and why they are in this module."""

    why: str
    parameters: tuple[Parameter, ...]


def _row(
    names: str, kind: Kind, default: Value, not_shared: str = "", *, doc: str, fixed: tuple[str, ...] = ()
) -> Parameter:
    name, _, alias = names.partition(" ")
    return Parameter(name, kind, default, doc, runtime=name not in fixed, alias=alias, not_shared=not_shared)


def _moot(
    why: str, *rows: tuple[str, Kind, Value] | tuple[str, Kind, Value, str], fixed: tuple[str, ...] = ()
) -> DirectiveGroup:
    """Rows of name (and older name), kind, default and perhaps `not_shared`.

    Args:
        fixed: those that Redis reads only at start.
    """
    return DirectiveGroup(why, tuple(_row(*row, doc=why, fixed=fixed) for row in rows))


def _not_there(reason: str, *rows: tuple[str, str] | tuple[str, str, str]) -> DirectiveGroup:
    """Rows of name (and older name), the one possible value and perhaps `not_shared`."""
    parameters = (_row(names, Only(value, reason), value, *rest, doc=reason) for names, value, *rest in rows)
    marked = (replace(each, secret=each.name.endswith("-pass")) for each in parameters)
    return DirectiveGroup(reason, tuple(marked))


# Parameters that Redis 8 and Valkey have added.
NEWER_MOOT: Final = (
    _moot(
        "The node paces its own compaction and prefetching, and has no threads to tune.",
        ("active-defrag-cycle-us", _COUNT, 500),
        ("lookahead", _COUNT, 16),
        ("prefetch-batch-max-size", _COUNT, 16),
        ("events-per-io-thread", _COUNT, 2),
        ("min-io-threads-avoid-copy-reply", _COUNT, 7),
        ("min-string-size-avoid-copy-reply", _MEMORY, 16384),
        ("min-string-size-avoid-copy-reply-threaded", _MEMORY, 65536),
        ("vset-force-single-threaded-execution", _YES_NO, False),
        ("priority-preemptive-poll-interval-us", _COUNT, 2000),
    ),
    _moot(
        "Failovers and slot migrations have their own limits, cluster state is always saved before it counts,"
        " and a removed member stays removed.",
        ("cluster-blacklist-ttl", _LONG, 60),
        ("cluster-config-save-behavior", Choice(("sync", "best-effort")), "sync"),
        ("cluster-manual-failover-timeout", _LONG, 5000),
        ("cluster-slot-migration-handoff-max-lag-bytes", _MEMORY, 1 << 20),
        ("cluster-slot-migration-log-max-len", _LONG, 1000),
        ("cluster-slot-migration-write-pause-timeout", _LONG, 10000),
        ("slot-migration-max-failover-repl-bytes", _TEXT, "0"),
    ),
    _moot(
        "A full sync uses one connection, and the primary keeps the writes that arrive meanwhile.",
        ("dual-channel-replication-enabled", _YES_NO, False),
        ("repl-rdb-channel", _YES_NO, False),
        ("replica-full-sync-buffer-limit", _MEMORY, 0),
    ),
    _moot(
        "No snapshot forks.",
        ("forkless-infrastructure-enabled", _YES_NO, False),
        ("forkless-policy", Choice(("require-fork", "prefer-forkless")), "prefer-forkless"),
    ),
    _moot(
        "Hashes share no field names, and a bitmap is always a string.",
        ("hash-min-template-entries", _LONG, 0),
        ("hash-max-template-entries", _LONG, 0),
        ("hash-rdb-load-min-template-entries", _LONG, 0),
        ("hash-rdb-load-max-template-entries", _LONG, 0),
        ("hash-rdb-load-template-disassembly-threshold", _LONG, 0),
        ("bitmap-default-roaring", _YES_NO, False),
    ),
    _moot(
        "These serve the BACKUP command of Redis. Use `grapevine backup`.",
        ("backupdirname", _TEXT, "backupdir"),
        ("backup-sealed-ttl", _LONG, 0),
    ),
    _moot("Changed certificates are always reloaded.", ("tls-auto-reload-interval", _COUNT, 0)),
    _moot(
        "A snapshot of any newer version loads, unless it has an unknown type.",
        ("rdb-version-check", Choice(("strict", "relaxed")), "relaxed"),
    ),
    _moot("The node always answers as Redis.", ("extended-redis-compatibility", _YES_NO, False)),
    _moot(
        "There are no arrays and no RDMA.",
        ("array-slice-size", _COUNT, 4096),
        ("array-sparse-kmax", _COUNT, 10),
        ("array-sparse-kmin", _COUNT, 5),
        ("rdma-bind", _TEXT, "", OWN_VALUE),
        ("rdma-completion-vector", Integer(-1), -1),
        ("rdma-rx-size", _MEMORY, 1 << 20),
    ),
    _moot(
        "These serve the tests and the debugging of redis-server.",
        ("key-load-delay", Integer(-INT32_MAX), 0),
        ("rdb-key-save-delay", Integer(-INT32_MAX), 0),
        ("use-exit-on-panic", _YES_NO, False),
        ("watchdog-period", _COUNT, 0),
    ),
)
NEWER_IGNORED: Final = (
    _moot(
        "Connections use plain TCP, to which Multipath TCP falls back.",
        ("mptcp", _YES_NO, False),
        ("repl-mptcp", _YES_NO, False),
    ),
    _moot("Each process draws its own seed, so SCAN's order differs among nodes.", ("hash-seed", _TEXT, "")),
    _moot(
        "The node keeps no such statistics.",
        ("cluster-compatibility-sample-ratio", Integer(0, 100), 0),
        ("key-memory-histograms", _YES_NO, False),
    ),
    _moot(
        "The slow log keeps 32 arguments of 128 bytes each.",
        ("slowlog-entry-max-argc", _COUNT, 32),
        ("slowlog-entry-max-string-len", _LONG, 128),
    ),
    _moot(
        "`log-format` decides how times are written.",
        ("log-timestamp-format", Choice(("legacy", "iso8601", "milliseconds")), "legacy"),
    ),
    _moot(
        "The replication stream is not compressed.",
        ("repl-compression", _CODEC, "no"),
        ("repl-compression-max-latency", _COUNT, 100),
    ),
    _moot(
        "HOTKEYS has the form of Redis, which takes its options as arguments.",
        ("hotkeys-top-k", Integer(0, 1000), 0),
        ("hotkeys-sampling-percentage", Integer(1, 100), 1),
        ("hotkeys-window-seconds", Integer(1, 300), 1),
    ),
    _moot("The cache of scripts has fixed limits.", ("maxmemory-scripts", MemoryOrPercent(), 0)),
    _moot("Among replicas the one with the newest data is elected.", ("cluster-replica-priority", _COUNT, 0)),
)
NEWER_NOT_THERE: Final = (
    _not_there(
        "clients and members are told the same address: use cluster-announce-ip, -port and -hostname",
        ("cluster-announce-client-ipv4", "", OWN_VALUE),
        ("cluster-announce-client-ipv6", "", OWN_VALUE),
        ("cluster-announce-client-port", "0", OWN_VALUE),
        ("cluster-announce-client-tls-port", "0", OWN_VALUE),
    ),
    _not_there("load such a file with grapevine restore", ("preload-file", "", OWN_VALUE)),
    _not_there(
        "a process has one certificate: use tls-cert-file and tls-key-file",
        ("tls-alt-cert-file", "", LOCAL_FILE),
        ("tls-alt-key-file", "", LOCAL_FILE),
        ("tls-alt-key-file-pass", "", LOCAL_FILE),
    ),
    _not_there(
        "clients cannot connect by RDMA or Gopher", ("rdma-port", "0", OWN_VALUE), ("gopher-enabled", "no")
    ),
)

MOOT: Final = (
    _moot(
        "The append-only log always begins with a snapshot, obsolete files are deleted at once, and writes"
        " never wait for a rewrite.",
        ("aof-use-rdb-preamble", _YES_NO, True),
        ("aof-disable-auto-gc", _YES_NO, False),
        ("no-appendfsync-on-rewrite", _YES_NO, False),
    ),
    _moot(
        "A replica keeps running if its disk fails, and reports that in `aof_last_write_status`.",
        ("replica-ignore-disk-write-errors", _YES_NO, False),
    ),
    _moot(
        "Large values are always freed in small steps between the requests of clients, whatever removed"
        " them.",
        ("lazyfree-lazy-eviction", _YES_NO, True),
        ("lazyfree-lazy-expire", _YES_NO, True),
        ("lazyfree-lazy-server-del", _YES_NO, True),
        ("lazyfree-lazy-user-del", _YES_NO, True),
        ("lazyfree-lazy-user-flush", _YES_NO, True),
        ("replica-lazy-flush slave-lazy-flush", _YES_NO, True),
    ),
    _moot(
        "The allocator asks for no huge pages (docs/operate/memory.md), and there is no jemalloc to tune.",
        ("jemalloc-bg-thread", _YES_NO, True),
        ("disable-thp", _YES_NO, True),
        ("list-compress-depth", _COUNT, 0),
        fixed=("disable-thp",),
    ),
    _moot(
        "Expiry, rehashing and eviction pace themselves between requests. One thread serves all clients.",
        ("activerehashing", _YES_NO, True),
        ("active-expire-effort", Integer(1, 10), 1),
        ("dynamic-hz", _YES_NO, True),
        ("maxmemory-eviction-tenacity", Integer(0, 100), 10),
        ("io-threads", Integer(1, 256), 1),
        ("io-threads-do-reads", _YES_NO, False),
        fixed=("io-threads", "io-threads-do-reads"),
    ),
    _moot(
        "Among replicas the one with the newest data is elected.",
        ("cluster-replica-validity-factor cluster-slave-validity-factor", _COUNT, 10),
    ),
    _moot(
        "The node keeps its cluster state in `dir`, limits its bus queues itself, and logs members by id"
        " and address.",
        ("cluster-config-file", _TEXT, "nodes.conf"),
        ("cluster-announce-human-nodename", _TEXT, "", OWN_VALUE),
        ("cluster-link-sendbuf-limit", ANY_MEMORY, 0),
        fixed=("cluster-config-file",),
    ),
    _moot(
        "A full sync is diskless, serves all waiting replicas at once, and is paced to keep client latency"
        " low. The backlog is never released.",
        ("repl-diskless-sync", _YES_NO, True),
        ("repl-diskless-sync-delay", _COUNT, 0),
        ("repl-diskless-sync-max-replicas", _COUNT, 0),
        ("repl-disable-tcp-nodelay", _YES_NO, False),
        ("repl-backlog-ttl", _LONG, 0),
        ("rdb-del-sync-files", _YES_NO, False),
    ),
    _moot(
        "Shard channels are served while the cluster is down. Publishers wait while other clients do.",
        ("cluster-allow-pubsubshard-when-down", _YES_NO, True),
    ),
    _moot(
        "The node accepts new connections for half a millisecond of each turn, whatever their number.",
        ("max-new-connections-per-cycle", Integer(1, 1000), 10),
        ("max-new-tls-connections-per-cycle", Integer(1, 1000), 1),
    ),
    _moot(
        "The log never shows keys or values, except what a script writes with `redis.log`.",
        ("hide-user-data-from-log", _YES_NO, True),
    ),
    _moot("OpenSSL chooses the Diffie-Hellman parameters.", ("tls-dh-params-file", _TEXT, "", LOCAL_FILE)),
    _moot(
        "Every payload of RESTORE is checked.",
        ("sanitize-dump-payload", Choice(("no", "yes", "clients")), "yes"),
    ),
    _moot(
        "These configure the logo, process title, crash report and warnings of redis-server. Strings are"
        " always sorted byte by byte.",
        ("always-show-logo", _YES_NO, False),
        ("set-proc-title", _YES_NO, False),
        ("proc-title-template", _TEXT, "{title} {listen-addr} {server-mode}"),
        ("crash-log-enabled", _YES_NO, True),
        ("crash-memcheck-enabled", _YES_NO, True),
        ("ignore-warnings", _TEXT, ""),
        ("locale-collate", _TEXT, ""),
        fixed=("always-show-logo", "set-proc-title"),
    ),
    *NEWER_MOOT,
)

IGNORED: Final = (
    _moot(
        "Set this where you start the node (systemd: OOMScoreAdjust=, CPUAffinity=; choom, taskset).",
        ("oom-score-adj", Choice(("no", "yes", "relative", "absolute")), "no"),
        ("oom-score-adj-values", _TEXT, "0 200 800"),
        ("server-cpulist server_cpulist", _TEXT, "", OWN_VALUE),
        ("bio-cpulist bio_cpulist", _TEXT, "", OWN_VALUE),
        ("aof-rewrite-cpulist aof_rewrite_cpulist", _TEXT, "", OWN_VALUE),
        ("bgsave-cpulist bgsave_cpulist", _TEXT, "", OWN_VALUE),
    ),
    _moot(
        "The kernel chooses the source address and the route of outgoing connections.",
        ("bind-source-addr", _TEXT, "", OWN_VALUE),
        ("socket-mark-id", _LONG, 0),
    ),
    _moot(
        "Modules cannot be loaded, and start-only parameters cannot be changed while the node runs.",
        ("enable-module-command", _GUARD, "no"),
        ("enable-protected-configs", _GUARD, "no"),
    ),
    _moot(
        "A replica starts a full sync if it cannot apply a replicated command.",
        ("propagation-error-behavior", Choice(("ignore", "panic", "panic-on-replicas")), "ignore"),
    ),
    *NEWER_IGNORED,
)

NOT_THERE: Final = (
    _not_there(
        "a replica holds exactly its primary's data: it takes no writes and evicts nothing by itself",
        ("replica-read-only slave-read-only", "yes"),
        ("replica-ignore-maxmemory slave-ignore-maxmemory", "yes"),
    ),
    *NEWER_NOT_THERE,
)

# Directives that are not parameters, each with the reason why it is refused.
DIRECTIVES: Final[Mapping[str, str]] = {
    "loadmodule": "modules cannot be loaded, except that the JSON, Bloom and search modules are built in",
    "sentinel": "a cluster replaces dead primaries by itself (docs/operate/failover.md)",
}
# Matches the files of the built-in modules, as Redis and Valkey name them.
_BUILT_IN_MODULE: Final = re.compile(
    r"(.*/)?(lib)?(re|redis|redi|valkey[_-]?)?(json|bloom|search)\.(so|dylib)", re.IGNORECASE
)
# The packages of Redis 8 load it for everybody. Its keys in a snapshot are still refused.
_TIME_SERIES_MODULE: Final = re.compile(r"(.*/)?(lib)?redistimeseries\.(so|dylib)", re.IGNORECASE)
# Redis 7 ignores these too.
OUTDATED: Final = frozenset({"list-max-ziplist-entries", "list-max-ziplist-value", "lua-replicate-commands"})

# The sections of docs/reference/parameters.md.
BY_TASK: Final[Mapping[str, tuple[Parameter, ...]]] = {
    "Run a process": (*PROCESS_PARAMETERS, *SERVICE_PARAMETERS),
    "Limit client connections": CLIENT_PARAMETERS,
    "Limit memory and evict keys": MEMORY_PARAMETERS,
    "Tune the encoding of collections": ENCODING_PARAMETERS,
    "Limit scripts": SCRIPT_PARAMETERS,
    "Monitor": MONITORING_PARAMETERS,
    "Replicate": REPLICATION_PARAMETERS,
    "Compact memory": COMPACTION_PARAMETERS,
    "Share a cache": NAMESPACE_PARAMETERS,
    "Compress values": COMPRESSION_PARAMETERS,
    "Keep cold values on disk": TIERING_PARAMETERS,
    "Protect acknowledged writes": DURABILITY_PARAMETERS,
    "Form a cluster": CLUSTER_PARAMETERS,
    "Tune failover": FAILOVER_PARAMETERS,
    "Route and proxy clients": ROUTER_PARAMETERS,
    "Serve memcached clients": MEMCACHED_PARAMETERS,
    "Control access": SECURITY_PARAMETERS,
    "Encrypt connections": TLS_PARAMETERS,
    "Keep data on disk": PERSISTENCE_PARAMETERS,
    "Schedule backups": BACKUP_PARAMETERS,
    "Notify clients of changes": MESSAGE_PARAMETERS,
    "Size Bloom filters and JSON documents": MODULE_PARAMETERS,
}

EFFECTIVE_PARAMETERS: Final = tuple(each for table in BY_TASK.values() for each in table)

EVERY_PARAMETER: Final = (
    *EFFECTIVE_PARAMETERS,
    *(each for group in (*MOOT, *IGNORED, *NOT_THERE) for each in group.parameters),
)

# No command prints their values: whoever knows the new name of a command can run it.
UNPRINTED: Final = frozenset({"rename-commands", *(each.name for each in EVERY_PARAMETER if each.secret)})

BY_ANY_NAME: Final[Mapping[str, Parameter]] = {
    name: parameter
    for parameter in EVERY_PARAMETER
    for name in (parameter.name, parameter.alias)
    if name
}  # fmt: skip

# The valid first words of a configuration line or a command-line option.
FIRST_WORDS: Final = frozenset({*BY_ANY_NAME, *DIRECTIVES, *OUTDATED, *RETIRED, "include", "user"})


def instead_of_module(path: str) -> str:
    """What clients get in place of the module in this file; '' if its `loadmodule` is refused."""
    if _TIME_SERIES_MODULE.fullmatch(path):
        return "There are no time series, so the TS commands fail"
    return "The built-in commands take its place" if _BUILT_IN_MODULE.fullmatch(path) else ""
