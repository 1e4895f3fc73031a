"""Where a peer differs from us on purpose, by its version.

We mostly answer as Redis 7.0 does, and go on accepting what later versions began to refuse.
docs/reference/compatibility.md lists the differences for users.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from fnmatch import fnmatch
from typing import Any

from node.commands import find_command
from tests.support.peers import Version
from tests.support.strategies import Command

EVERY = "redis valkey"
BEFORE_7_4 = "redis<7.4 valkey<8.0"
NEWER = "redis>=7.2 valkey"
CACHES_THE_TIME = "valkey>=9.1"  # it reads the time of day once in a real millisecond
VECTOR_SETS_LACK_ARITIES = "redis>=8.0<8.4"
SCRIPTS_STAY_IN_ONE_SLOT = "valkey>=9.1"  # even those without a #! line
NESTED_MULTI_ABORTS = "valkey"
LEAVES_QUOTES_UNESCAPED = "valkey>=8.1<9.0"  # a fault of 8.1.1, in MONITOR and CONFIG REWRITE
SHARDS_HAVE_IDS = "valkey>=9.0"  # in CLUSTER SHARDS


@dataclass(frozen=True)
class Reason:
    """Patterns that the command (in lower case), our reply and the peer's must all contain.

    Attributes:
        peer: the versions that differ, as for `Version.is_in`.
        mask: the replies must also be equal after this.
        keeps_data: both servers have the same data afterwards, even if the command writes.
    """

    text: str
    command: bytes = b""
    ours: bytes = b""
    theirs: bytes = b""
    peer: str = NEWER
    mask: Callable[[bytes], bytes] | None = None
    keeps_data: bool = False

    def ends_sequence(self, words: Command) -> bool:
        return not self.keeps_data and "readonly" not in find_command(words).flags


def _rounded(raw: bytes) -> bytes:
    number = rb"(?:\$\d+\r\n|,)(-?\d+\.\d{5,}(?:e-\d+)?)"
    return re.sub(number, lambda found: b",%.9f" % float(found[1]), raw)


def without_idempotency(raw: bytes) -> bytes:
    """A reply of XINFO STREAM without the fields that Redis 8.6 added."""
    raw, count = re.subn(rb"\$\d+\r\n(?:idmp|pids|iids)-[a-z]+\r\n:\d+\r\n", b"", raw)
    head, _, rest = raw.partition(b"\r\n")
    return b"%b%d\r\n%b" % (head[:1], int(head[1:]) - count * (1 if head[:1] == b"%" else 2), rest)


def _without_no_releases(raw: bytes) -> bytes:
    """A group in XINFO STREAM FULL has one field less."""
    group = rb"[*%]\d+(\r\n\$4\r\nname\r\n\$\d+\r\n[^\r]*\r\n\$17\r\nlast-delivered-id)"
    return re.sub(group, rb"*14\1", raw.replace(b"$12\r\nnacked-count\r\n:0\r\n", b""))


def _without_shard_id(raw: bytes) -> bytes:
    """CLUSTER SHARDS of one shard, without the last field's id and the count of fields."""
    return re.sub(rb"(?<=^\*1\r\n[*%])\d|\$2\r\nid\r\n\$40\r\n\w{40}\r\n$", b"", raw)


def _without_error_texts(raw: bytes) -> bytes:
    return re.sub(rb"(?m)^(?:\$\d+\r\n|-)(ERR|NOSCRIPT|WRONGTYPE) [^\r]*", rb"-\1", raw)


