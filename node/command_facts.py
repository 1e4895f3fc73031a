"""Types for the fields of a command row that COMMAND does not show: events, retries, proxy and console."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal

# A function finds the name in the words of a call that has succeeded.
type EventName = str | Callable[[Sequence[bytes]], str]


@dataclass(frozen=True, slots=True)
class KeyEvent:
    """The keyspace notification for each key that a command writes. `del` follows if the key is deleted.

    Attributes:
        kind: the class letter of notify-keyspace-events, one of `g$lshztd`.
        name: the event, such as `lpush`.
        arrival: for a command that moves something, the event at its destination. `name` is at its origin.
        arrival_first: the destination is announced before the origin.
        removed_only: only the keys that the command has deleted are announced.
        source: `row` publishes `name`; the constants below explain the others.
        expire: when an `expire` event follows; `option` means with EX, PX, EXAT or PXAT after the last value.
        del_only: if the command deletes the key (an empty result, a time in the past), only `del` is sent.
        no_del: no `del` follows, because the key is only overwritten, or `name` says that it is gone.
        new: `new` is sent even if the destination key existed.
        metadata: the event is sent although WATCH and client tracking see no change.
    """

    kind: str = ""
    name: EventName = ""
    arrival: EventName = ""
    arrival_first: bool = False
    removed_only: bool = False
    source: Literal["row", "handler", "none"] = "row"
    expire: Literal["never", "always", "option"] = "never"
    del_only: bool = False
    no_del: bool = False
    new: bool = False
    metadata: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class ByWord:
    """An event name that the word at position `at` chooses from `names`, which has it in upper case.

    With `counted`, that position holds a number of keys, and the word follows them.
    """

    at: int
    names: Mapping[bytes, str]
    counted: bool = False

    def __call__(self, words: Sequence[bytes]) -> str:
        at = self.at + 1 + int(words[self.at]) if self.counted else self.at
        return self.names[words[at].upper()]


# The events depend on the data: the command reports them with `Session.did_besides`.
BY_HANDLER: Final = KeyEvent(source="handler")
NO_EVENT: Final = KeyEvent(source="none")


# With these options, a write's reply or effect depends on the key's earlier state.
COMPARISONS: Final = frozenset({b"ifeq", b"ifne", b"ifdeq", b"ifdne"})
CONDITIONAL_OPTIONS: Final = COMPARISONS | {b"nx", b"xx", b"get", b"gt", b"lt", b"lease"}

UNLESS_CONDITIONAL: Final = "unless_conditional"  # a retry is safe without those options
# A blocking pop goes on waiting at its primary's successor. What the failed primary took for it is lost with
# or without that. This is not for a pop that leaves its job in a list or group: a close tells its worker to
# look there.
WHILE_WAITING: Final = "while_waiting"
type Retry = bool | Literal["unless_conditional", "while_waiting"]


# A rule that begins with `split_` also lets a following cluster apply the command to a part of its keys.
type ProxyRule = Literal[
    "same_slot",  # keys of several slots are refused with CROSSSLOT
    "script",  # the same, and the proxy notes its success. It loads a digest's script on the node first
    "split_values",  # one request per key; the replies form an array
    "split_sum",  # one request per key; the replies are added
    "split_pairs",  # one request per key and value; the first reply, if all succeed
    "split_in_python",  # router/proxy/split.py makes the parts with `CommandSpec.part`
    "merge_in_python",  # the result needs all keys together: router/proxy/slot_commands.py
    "any_node",  # no keys; forwarded to an arbitrary node
    "named_slot",  # forwarded to the owner of the slot in its first argument
    "cursor",  # forwarded to the owner of the slot at which its cursor goes on
    "written_shards",  # waits at the shards to which the client has written
    "exec",  # the queued commands go to their node in one piece
    "watch",  # takes a node connection until the transaction ends
    "select",  # moves the client to the node connections of that database
    "caching",  # goes to the node of the next command, together with that
    "connection",  # reads or changes what node connections remember: router/proxy/connection_commands.py
    "subscription",  # router/proxy/pubsub.py
    "snapshot",  # for redis-cli --rdb: router/dump/sync.py
    "as_one_server",  # the router answers at once, but not as it answers cluster clients
    "memcached",  # wraps a memcached client's request; refused from any other client
    # Other facts of a row imply these.
    "blocking",  # the flag `blocking`: takes a node connection while it waits
    "search",  # the group `search`: one primary answers for all shards
    "all_primaries",  # `fan_out`: router/proxy/all_primaries.py
    "report",  # `report`: the router's and the primaries' figures together
]

# How the proxy merges the replies of all primaries: a function of router/proxy/fan_out.py.
# With `any_primary` it asks only one, because all would give the same reply.
type FanOut = Literal[
    "any_primary", "all_succeeded", "one_succeeded", "total", "concatenated", "any_true", "any_value",
    "fewest", "summed_pairs", "summed_namespaces", "running_function",
]  # fmt: skip

# How the proxy joins its own report with those of all primaries: a function of router/proxy/reports.py.
type ReportJoin = Literal[
    "newest_calls", "total", "done", "newest_entries", "denials", "latest", "history",
    "histograms", "texts", "sums", "memory_stats",
]  # fmt: skip

# What a following cluster does with a command in its source's stream (node/follow/stream_rules.py).
# By default it applies a write to those keys that it has, and takes a full sync for anything else.
type FollowRule = Literal[
    "skip",
    "refuse",  # a write that must not run here
    "as_write",  # it changes its keys although it lacks the flag `write`
    "script",  # refused, with the advice to replicate a script's effects
    "library",  # it changes functions, and arrives from each shard of the source
    "all_keys",  # it changes whole databases
]

# Which argument limits a command's wait, and its unit.
type Timeout = Literal[
    "first_s",
    "last_s",
    "last_ms",
    "block_ms",  # it follows the option BLOCK, without which the command does not wait
]

# By default, the console asks for confirmation of admin commands, writes without keys, and deletions.
type ConsoleRule = Literal[
    "run",  # needs no confirmation: an administrative command that only reads
    "script",  # always needs confirmation: runs or stops scripts
    "terminal",  # refused: needs a persistent connection
]

INTERNAL_FLAGS: Final = frozenset(
    {
        "may_replicate",  # CLIENT PAUSE WRITE holds it although it lacks the flag `write`
        "cluster_wide",  # any member accepts it and applies it on every primary
        "members_only",  # members send it to each other; it is `admin` or in the category `dangerous`
        "wraps_request",  # it needs a login but no permission, because the request inside it is admitted
        "on_router",  # it has no keys and a router runs it itself
        "overtakes",  # the proxy answers it among requests under way, whatever its other flags say
        "follows_writes",  # the router answers it, but only when the client's earlier writes have run
        "while_halted",  # it touches no data, so it runs while another client's long request is halted
        "while_subscribed",  # a RESP2 subscriber may send it
        "while_paused",  # no pause holds it
        # The pause of a failover does not hold it. The old primary learns by ROLE that we know of our
        # promotion, and two paused primaries may be requesting each other's invalidations.
        "while_failing_over",
        "not_queued",  # it runs at once between MULTI and EXEC
        "key_only",  # it uses `find_key` or `peek_key`, or only replaces values: tiering leaves them on disk
        "key_patterns",  # its options BY and GET name further keys, as SORT's do
        # The proxy runs a transaction at one node, on a connection that clients share. It refuses these:
        "changes_connection",  # it would change that connection for all of them
        "acts_on_router",  # it is meant for the router or its clients, of which a node knows nothing
        "whole_database",  # it needs all keys of a database: refused, in scripts too, if that is spread
        "stoppable",  # a write that computes its whole result first, so it can be stopped until then
        "batch_write",  # it sets, deletes or expires whole keys: the proxy may split its transaction by slot
        "has_cursor",  # only the copy that made its cursor can continue it, so hot-key replicas do not get it
        "sets_primary",  # refused in a replication group, where elections choose the primary
        "user_names",  # the audit log shows those of its secret arguments that name a user
        "one_channel",  # for ACL: the first argument is a channel
        "channels",  # for ACL: all arguments are channels
        "channel_patterns",  # for ACL: all arguments are channel patterns
        # For ACL: the databases that the command uses. Keys, and the categories keyspace, read and write,
        # imply `selected_database`.
        "selected_database",
        "unprefixed_database",  # the whole selected database, ignoring CLIENT PREFIX
        "all_databases",
        "selects_database",  # the database in the first argument
        "swaps_databases",  # the databases in the first two arguments
        "moves_to_database",  # the selected database and the one in the second argument
        "copies_to_database",  # the selected database and the one after each DB
    }
)
