"""Pub/sub: the subscription commands, PUBSUB, and the rows of PUBLISH and SPUBLISH.

The subscriptions are in node/engine/requests/pubsub.pyx. node/cluster/messages.py carries messages to other
members.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from node.command_table import Handler, KeySpec, command
from node.commands.arguments import wrong_subcommand
from node.commands.help import help_row
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.requests.pubsub import BY_WORD, reports_shared
from node.engine.requests.reply import NO_REPLY, Reply

if TYPE_CHECKING:
    from node.engine.requests.session import Session

CHANNELS: Final = BY_WORD["channels"]
PATTERNS: Final = BY_WORD["patterns"]
SHARD_CHANNELS: Final = BY_WORD["shard channels"]
SUBSCRIBING: Final = {"subscribe": CHANNELS, "psubscribe": PATTERNS, "ssubscribe": SHARD_CHANNELS}
UNSUBSCRIBING: Final = {"unsubscribe": CHANNELS, "punsubscribe": PATTERNS, "sunsubscribe": SHARD_CHANNELS}


def _subscribing(kind: int) -> Handler:
    def subscribe(session: Session, args: list[bytes]) -> Reply:
        session.engine.observer.pubsub.subscribe(session, kind, args[1:])
        return NO_REPLY

    return subscribe


def _unsubscribing(kind: int) -> Handler:
    def unsubscribe(session: Session, args: list[bytes]) -> Reply:
        session.engine.observer.pubsub.unsubscribe(session, kind, args[1:])
        return NO_REPLY

    return unsubscribe


def _names(session: Session, kind: int, pattern: bytes | None = None) -> list[bytes]:
    pubsub = session.engine.observer.pubsub
    return pubsub.names(kind, pattern) + [
        name
        for name in with_checkpoints(pubsub.of_routers.names(kind, pattern))
        if reports_shared(session, kind, name) and not pubsub.receiver_count(kind, name)
    ]


def _subscriber_count(session: Session, kind: int, name: bytes) -> int:
    pubsub = session.engine.observer.pubsub
    shared = pubsub.of_routers.receiver_count(kind, name) if reports_shared(session, kind, name) else 0
    return pubsub.receiver_count(kind, name) + shared


def _listing(kind: int) -> Handler:
    def channels(session: Session, args: list[bytes]) -> Reply:
        if len(args) > 3:
            raise wrong_subcommand("PUBSUB", args[1])
        return _names(session, kind, args[2] if len(args) == 3 else None)

    return channels


def _counting(kind: int) -> Handler:
    def numsub(session: Session, args: list[bytes]) -> Reply:
        return [
            item
            for name in with_checkpoints(args[2:])
            for item in (name, _subscriber_count(session, kind, name))
        ]

    return numsub


def numpat(session: Session, _args: list[bytes]) -> Reply:
    """PUBSUB NUMPAT: the number of distinct subscribed patterns."""
    return len(_names(session, PATTERNS))


_pubsub = partial(command, group="pubsub")
_LISTEN = "pubsub noscript loading stale"
_INTROSPECTION_FLAGS = "pubsub loading stale"

COMMANDS = (
    _pubsub(
        "subscribe", -2, _LISTEN,
        handler=_subscribing(CHANNELS), since="2.0.0", arguments="channel:string...",
        complexity="O(N) in the number of channels named",
        proxy="subscription", console="terminal",
        internal_flags="channels changes_connection while_subscribed",
        summary="Subscribes to channels.",
    ),
    _pubsub(
        "unsubscribe", -1, _LISTEN,
        handler=_unsubscribing(CHANNELS), since="2.0.0", arguments="[channel:string...]",
        complexity="O(N) in the number of channels left",
        proxy="subscription", console="terminal", internal_flags="changes_connection while_subscribed",
        summary="Ends subscriptions to the channels named, or to all.",
    ),
    _pubsub(
        "psubscribe", -2, _LISTEN,
        handler=_subscribing(PATTERNS), since="2.0.0", arguments="pattern=(pattern:pattern)...",
        complexity="O(N) in the number of patterns named",
        proxy="subscription", console="terminal",
        internal_flags="channel_patterns changes_connection while_subscribed",
        summary="Subscribes to every channel that matches a pattern.",
    ),
    _pubsub(
        "punsubscribe", -1, _LISTEN,
        handler=_unsubscribing(PATTERNS), since="2.0.0", arguments="[pattern:pattern...]",
        complexity="O(N) in the number of patterns left",
        proxy="subscription", console="terminal", internal_flags="changes_connection while_subscribed",
        summary="Ends subscriptions to the patterns named, or to all.",
    ),
    _pubsub(
        "ssubscribe", -2, _LISTEN,
        keys=(KeySpec("not_key", last=-1),),
        handler=_subscribing(SHARD_CHANNELS), since="7.0.0", arguments="shardchannel:string...",
        complexity="O(N) in the number of channels named",
        proxy="subscription", console="terminal",
        internal_flags="channels changes_connection while_subscribed",
        summary="Subscribes to shard channels of one slot.",
    ),
    _pubsub(
        "sunsubscribe", -1, _LISTEN,
        keys=(KeySpec("not_key", last=-1),),
        handler=_unsubscribing(SHARD_CHANNELS), since="7.0.0", arguments="[shardchannel:string...]",
        complexity="O(N) in the number of channels left",
        proxy="subscription", console="terminal", internal_flags="changes_connection while_subscribed",
        summary="Ends subscriptions to the shard channels named, or to all.",
    ),
    _pubsub(
        "publish", 3, "pubsub loading stale fast",
        since="2.0.0", arguments="channel:string message:string",
        complexity="O(N+M): N subscribers, M patterns",
        proxy="any_node", internal_flags="may_replicate one_channel",
        summary="Sends a message to the subscribers of a channel.",
    ),
    _pubsub(
        "spublish", 3, "pubsub loading stale fast",
        keys=(KeySpec("not_key"),), since="7.0.0", arguments="shardchannel:string message:string",
        complexity="O(N) in the number of subscribers",
        internal_flags="may_replicate one_channel",
        summary="Sends a message to the subscribers of a shard channel.",
    ),
    _pubsub(
        "pubsub", -2, "",
        since="2.8.0", complexity="Depends on the subcommand",
        summary="Container of commands that inspect subscriptions.",
        subcommands=(
            _pubsub(
                "pubsub|channels", -2, _INTROSPECTION_FLAGS,
                handler=_listing(CHANNELS), since="2.8.0", arguments="[pattern:pattern]",
                complexity="O(N) in the number of channels with subscribers",
                fan_out="concatenated",
                summary="Lists the channels with subscribers on this node.",
            ),
            help_row(_pubsub, "pubsub", since="6.2.0", fan_out="any_primary"),
            _pubsub(
                "pubsub|numpat", 2, _INTROSPECTION_FLAGS,
                handler=numpat, since="2.8.0",
                fan_out="total",
                summary="Counts the patterns that clients of this node have.",
            ),
            _pubsub(
                "pubsub|numsub", -2, _INTROSPECTION_FLAGS,
                handler=_counting(CHANNELS), since="2.8.0", arguments="[channel:string...]",
                complexity="O(N) in the number of channels named",
                fan_out="summed_pairs",
                summary="Counts each channel's subscribers on this node.",
            ),
            _pubsub(
                "pubsub|shardchannels", -2, _INTROSPECTION_FLAGS,
                handler=_listing(SHARD_CHANNELS), since="7.0.0", arguments="[pattern:pattern]",
                complexity="O(N) in the number of shard channels with subscribers",
                fan_out="concatenated",
                summary="Lists the shard channels with subscribers on this node.",
            ),
            _pubsub(
                "pubsub|shardnumsub", -2, _INTROSPECTION_FLAGS,
                handler=_counting(SHARD_CHANNELS), since="7.0.0", arguments="[shardchannel:string...]",
                complexity="O(N) in the number of channels named",
                fan_out="summed_pairs",
                summary="Counts each shard channel's subscribers on this node.",
            ),
        ),
    ),
)  # fmt: skip