REASONS = (
    Reason(
        "GETKEYS needs a command with arguments",
        rb"^command getkeys\w* ",
        b"^-",
        b"wrong number",
        "redis<7.2",
        keeps_data=True,
    ),
    Reason("HELLO names the server and its modules", theirs=b"\r\nmodules\r\n", keeps_data=True),
    Reason("Valkey extrapolates TIME from the held clock", b"^time$", peer="valkey", keeps_data=True),
    Reason(
        "MULTI, WATCH or CLIENT REPLY aborts a transaction",
        b"^multi|^watch|^client reply",
        theirs=b"inside a trans",
        peer="valkey",
    ),
    Reason(
        "a script is refused a key of its node",
        b"^(eval|fcall)",
        theirs=b"non local key",
        peer=SCRIPTS_STAY_IN_ONE_SLOT,
    ),
    Reason("an error has another text", mask=_without_error_texts, keeps_data=True),
    Reason("another of two errors comes first", ours=b"^-", theirs=b"^-", keeps_data=True),
    Reason("coordinates have fewer digits", b"geo", peer="redis>=8.0", mask=_rounded, keeps_data=True),
    Reason(
        "XINFO STREAM always has the IDMP fields", b"^xinfo", b"^[*%]", b"idmp-", mask=without_idempotency
    ),
    Reason(
        "XINFO STREAM FULL always has nacked-count", b"^xinfo", theirs=b"nacked-", mask=_without_no_releases
    ),
    Reason("an empty or signed cursor is refused", b"scan", theirs=b"invalid cursor"),
    Reason("fewer spellings of floats", theirs=b"not a (valid )?float|converted into double|need numeric"),
    Reason("SORT takes 1e999 for infinity", b"^sort", b"converted into double", rb"^[*:]", "redis>=8.0"),
    Reason(
        "a timeout that overflows is refused", rb" \d{19}", theirs=b"timeout is out of range", keeps_data=True
    ),
    Reason(
        "SINTERSTORE's destination is RW",
        b"^command.* sinterstore",
        peer=BEFORE_7_4,
        mask=lambda raw: raw.replace(b"+OW", b"+RW"),
        keeps_data=True,
    ),
    Reason(
        "READONLY needs no cluster",
        b"read(only|write)",
        b"support disabled",
        b"OK",
        "valkey",
        keeps_data=True,
    ),
    Reason(
        "CLUSTER KEYSLOT needs no cluster",
        b"^cluster keyslot",
        b"support disabled",
        rb"^:?\d",
        "valkey>=9.0",
        keeps_data=True,
    ),
    Reason(
        "a word too many is ignored",
        b"^client (unblock|pause|list)",
        b"wrong number|syntax error",
        peer="valkey",
        keeps_data=True,
    ),
    Reason(
        "CLUSTER SHARDS has ids",
        b"^cluster shards",
        peer=SHARDS_HAVE_IDS,
        mask=_without_shard_id,
        keeps_data=True,
    ),
    Reason(
        "a Lua table has another order",
        rb"^eval.*for i.*'k'.*(cjson.encode|cmsgpack.pack)",
        peer="valkey>=8.1",
        mask=lambda raw: bytes(sorted(raw)),
        keeps_data=True,
    ),
    Reason("LSET cuts its index to 32 bits", rb"lset .* -?\d{10}", b"index out of range"),
    Reason("the count -2**63 is refused", b" -9223372036854775808", theirs=b"value must between"),
    Reason(
        "a negative LIMIT offset finds members",
        b"z(rev)?range.* limit -",
        rb"^[*:]0\r",
        peer="redis>=7.4<8.6 valkey",
    ),
    Reason("DBSIZE omits a key that SET stored as expired", b"dbsize", b"^:", b"^:", "redis>=8.2 valkey"),
    Reason("BITCOUNT needs no end", b"^bitcount", b"syntax error", peer="valkey"),
    Reason("SCAN refuses an unknown TYPE", b"^scan", theirs=b"unknown type name", peer="valkey"),
    Reason("GETEX checks the time first", b"getex", theirs=b"invalid expire|not an integer", peer="valkey"),
)


