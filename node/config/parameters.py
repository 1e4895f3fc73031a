"""The parameters of a node, as a table: name, kind, default, limits, and what each is for.

Names are Redis's where Redis has the parameter, so that `CONFIG GET` and existing files work. Only what
takes effect is listed; `redis_conf.py` gathers all tables and adds the rest of a redis.conf.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

from node.config.parameter_kinds import (
    ANY_MEMORY,
    INT32_MAX,
    INT64_DIGITS,
    INT64_MAX,
    OWN_VALUE,
    BadSize,
    BadValue,
    Choice,
    DatabaseNumbers,
    Endpoint,
    HostAndPort,
    Integer,
    Kind,
    Limits,
    Memory,
    MemoryOrAuto,
    MemoryOrPercent,
    NamePairs,
    Only,
    OutputLimit,
    OutputLimits,
    Parameter,
    Percentiles,
    Unsupported,
    Value,
    YesNo,
    YesOrVariants,
    parse_memory,
)

# Re-exported: callers may import these from either module.
__all__ = [
    "INT32_MAX", "INT64_DIGITS", "INT64_MAX", "BadSize", "BadValue", "Choice", "HostAndPort", "Integer",
    "Kind", "Limits", "Memory", "MemoryOrAuto", "MemoryOrPercent", "NamePairs", "Only",
    "OutputLimit", "OutputLimits", "Parameter", "Percentiles", "Unsupported", "Value", "YesNo",
    "parse_memory",
]  # fmt: skip

_YES_NO = YesNo()
_TEXT = Kind()
_PORT = Integer(0, 65535)

# The policies of the engine's evictor; a test keeps the two lists equal.
EVICTION_POLICIES = (
    "noeviction",
    "allkeys-lru",
    "volatile-lru",
    "allkeys-lrm",
    "volatile-lrm",
    "allkeys-lfu",
    "volatile-lfu",
    "allkeys-random",
    "volatile-random",
    "volatile-ttl",
    "allkeys-s3fifo",
    "volatile-s3fifo",
)

# Redis's log levels, each with the lowest Python level that it logs.
LOG_LEVELS: Mapping[str, int] = {
    "debug": logging.DEBUG,
    "verbose": logging.INFO,
    "notice": logging.INFO,
    "warning": logging.WARNING,
    "nothing": logging.CRITICAL + 1,
}

# The limits of the data types, such as the sizes up to which a collection keeps its compact encoding.
COLLECTION_LIMITS = (
    "hash-max-listpack-entries",
    "hash-max-listpack-value",
    "set-max-intset-entries",
    "set-max-listpack-entries",
    "set-max-listpack-value",
    "zset-max-listpack-entries",
    "zset-max-listpack-value",
    "list-max-listpack-size",
    "stream-node-max-bytes",
    "stream-node-max-entries",
    "stream-idmp-duration",
    "stream-idmp-maxsize",
    "hll-sparse-max-bytes",
)

PROCESS_PARAMETERS = (
    Parameter(
        "port", _PORT, 6379, runtime=False, per_process=True,
        doc="TCP port for clients. 0: none if there is a `tls-port` or a Unix socket, else any free port.",
    ),
    Parameter(
        "bind", _TEXT, "127.0.0.1", runtime=False,
        doc="Addresses to listen on, separated by spaces. `*` means all IPv4 addresses, `::*` all IPv6"
        " addresses. An address with a leading `-` is skipped if the machine does not have it. By default"
        " only this machine can connect, because a new node has no password.",
    ),
    Parameter(
        "member-bind", _TEXT, "", runtime=False, grapevine_only=True,
        doc="Narrows `bind` for the ports that the clients of a proxy or of memcached do not need: the"
        " cluster bus, a router's own port, and `port` and `tls-port` except with `router-mode proxy`."
        " Empty: `bind`, but 127.0.0.1 under `grapevine up --drop-in` and `--engine memcached`.",
    ),
    Parameter(
        "dir", _TEXT, ".", runtime=False, per_process=True,
        doc="Directory for all files that the node writes. A member needs its own. Stand-alone nodes can"
        " share one if each has its own `dbfilename`, and with an AOF its own `appenddirname` or"
        " `appendfilename`.",
    ),
    Parameter(
        "databases", Integer(1, 16384), 16, runtime=False, compared=True,
        doc="Number of databases for SELECT. In a cluster, use the same value on all nodes and routers;"
        " cluster clients can select only the sharded ones (`spread-databases`).",
    ),
    Parameter(
        "hz", Integer(0, INT32_MAX, taken=(1, 500)), 10, unit="1/s", compared=False,
        doc="How often per second background work runs (active expiry, closing idle clients).",
    ),
    Parameter(
        "loglevel", Choice(tuple(LOG_LEVELS)), "notice", compared=False,
        doc="Lowest severity that is logged. `verbose` is the same as `notice`."
        " `warning` keeps the audit lines.",
    ),
    Parameter(
        "log-format", Choice(("legacy", "json", "logfmt")), "legacy", compared=False,
        doc="Format of log lines. `legacy` is plain text. `json` and `logfmt` have the fields timestamp,"
        " level, logger, pid and message.",
    ),
    Parameter(
        "logfile", _TEXT, "", runtime=False, per_process=True,
        doc="Log to this file instead of standard error. You can move it at any time (logrotate).",
    ),
    Parameter(
        "daemonize", _YES_NO, False, runtime=False, per_process=True,
        doc="Run in the background. The command returns at once, and the log is discarded unless `logfile`"
        " is set. Use `no` under a service manager.",
    ),
    Parameter(
        "pidfile", _TEXT, "", runtime=False, per_process=True,
        doc="File that holds the process id while the process runs. Empty: no file, even with `daemonize`.",
    ),
    Parameter(
        "shutdown-timeout", Integer(0), 5, unit="s",
        doc="How long a node waits at shutdown for its replicas to catch up, and a router for its clients to"
        " get their replies.",
    ),
)  # fmt: skip

CLIENT_PARAMETERS = (
    Parameter(
        "maxclients", Integer(1, 4294967295, taken=(1, INT32_MAX)), 10000, unit="connections",
        doc="Maximum number of connections. An idle connection costs a file descriptor and a few KB. A"
        " router does not count its connections to nodes. Members and administrators still get in"
        " (docs/operate/troubleshooting.md).",
    ),
    Parameter(
        "maxclients-reserved", Integer(0, 4294967295, taken=(0, INT32_MAX)), 0, unit="connections",
        doc="The part of `maxclients` that only clients from `priority-subnets` may use. A router's primary"
        " and reader endpoints reserve nothing.",
    ),
    Parameter(
        "timeout", Integer(0), 0, unit="s",
        doc="Close a client connection after this idle time. Replicas, subscribers and blocked clients are"
        " exempt. 0: never.",
    ),
    Parameter(
        "tcp-keepalive", Integer(0), 300, unit="s",
        doc="Idle time before the kernel sends keepalive probes. Applies to new client connections. 0: off.",
    ),
    Parameter(
        "tcp-backlog", Integer(0), 511, unit="connections", runtime=False,
        doc="Length of the kernel's queue of connections that wait to be accepted. net.core.somaxconn caps"
        " it.",
    ),
    Parameter(
        "proto-max-bulk-len", Memory(1 << 20), 512 << 20, unit="bytes",
        doc="Maximum size of one argument.",
    ),
    Parameter(
        "client-query-buffer-limit", Memory(1 << 20), 1 << 30, unit="bytes",
        doc="Maximum input of one client that waits to be executed.",
    ),
    Parameter(
        "client-output-buffer-limit", Limits(),
        {
            "normal": OutputLimit(0, 0, 0),
            "slave": OutputLimit(256 << 20, 64 << 20, 60),
            "pubsub": OutputLimit(32 << 20, 8 << 20, 60),
        },
        doc="Limits on a client's unread replies, by client class: hard limit, soft limit, and seconds"
        " allowed above the soft limit. 0: no limit.",
    ),
    Parameter(
        "look-before-sleep-us", Integer(0, 200), 0, unit="us", grapevine_only=True, compared=False,
        doc="Maximum time that the node polls busy clients before it sleeps. 0: no polling. Polling saves"
        " clients the latency of a wake-up and costs CPU time: try 48 if the node has a core of its own and"
        " no CPU quota.",
    ),
    Parameter(
        "close-on-replica-write", _YES_NO, False, grapevine_only=True,
        doc="Close a connection after a replica has refused its write, so that the client reconnects and"
        " finds the new primary.",
    ),
)  # fmt: skip

MEMORY_PARAMETERS = (
    Parameter(
        "maxmemory", ANY_MEMORY, 0, unit="bytes",
        doc="Memory limit for keys, values and search indexes. At the limit the node follows"
        " `maxmemory-policy`. 0: no limit.",
    ),
    Parameter(
        "memory-limit", MemoryOrAuto(), -1, unit="bytes", grapevine_only=True, not_shared=OWN_VALUE,
        doc="Memory limit for the whole process (docs/operate/memory.md). `auto`: the limit of its cgroup or"
        " container, or else 15/16 of the machine's memory. 0: no limit.",
    ),
    Parameter(
        "maxmemory-clients", MemoryOrPercent(), 0, unit="bytes",
        doc="Memory limit for all clients together (docs/operate/memory.md). Above it the largest clients"
        " are closed. A percentage refers to `maxmemory`, or to `memory-limit` if that is 0. Values below"
        " 128kb count as 128kb. 0: no limit.",
    ),
    Parameter(
        "maxmemory-policy", Choice(EVICTION_POLICIES), "volatile-lru",
        doc="Which keys the node evicts at `maxmemory` (docs/operate/memory.md). `s3fifo` keeps scans from"
        " displacing popular keys; the others work as in Redis. `noeviction` refuses writes that could need"
        " memory. With `--engine memcached` the default is `allkeys-s3fifo`.",
    ),
    Parameter(
        "maxmemory-samples", Integer(1, 64), 16,
        doc="Number of keys in a sample for eviction. More find colder keys; each costs a memory access.",
    ),
    Parameter(
        "hit-ratio-forecast", _YES_NO, True, grapevine_only=True,
        doc="Follow a sample of the keys, so that INFO hitratio can show the hit ratio at other memory sizes"
        " and the reasons for misses.",
    ),
    Parameter(
        "lfu-log-factor", Integer(0, INT32_MAX), 10, unit="uses",
        doc="How slowly an LFU counter grows: the next increment takes about (counter - 5) x this many"
        " accesses. With 10 the counter saturates at about a million accesses.",
    ),
    Parameter(
        "lfu-decay-time", Integer(0, INT32_MAX), 1, unit="min",
        doc="Idle time after which an LFU counter drops by one. 0: never.",
    ),
)  # fmt: skip

ENCODING_PARAMETERS = (
    Parameter(
        "hash-max-listpack-entries", Integer(0, INT64_MAX), 512, unit="fields",
        alias="hash-max-ziplist-entries",
        doc="A hash with more fields becomes a hash table, which takes about 20 bytes more per field and"
        " finds any field in constant time. Applies when a hash grows.",
    ),
    Parameter(
        "hash-max-listpack-value", Memory(0), 64, unit="bytes",
        alias="hash-max-ziplist-value",
        doc="A hash with a longer field or value becomes a hash table.",
    ),
    Parameter(
        "set-max-intset-entries", Integer(0, INT64_MAX), 512, unit="members",
        doc="A set of integers with more members becomes a hash table.",
    ),
    Parameter(
        "set-max-listpack-entries", Integer(0, INT64_MAX), 128, unit="members",
        doc="A set with more members, not all of them integers, becomes a hash table.",
    ),
    Parameter(
        "set-max-listpack-value", Integer(0, INT64_MAX), 64, unit="bytes",
        doc="A set with a longer member becomes a hash table.",
    ),
    Parameter(
        "zset-max-listpack-entries", Integer(0, INT64_MAX), 128, unit="members",
        alias="zset-max-ziplist-entries",
        doc="A sorted set with more members becomes a hash table with an ordered index.",
    ),
    Parameter(
        "zset-max-listpack-value", Memory(0), 64, unit="bytes",
        alias="zset-max-ziplist-value",
        doc="A sorted set with a longer member becomes a hash table with an ordered index.",
    ),
    Parameter(
        "list-max-listpack-size", Integer(-INT32_MAX - 1, INT32_MAX), -2, unit="items",
        alias="list-max-ziplist-size",
        doc="Size of one chunk of a list: a number of items, or -1 to -5 for 4, 8, 16, 32 or 64 KiB.",
    ),
    Parameter(
        "stream-node-max-bytes", Memory(0), 4096, unit="bytes",
        doc="Maximum size of one chunk of a stream. Approximate trimming drops whole chunks. 0: no limit.",
    ),
    Parameter(
        "stream-node-max-entries", Integer(0, INT64_MAX), 100, unit="entries",
        doc="Maximum number of entries in one chunk of a stream. 0: no limit.",
    ),
    Parameter(
        "stream-idmp-duration", Integer(1, 86_400), 100, unit="s",
        doc="How long a stream keeps an idempotent id (docs/use/streams.md).",
    ),
    Parameter(
        "stream-idmp-maxsize", Integer(1, 10_000), 100, unit="entries",
        doc="Maximum number of idempotent ids that a stream keeps for each producer.",
    ),
    Parameter(
        "hll-sparse-max-bytes", Memory(0), 3000, unit="bytes",
        doc="A HyperLogLog becomes dense (12 KB) when its sparse form exceeds this size. A higher value"
        " saves memory and slows PFADD.",
    ),
)  # fmt: skip

SCRIPT_PARAMETERS = (
    Parameter(
        "busy-reply-threshold", Integer(0, INT64_MAX), 5000, unit="ms", alias="lua-time-limit",
        doc="After a script has run this long, other clients get a BUSY error, and SCRIPT KILL can stop the"
        " script. 0: never.",
    ),
    Parameter(
        "script-memory-limit", Memory(1 << 20), 256 << 20, unit="bytes", grapevine_only=True,
        doc="Memory limit for all scripts and functions together, separate from `maxmemory`.",
    ),
)  # fmt: skip

MONITORING_PARAMETERS = (
    Parameter(
        "slowlog-log-slower-than", Integer(-1, INT64_MAX), 10000, unit="us",
        alias="commandlog-execution-slower-than", compared=False,
        doc="Commands that take at least this long enter the slow log (SLOWLOG GET). At 1000 and above, up"
        " to sixteen simple commands of a pipeline are timed together, and their entry is marked"
        " accordingly. 0: log every command, which makes fast commands several times slower. -1: off.",
    ),
    Parameter(
        "slowlog-max-len", Integer(0, INT64_MAX), 128, unit="calls",
        alias="commandlog-slow-execution-max-len", compared=False,
        doc="Number of entries in the slow log. Each keeps up to 4 KB of arguments.",
    ),
    Parameter(
        "commandlog-request-larger-than", Integer(-1, INT64_MAX), 1 << 20, unit="bytes", compared=False,
        doc="Requests of at least this size enter the log `large-request` of COMMANDLOG. -1: off.",
    ),
    Parameter(
        "commandlog-large-request-max-len", Integer(0, INT64_MAX), 128, unit="calls", compared=False,
        doc="Number of entries in the log of large requests.",
    ),
    Parameter(
        "commandlog-reply-larger-than", Integer(-1, INT64_MAX), 1 << 20, unit="bytes", compared=False,
        doc="Replies of at least this size enter the log `large-reply` of COMMANDLOG. -1: off.",
    ),
    Parameter(
        "commandlog-large-reply-max-len", Integer(0, INT64_MAX), 128, unit="calls", compared=False,
        doc="Number of entries in the log of large replies.",
    ),
    Parameter(
        "latency-monitor-threshold", Integer(0, INT64_MAX), 0, unit="ms", compared=False,
        doc="LATENCY HISTORY records commands that take at least this long, the slowest of each second. 0:"
        " off.",
    ),
    Parameter(
        "latency-tracking", _YES_NO, True, compared=False,
        doc="Keep a latency histogram per command, for LATENCY HISTOGRAM and INFO latencystats. Each takes 3"
        " KB.",
    ),
    Parameter(
        "latency-tracking-info-percentiles", Percentiles(), "50 99 99.9", unit="%", compared=False,
        doc="Percentiles that INFO latencystats shows, separated by spaces. Each is accurate to 12.5%.",
    ),
    Parameter(
        "cluster-slot-stats-enabled", YesOrVariants(("cpu", "net", "mem")), False, compared=False,
        doc="Measure CPU time and network traffic per slot, for CLUSTER SLOT-STATS. Each command is then"
        " timed separately, which costs a few percent of throughput.",
    ),
    Parameter(
        "http-port", _PORT, 0, runtime=False, grapevine_only=True,
        doc="HTTP port for /metrics (Prometheus), /healthz and /readyz. A router also serves the web console"
        " there, at /console. 0: off.",
    ),
)  # fmt: skip

_DISKLESS_LOAD_WORDS = ("auto", "disabled", "on-empty-db", "swapdb", "flush-before-load")

REPLICATION_PARAMETERS = (
    Parameter(
        "replicaof", HostAndPort(), "", runtime=False, alias="slaveof",
        doc="Host and port of the primary that a stand-alone node follows. The command `REPLICAOF` changes"
        " it, and `CONFIG REWRITE` writes it to the file. If the command line names the primary"
        " (`--replica-of`), a later `REPLICAOF` holds across restarts until the command line changes.",
    ),
    Parameter(
        "repl-backlog-size", Memory(1), 1 << 20, unit="bytes",
        doc="Size of the replication backlog. Multiply the write rate (bytes per second) by the longest"
        " disconnection that should not need a full sync. Values under 16 KB count as 16 KB.",
    ),
    Parameter(
        "repl-diskless-load",
        Choice(_DISKLESS_LOAD_WORDS, {"flushdb": "flush-before-load"}), "auto",
        doc="Where a replica puts the snapshot of a full sync. `auto` keeps the old data until the snapshot"
        " has arrived: it loads the snapshot beside that data if `memory-limit` allows for both, and"
        " otherwise receives it into a file in `dir` first (docs/reference/replication.md). The others are as"
        " in Redis: `disabled` always uses the file, `on-empty-db` uses it if the replica has keys, and"
        " `swapdb` always holds both copies in memory. `flush-before-load` (or `flushdb`) deletes the old"
        " data first, so a failed sync leaves the replica empty.",
    ),
    Parameter(
        "repl-assumed-version", Choice(("7.2", "7.4", "8.6")), "7.2", grapevine_only=True,
        doc="Oldest version among the Redis replicas, which do not report theirs. The node refuses a replica"
        " while it holds data that this version cannot load (docs/reference/compatibility.md).",
    ),
    Parameter(
        "repl-throttling-enabled", _YES_NO, True, grapevine_only=True,
        doc="Slows down writing clients while a replica, or the target of a slot move, makes progress but"
        " has filled half of `client-output-buffer-limit replica` (docs/reference/replication.md). With `no`,"
        " it is dropped at the limit and starts again. Valkey's default is `no`.",
    ),
    Parameter(
        "repl-timeout", Integer(1), 60, unit="s",
        doc="A replication link times out after this long without traffic.",
    ),
    Parameter(
        "repl-ping-replica-period", Integer(1), 10, unit="s", alias="repl-ping-slave-period",
        doc="Interval at which a primary pings its replicas in the replication stream. If it is not below"
        " `repl-timeout`, a third of that applies.",
    ),
    Parameter(
        "replica-serve-stale-data", _YES_NO, True, alias="slave-serve-stale-data",
        doc="Serve reads from a complete copy while the link to the primary is down. With `no` they get"
        " MASTERDOWN.",
    ),
    Parameter(
        "replica-announce-ip", _TEXT, "", alias="slave-announce-ip", not_shared=OWN_VALUE, per_process=True,
        doc="Address that the primary lists for this replica in INFO and ROLE, from the next connection on"
        " (NAT, containers). Empty: `cluster-announce-ip`, or else the source address.",
    ),
    Parameter(
        "replica-announce-port", _PORT, 0, alias="slave-announce-port", not_shared=OWN_VALUE,
        per_process=True,
        doc="The same for the port. 0: the port that it listens on.",
    ),
    Parameter(
        "replica-announced", _YES_NO, True, not_shared=OWN_VALUE,
        doc="Shown in INFO. With `no`, Redis Sentinel hides this replica from clients; a router does not.",
    ),
    Parameter(
        "import-mode", _YES_NO, False,
        doc="Suspend expiry and eviction while a tool replays another server's writes. Only connections with"
        " CLIENT IMPORT-SOURCE ON see expired keys. Writes fail above `maxmemory`.",
    ),
)  # fmt: skip

DURABILITY_PARAMETERS = (
    Parameter(
        "min-replicas-to-write", Integer(0), 0, unit="replicas", alias="min-slaves-to-write",
        doc="Refuse writes while fewer replicas than this are within `min-replicas-max-lag`. 0: off.",
    ),
    Parameter(
        "min-replicas-max-lag", Integer(0), 10, unit="s", alias="min-slaves-max-lag",
        doc="A replica counts for `min-replicas-to-write` if it has acknowledged within this time. 0 turns"
        " that check off.",
    ),
    Parameter(
        "write-durability", Choice(("async", "quorum", "fsync")), "async", grapevine_only=True,
        doc="When a write is acknowledged (docs/operate/durability.md). `quorum` needs a cluster, and"
        " `fsync` also `appendonly yes`. Use the same value on all nodes of a shard.",
    ),
    Parameter(
        "write-quorum", Integer(1, 6), 2, unit="copies", grapevine_only=True,
        doc="Minimum size of the in-sync set, including the primary, with `write-durability` quorum or"
        " fsync. With fewer copies the primary refuses writes (NOREPLICAS). If a required replica has"
        " disconnected, writes first wait for it, for up to 90 % of `router-timeout-ms`. With a value of N,"
        " acknowledged writes survive the loss of N - 1 copies at once.",
    ),
    Parameter(
        "write-quorum-timeout-ms", Integer(50, 60000), 500, unit="ms", grapevine_only=True,
        doc="With `write-durability` quorum or fsync, a replica that does not acknowledge within this time"
        " is voted out of the in-sync set. Writes wait until then. A lower value shortens such stalls, but"
        " also removes replicas that are only busy.",
    ),
)  # fmt: skip

CLUSTER_PARAMETERS = (
    Parameter(
        "zone", _TEXT, "", alias="availability-zone", grapevine_only=True, not_shared=OWN_VALUE,
        doc="Failure domain of this node, such as a rack (docs/operate/scaling.md).",
    ),
    Parameter(
        "machine", _TEXT, "", grapevine_only=True, not_shared=OWN_VALUE,
        doc="Name of the machine that runs this process: the failure domain within its `zone`. If it is"
        " empty, the announced IP address stands for the machine. In a container with an address of its own,"
        " give the host's name, or `unknown` (docs/operate/scaling.md).",
    ),
    Parameter(
        "cluster-enabled", _YES_NO, False, runtime=False, per_process=True,
        doc="Run as a member of a cluster, with slots, gossip and automatic failover.",
    ),
    Parameter(
        "join", _TEXT, "", runtime=False, grapevine_only=True, per_process=True,
        doc="Members of the cluster to join, as `host:port` with their client ports, separated by commas or"
        " spaces. Add `@bus-port` for a member with a `cluster-port`. All members can have the same list, and"
        " start in any order (docs/operate/several-machines.md). Every address of a name is tried, also"
        " later while a member is missing. Empty: this member starts a new cluster.",
    ),
    Parameter(
        "spread-databases", DatabaseNumbers(), "", grapevine_only=True,
        doc="The sharded (spread) databases of a cluster, such as `1` or `0 2`, or `none`. Each of the"
        " others is unsharded (whole): it lives on one shard, where any keys go together"
        " (docs/use/databases.md). Change it with `grapevine database`. Empty: database 0 is sharded.",
    ),
    Parameter(
        "spread-databases-limit", Integer(1, 1024), 1, runtime=False, grapevine_only=True, compared=True,
        doc="Only the databases below this number can be sharded (spread). Use the same value on all nodes."
        " `grapevine up`, `apply`, `setup` and the chart give new clusters 16.",
    ),
    Parameter(
        "cluster-databases", Integer(1, 1024), 1, runtime=False, compared=True,
        doc="While `spread-databases` is empty, the databases below this number are sharded, as in Valkey. It"
        " also raises `spread-databases-limit`. Use the same value on all nodes and routers.",
    ),
    Parameter(
        "replication-group", _YES_NO, False, runtime=False, grapevine_only=True, per_process=True,
        doc="Run as a member of a replication group, which fails over like a cluster but looks like a"
        " stand-alone Redis (docs/use/replication-groups.md). Ignored with `cluster-enabled`.",
    ),
    Parameter(
        "cluster-announce-ip", _TEXT, "", not_shared=OWN_VALUE,
        doc="Address announced to clients and members, if it differs from the listening address (NAT,"
        " containers). Empty: the first address of `bind` that other machines can reach; for 0.0.0.0, the"
        " address of the outgoing interface. For `grapevine up`, see docs/operate/one-machine.md.",
    ),
    Parameter(
        "cluster-announce-port", _PORT, 0, not_shared=OWN_VALUE, per_process=True,
        doc="Port announced to clients. 0: `port`.",
    ),
    Parameter(
        "cluster-announce-bus-port", _PORT, 0, not_shared=OWN_VALUE, per_process=True,
        doc="Cluster bus port announced to members. 0: the port on which the bus listens.",
    ),
    Parameter(
        "cluster-announce-hostname", _TEXT, "", not_shared=OWN_VALUE,
        doc="Host name announced to clients in addition to the address, for TLS or the DNS of a container"
        " platform. It may contain letters, digits, hyphens and dots.",
    ),
    Parameter(
        "cluster-preferred-endpoint-type", Choice(("ip", "hostname", "unknown-endpoint")), "ip",
        doc="How MOVED, ASK, CLUSTER SLOTS and CLUSTER SHARDS name a member. `ip`: by its address."
        " `hostname`: by its `cluster-announce-hostname`, or by its address if it has none."
        " `unknown-endpoint`: by port only, so the client reuses the host that it is connected to.",
    ),
    Parameter(
        "cluster-port", _PORT, 0, runtime=False, per_process=True,
        doc="Port of the cluster bus (gossip), UDP and TCP. 0: `port` + 10000.",
    ),
)  # fmt: skip

FAILOVER_PARAMETERS = (
    Parameter(
        "cluster-require-full-coverage", _YES_NO, True,
        doc="Refuse all commands with keys while any slot has no owner; with `no`, refuse only those for"
        " that slot. With `yes`, cluster_state is `fail` while a slot has no owner, or its primary is dead"
        " and not yet replaced.",
    ),
    Parameter(
        "replica-priority", Integer(0), 100, unit="rank", alias="slave-priority", not_shared=OWN_VALUE,
        doc="0: never promote this replica, except by CLUSTER FAILOVER on it"
        " (docs/operate/failover.md). Other values matter only to Redis Sentinel: the cluster elects the"
        " replica with the newest data.",
    ),
    Parameter(
        "cluster-replica-no-failover", _YES_NO, False, alias="cluster-slave-no-failover", compared=False,
        doc="`yes` is the same as `replica-priority 0`.",
    ),
    Parameter(
        "cluster-allow-replica-migration", _YES_NO, True,
        doc="Let this replica move automatically to a primary that owns slots and has no replica left, or"
        " to keep the copies of a shard apart (docs/operate/scaling.md).",
    ),
    Parameter(
        "cluster-migration-barrier", Integer(0), 1, unit="replicas",
        doc="A replica migrates only if its primary keeps at least this many replicas. 0: the last replica"
        " may leave too.",
    ),
    Parameter(
        "cluster-allow-reads-when-down", _YES_NO, False,
        doc="Serve reads of this node's slots while the cluster is down. They may be stale.",
    ),
    Parameter(
        "probe-interval-ms", Integer(10, 60000), 400, unit="ms", runtime=False,
        grapevine_only=True, compared=True,
        doc="Interval at which a member probes one random other member. Detecting a failure takes about this"
        " interval plus the probe timeout plus the suspicion time.",
    ),
    Parameter(
        "probe-timeout-ms", Integer(5, 60000), 100, unit="ms", runtime=False, grapevine_only=True,
        doc="How long a member waits for the reply to a probe before it asks others to probe too. Use three"
        " times the p99 round-trip time. Must be shorter than `probe-interval-ms`.",
    ),
    Parameter(
        "lease-ms", Integer(100, 600000), 1000, unit="ms", runtime=False, grapevine_only=True, compared=True,
        doc="A primary holds clients after this long without contact with a majority of the voters. A frozen"
        " or partitioned primary is replaced only when its lease has expired, so a short lease gives fast"
        " failover and a long one tolerates a bad network. The lease is renewed after two fifths of this"
        " time; below 1000, a pause of half a second may stop a primary for one round trip. Members may have"
        " different values. Must be at least 2 x `probe-interval-ms`.",
    ),
    Parameter(
        "failover-patience-ms", Integer(0, 600000), 3000, unit="ms", grapevine_only=True,
        doc="A pause or network partition of up to this length causes no failover and no full sync. A"
        " silent primary is replaced this much later than `lease-ms` allows. There is no such wait for a"
        " process that has ended, or with `write-durability quorum` or `fsync`, where a failover loses"
        " nothing.",
    ),
    Parameter(
        "cluster-node-timeout", Integer(0, INT64_MAX), 15000, unit="ms", compared=False,
        doc="How long clients wait at a member that has lost contact with a majority of the voters. Then they"
        " get `CLUSTERDOWN`, or are disconnected. At a primary they wait for `lease-ms` at least. Unlike in"
        " Redis, it does not delay a failover.",
    ),
    Parameter(
        "missing-copy-timeout-ms", Integer(0), 60000, unit="ms", grapevine_only=True,
        doc="A node that restarted without data, or with a snapshot that may be old, waits this long for"
        " unreachable nodes that may have more. Then the shard goes on without their copies"
        " (docs/operate/failover.md). 0: no limit.",
    ),
)  # fmt: skip

ROUTER_PARAMETERS = (
    Parameter(
        "router-mode", Choice(("redirect", "proxy")), "redirect", runtime=False, grapevine_only=True,
        doc="How a router handles commands with keys. `redirect` sends the client to the node that owns the"
        " key. `proxy` forwards the command, so clients without cluster support see one server.",
    ),
    Parameter(
        "router-proxy-port", _PORT, 0, runtime=False, grapevine_only=True,
        doc="A second port of a router, which forwards commands in any `router-mode`. It uses TLS if the"
        " router has no plain `port`. 0: off.",
    ),
    Parameter(
        "router-local-port", _PORT, 0, runtime=False, grapevine_only=True,
        doc="A port of the proxy for applications on the router's host. It listens on 127.0.0.1 and ::1"
        " without TLS, whatever `bind` says. While another server has the port, the router runs without it,"
        " and takes it when it is free. Only a host's first router does. It needs `router-mode proxy` or"
        " `router-proxy-port`. 0: off.",
    ),
    Parameter(
        "router-local-config", _TEXT, "", runtime=False, grapevine_only=True,
        doc="The redis.conf of a server that this router replaces. As with `router-local-port`, the router"
        " takes over its `port` at the loopback addresses, its `unixsocket`, and its `tls-port` with its"
        " `bind` and TLS lines. Only a host's first router does. It needs `router-mode proxy` and"
        " `router-hide-cluster yes`. Empty: off.",
    ),
    Parameter(
        "router-own-port", _PORT, 0, runtime=False, grapevine_only=True, per_process=True,
        doc="Lets the routers of one machine share their ports for clients (docs/operate/routers.md)."
        " Members and tools then reach this router at this port. It uses TLS with `tls-cluster`, or if the"
        " router has no plain `port`. Each router also needs its own `cluster-port`. 0: it shares no ports.",
    ),
    Parameter(
        "router-votes", _YES_NO, True, runtime=False, grapevine_only=True, per_process=True,
        doc="Whether the cluster may choose this router as a voter. Of the routers that share a machine's"
        " ports, only the first has `yes`. Those on an application's host have `no`.",
    ),
    Parameter(
        "router-hide-cluster", _YES_NO, False, runtime=False, grapevine_only=True,
        doc="The proxy answers `CLUSTER` and `INFO cluster` as a stand-alone Redis does, for software that"
        " refuses a cluster or adapts to one. Cluster clients then need a node (docs/reference/drop-in.md).",
    ),
    Parameter(
        "router-proxy-address", Endpoint(), "", grapevine_only=True,
        doc="The `host:port` that the port for non-cluster clients gives as its own in CLUSTER SLOTS, SHARDS"
        " and NODES, such as that of a load balancer. `router-reader-port` gives the same host. Empty: the"
        " address at which the connection arrived (docs/reference/proxy.md).",
    ),
    Parameter(
        "router-timeout-ms", Integer(100, 600000), 10000, unit="ms", grapevine_only=True,
        doc="At the proxy, how long a request waits for a node's reply, including failovers and slot"
        " migrations, but not a long script or a stalled primary. After that the client is disconnected."
        " Give nodes and routers the same value.",
    ),
    Parameter(
        "router-split-batches", _YES_NO, False, grapevine_only=True,
        doc="In a sharded database, the proxy splits a simple transaction by slot (docs/use/databases.md), so"
        " other clients may see a part of it. `no`: it fails with `CROSSSLOT`, like any other with keys of"
        " several slots.",
    ),
    Parameter(
        "router-hot-key-ms", Integer(0, 1000), 0, unit="ms", grapevine_only=True,
        doc="With `router-mode proxy`, how long a router may answer GET of a hot key from its own cache"
        " (docs/use/tags.md). 0: off.",
    ),
    Parameter(
        "hot-key-replica-ms", Integer(0, 10000), 0, unit="ms", grapevine_only=True,
        doc="How long replicas may serve reads of a hot key without contact with the primary. Reads may be"
        " this stale. Routers with `router-mode proxy` spread such reads over the replicas. 0: only the"
        " primary serves them.",
    ),
    Parameter(
        "router-primary-port", _PORT, 0, runtime=False, grapevine_only=True,
        doc="Router port that forwards connections to the current primary, for clients without cluster"
        " support. The cluster must have one shard. 0: off.",
    ),
    Parameter(
        "router-reader-port", _PORT, 0, runtime=False, grapevine_only=True,
        doc="Router port that forwards connections to a replica, preferably in the router's zone, or to the"
        " primary if there is no replica. With `router-mode proxy` it serves any number of shards and"
        " accepts writes too. 0: off.",
    ),
    Parameter(
        "router-tunnels", _YES_NO, True, grapevine_only=True,
        doc="Carry new clients of the primary and reader endpoints over one connection per node, which is"
        " faster, and safer in a network partition. `no`: one connection per client.",
    ),
    Parameter(
        "sentinel-port", _PORT, 0, runtime=False, grapevine_only=True,
        doc="Router port for the Redis Sentinel protocol, by which clients find their primary. Use the same"
        " port on all routers, usually 26379. 0: off.",
    ),
    Parameter(
        "sentinel-master-name", _TEXT, "mymaster", runtime=False, grapevine_only=True,
        doc="Master name that Sentinel clients use for this cluster.",
    ),
)  # fmt: skip

MEMCACHED_PARAMETERS = (
    Parameter(
        "memcached-port", _PORT, 0, runtime=False, grapevine_only=True,
        doc="Port for the memcached protocols. Its clients share one data set with Redis clients"
        " (docs/use/memcached.md). Set it on a node without cluster mode, or on a router. 0: off.",
    ),
    Parameter(
        "memcached-tls-port", _PORT, 0, runtime=False, grapevine_only=True,
        doc="Port for the memcached protocols over TLS. `tls-cert-file` and `tls-auth-clients` apply to"
        " it. 0: off.",
    ),
    Parameter(
        "memcached-unixsocket", _TEXT, "", runtime=False, grapevine_only=True,
        doc="Path of a Unix socket for the memcached protocols, like `memcached -s`.",
    ),
    Parameter(
        "memcached-port-shared", _YES_NO, False, runtime=False, grapevine_only=True,
        doc="Share the memcached ports with other routers on this machine.",
    ),
    Parameter(
        "item-size-max", Memory(1 << 10, 1 << 30), 1 << 20, unit="bytes", grapevine_only=True,
        doc="Largest item that memcached clients may store. As in memcached, the size includes the key and"
        " about 60 bytes of overhead.",
    ),
    Parameter(
        "memcached-nodes", _TEXT, "", grapevine_only=True, compared=False,
        doc="Nodes that memcached auto discovery (`config get cluster`) returns, as `host:port` separated by"
        " spaces. Empty: only this node.",
    ),
)  # fmt: skip
