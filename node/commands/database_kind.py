"""CLUSTER SYNCSLOTS KIND: what `grapevine database` asks of a primary (node/kinds/change.py).

It is a word of that command because it needs the same trust: the caller writes past all checks.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, cast

from gossip.register import ChangeRefused, NoMajority
from node.backups.manifest import parse_slots, slot_set, write_slots
from node.commands.arguments import SYNTAX_ERROR, shown
from node.context import node_of
from node.databases import bytes_by_database
from node.engine.requests.authorization import forbids_like
from node.engine.requests.reply import OK, CommandError, Reply
from node.kinds.change import KindChange, Stage, Step
from node.kinds.copying import ShardCopy, check_shard, check_vacant

if TYPE_CHECKING:
    from node.cluster.settings import ClusterSettings
    from node.cluster.shard_role import ShardRole
    from node.engine.requests.session import Session
    from node.kinds.clearing import KindChanges

ENDED: Final = "CLUSTERDOWN the change has ended here"


class _HasKinds(Protocol):
    """NodeContext cannot name this part of a node, which is built on it."""

    kinds: KindChanges | None


def change_kind(session: Session, role: ShardRole, words: list[bytes]) -> Reply:
    """`words`: the change as in its row, and one of these.

    CHECK           refuses a change that cannot work here, and replies with the shard's figures
    STEP name       votes on a step
    PENDING         why some members are not ready for the next step
    OPEN slots ...  begins this primary's part, and replies with its invalidated tags
    TAGS text ..., READ, WRITE part ..., SEAL
                    see ShardCopy
    """
    node = node_of(session)
    kinds = cast("_HasKinds", node).kinds
    if len(words) < 2 or not session.may_block:
        raise CommandError(SYNTAX_ERROR)
    if not session.engine.cluster or node.settings is None or kinds is None:
        raise CommandError("ERR kinds of databases need cluster mode")
    for name in ("config|set", "backup|read"):  # it changes a setting, and shows all keys
        if (refusal := forbids_like(session, name, [])) is not None:
            raise CommandError(refusal)
    try:
        change = KindChange.parse(shown(words[0]))
        match words[1].lower(), words[2:]:
            case b"check", []:
                return _check(session, role, change)
            case b"step", [word] if (step := Step(shown(word))) is not Step.END:
                if step is Step.BEGIN:
                    check_shard(node, change.target)
                return role.background_jobs.start(session, partial(_step, node.settings, change, step))
            case b"pending", []:
                return role.background_jobs.start(session, partial(_pending, node.settings))
            case b"open", texts:
                if node.settings.kind_change != change or change.stage is not Stage.HOLDING:
                    raise CommandError(ENDED)
                kinds.copy = ShardCopy(session, role, change, _shards(role, texts))
                return kinds.copy.tags()
    except ValueError:
        raise CommandError(SYNTAX_ERROR) from None
    if kinds.copy is None or kinds.copy.change != change:
        raise CommandError(ENDED)
    return _copy(session, kinds.copy, words[1].lower(), words[2:])


def _copy(session: Session, copy: ShardCopy, word: bytes, arguments: list[bytes]) -> Reply:
    match word, arguments:
        case b"tags", texts:
            return copy.take_tags(texts)
        case b"read", []:
            return copy.read()
        case b"write", parts:
            return copy.write(session, b"".join(parts))
        case b"seal", []:
            return copy.seal()
    raise CommandError(SYNTAX_ERROR)


def _own_slots(role: ShardRole) -> bytes:
    return write_slots(role.topology.ranges_of(role.election.shard.id)).encode()


def _shards(role: ShardRole, texts: list[bytes]) -> list[Iterable[int]]:
    if _own_slots(role) not in texts or len(texts) > len(role.topology.shards):
        raise CommandError("CLUSTERDOWN slots have moved")
    return [slot_set(parse_slots(text.decode())) for text in texts]


def _check(session: Session, role: ShardRole, change: KindChange) -> Reply:
    node, engine = node_of(session), session.engine
    check_shard(node, change.target)
    check_vacant(session, change.target)
    memory, tier = engine.keyspace.memory(), engine.keyspace.tier
    return [  # ShardFacts in deploy/operations/kind_plan.py
        _own_slots(role),
        memory["used_bytes"],
        memory["used_bytes"] + memory["saved_bytes"] + (tier.stored_bytes if tier else 0),
        bytes_by_database(engine)[change.target.number],
        engine.evictor.maxmemory_bytes,
        engine.evictor.ceiling_bytes,
        int(tier is not None),
        int(bool(node.config.text("save")) and not node.config.flag("appendonly")),
    ]


async def _step(settings: ClusterSettings, change: KindChange, step: Step) -> Reply:
    try:
        await settings.step_kind(change, step)
    except (ChangeRefused, NoMajority) as error:
        raise CommandError(f"CLUSTERDOWN {error}") from None
    return OK


async def _pending(settings: ClusterSettings) -> Reply:
    return "; ".join(await settings.pending()).encode()