def known_reason(
    peer: Version | None,
    words: Command,
    own: bytes,
    its: bytes,
    equal: Callable[[Command, bytes, bytes], bool] = lambda _, own, its: own == its,
) -> Reason | None:
    """The first reason that explains these two replies. `equal` compares them after a mask."""
    if peer is None:
        return None

    for reason in REASONS:
        searches = ((reason.command, b" ".join(words).lower()), (reason.ours, own), (reason.theirs, its))
        if (
            peer.is_in(reason.peer)
            and all(re.search(pattern, text, re.DOTALL) for pattern, text in searches)
            and (reason.mask is None or equal(words, reason.mask(own), reason.mask(its)))
        ):
            return reason
    return None


# Requests that a peer does not get, because of a fault of its own.
_BREAKING = (
    (EVERY, rb"error\('multi\\r"),  # unless patched, it sends the line end, which splits its reply
    ("valkey>=9.1", rb"(?s)^FUNCTION LOAD .*\nredis\.log"),  # a library that logs as it loads ends it
)


def breaks(peer: Version, words: Command) -> bool:
    return any(
        peer.is_in(versions) and re.search(pattern, b" ".join(words)) for versions, pattern in _BREAKING
    )


# Commands whose keyspace events, invalidations or effect on WATCH differ.
_OTHER_EVENTS = (
    ("redis>=8.2 valkey", r"SET \w+ \w+ PXAT 1"),  # they do not store a key that has expired
    ("valkey>=8.1", r"GETEX \w+ PXAT 1|P?EXPIRE \w+ (-1|0)|P?EXPIREAT \w+ 1"),  # not `del`
    ("valkey>=9.0", r"LTRIM (l 0 -1|l 0 100|l1 0 0)"),  # it counts no change if nothing is removed
)


def has_other_events(peer: Version, line: str) -> bool:
    return any(peer.is_in(versions) and re.fullmatch(pattern, line) for versions, pattern in _OTHER_EVENTS)


def is_same_conversation(peer: Version, sent: bytes, own: bytes, its: bytes) -> bool:
    """Whether all replies to these raw, perhaps malformed bytes are equal, but for known differences."""
    if own == its:
        return True
    if peer.is_in("redis>=8.2"):
        gives_no_reason = not its and own.startswith(b"-ERR Protocol error: too big")
        return gives_no_reason or own.replace(b", with args beginning with: \r\n", b"\r\n") == its

    # Valkey checks the line end after a bulk string. In an inline command, it allows text after a closing
    # quote, lets an escaped quote close a line, drops the byte 255, and does not split at \v or \f.
    is_odd_inline = re.search(rb"""(["']).*\1\S|[\v\f\xff]|\\"\r?\n""", sent) is not None
    return peer.is_in("valkey") and (b"invalid CRLF" in its or is_odd_inline)


def other_defaults(peer: Version) -> set[str]:
    """The parameters whose default in this peer is not that of Redis 7.0."""
    return {"repl-backlog-size", "syslog-ident"} if peer.is_in("valkey") else set()


# Fields of INFO and CLUSTER INFO that we lack, besides NOT_OURS in test_info.py.
_INFO_FIELDS = (
    ("redis>=8.4", "cluster_slot_migration_*", "its insides"),
    ("valkey>=9.0", "cluster_*nodes_*fail cluster_stats_*bytes_*", "statistics"),
    ("redis>=8.8", "active_clients avg_pipeline_length* slowlog_commands_*", "statistics"),
    ("redis>=8.8", "*_clients_processing total_client_processing_events mem_clients_normal_*", "its insides"),
    ("valkey", "server_mode server_name valkey_release_stage", "we answer as Redis"),
    (
        "valkey",
        "clients_hz io_threaded_* engine* mem_* used_active_time_* slot_migration_fork_*",
        "its insides",
    ),
    ("valkey", "paused_* replicas_waiting_psync tls_*_cert_* total_net_cluster_slot_*", "statistics"),
    ("valkey>=9.0", "expired_fields expired_keys_with_volatile_items_*", "we have Redis's expired_subkeys"),
)
# COMMAND INFO: the versions, the commands, and a flag or category that only we have (+) or only they (-).
_FLAGS = (
    (EVERY, "cluster|failover", "+loading"),  # TAKEOVER ends a restarted primary's wait
    ("redis<7.2", "cluster|shards cluster|slots", "+loading"),
    ("redis<7.2", "blpop brpop blmove brpoplpush bzpopmin bzpopmax wait", "-noscript"),
    ("redis>=7.4 valkey", "wait", "-blocking"),  # it would change what existing ACL rules allow
    ("redis>=8.6", "subscribe [ps]subscribe", "-denyoom"),  # our subscriptions do not count for maxmemory
    ("redis>=8.8 valkey", "cluster|info cluster|myid cluster|nodes", "-loading"),
    (
        "redis>=8.8",
        "cluster|count-f* cluster|keyslot cluster|links cluster|replicas cluster|slaves",
        "-loading",
    ),
    ("valkey", "memory|malloc-stats memory|purge", "-loading"),
    ("valkey", "multi watch client|reply", "-no_multi"),
    ("valkey>=8.1", "exec", "+skip_slowlog"),
    ("valkey>=8.1", "exec", "-skip_commandlog"),
    ("valkey>=9.0", "select client|caching client|[gs]etname client|getredir client|id", "-allow_busy"),
    ("valkey>=9.0", "client|no-evict client|reply", "-allow_busy"),
    ("valkey>=9.0", "script|exists script|flush", "-stale"),
)
# Our arity, where one side takes an argument more.
_ARITIES = (
    ("redis valkey<9.0", "cluster|replicate", -3),
    ("redis<7.2", "zrank zrevrank command|getkeys*", -3),
    ("valkey>=9.0", "script|debug", 3),
)
# COMMAND DOCS: what is not compared. Ours are those of Redis 7.0, with the options of later versions added.
_DOCS = (
    (EVERY, "bgsave bitop client|kill cluster|replicate geosearch geosearchstore", "arguments"),
    (NEWER, "*", "name"),  # of the arguments
    (NEWER, "client|list command|getkeys* config|get migrate psubscribe xinfo|stream", "arguments"),
    (NEWER, "geohash geopos georadius georadiusbymember pfmerge", "arguments"),
    ("redis>=8.2", "set xadd xtrim", "arguments"),
    ("valkey", "bitcount script|debug shutdown", "arguments"),
    (NEWER, "client|pause", "since"),
    (NEWER, "psetex quit setex setnx", "deprecated_since"),
    ("valkey", "*", "deprecated_since"),
)


def _listed(table: tuple, peer: Version, name: str) -> list:
    return [
        value
        for versions, patterns, value in table
        if peer.is_in(versions) and any(fnmatch(name, each) for each in patterns.split())
    ]


def as_we_describe(peer: Version, facts: dict[str, Any]) -> dict[str, Any]:
    """Applies the known differences to the facts of a peer's COMMAND INFO."""
    name = facts["name"]
    for change in _listed(_FLAGS, peer, name):
        flags, flag = set(facts["flags"]), change[1:]
        facts["flags"] = sorted(flags | {flag} if change[0] == "+" else flags - {flag}, key=repr)
        facts["categories"] = [each for each in facts["categories"] if each != f"@{flag}"]
    for arity in _listed(_ARITIES, peer, name):
        facts["arity"] = arity

    for spec in facts["keys"]:
        if name == "sinterstore" and "RW" in spec["flags"] and peer.is_in(BEFORE_7_4):
            spec["flags"] = ["OW", "update"]
        if name.startswith(("georadius", "xread")) and "incomplete" in spec["flags"]:
            spec["flags"].remove("incomplete")  # patched builds, such as Debian's 8.0.2, add it
    facts["keys"].sort(key=repr)
    return facts


def is_only_in_their_info(peer: Version, field: str) -> bool:
    return bool(_listed(_INFO_FIELDS, peer, field))


def differing_docs(peer: Version, command: str) -> set[str]:
    """The fields of COMMAND DOCS in which this peer differs."""
    return set(_listed(_DOCS, peer, command))
