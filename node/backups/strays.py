"""Decides which strays a restore takes. A stray is a key on a shard that does not own its slot. No I/O.

Clients reach a stray only through ASK: the owner has marked the slot as MIGRATING to that shard, and that
shard has marked it as IMPORTING. Then the stray is what they read and delete, unless the owner has the key.

For any other stray, the owner answers as if it did not exist. A DEL there leaves no trace, so the only copy
of a key cannot be told from a deleted one. A restore leaves those out, and so answers as the cluster did.

Each primary reports its marks with BACKUP BEGIN, when no shard has changed a key since all of them paused.
The marks in the snapshots would not do: they name members, which a failover may have replaced.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace

from node.backups.manifest import ShardFile, joined, write_slots

Facts = Mapping[str, str | int]


def stray_facts(
    counts: Mapping[int, int], importing: Container[int], targets: Mapping[int, str]
) -> dict[bytes, bytes | int]:
    """What a primary adds to its reply to BACKUP BEGIN.

    Args:
        counts: its strays in each slot.
        importing: its slots that are marked as IMPORTING.
        targets: the shard to which each of its slots is marked as MIGRATING.
    """
    return {
        b"strays": sum(counts.values()),
        b"importing": _write_pairs({slot: count for slot, count in counts.items() if slot in importing}),
        b"migrating": _write_pairs(targets),
    }


def judge_strays(parts: Sequence[ShardFile], replies: Sequence[Facts]) -> tuple[ShardFile, ...]:
    """Adds to each part which of its strays clients could reach.

    Args:
        replies: those to BACKUP BEGIN. BACKUP SALVAGE reports no marks, and nothing is added then.
    """
    if not all("strays" in facts for facts in replies):
        return tuple(parts)
    targets = {slot: shard for facts in replies for slot, shard in _read_pairs(facts["migrating"]).items()}
    by_shard = {facts["shard"]: facts for facts in replies}

    def judge(part: ShardFile) -> ShardFile:
        facts = by_shard[part.shard]
        imported = _read_pairs(facts["importing"])
        reached = {slot for slot in imported if targets.get(slot) == part.shard}
        unreachable_keys = int(facts["strays"]) - sum(int(imported[slot]) for slot in reached)
        return replace(part, imported_slots=write_slots(joined(reached)), unreachable_keys=unreachable_keys)

    return tuple(map(judge, parts))


def divided_slots(replies: Sequence[Facts]) -> set[int]:
    """The slots with strays that clients can reach. `replies`: those to BACKUP BEGIN."""
    moves = {move for facts in replies for move in _read_pairs(facts.get("migrating", "")).items()}
    imports = {
        (slot, facts["shard"]) for facts in replies for slot in _read_pairs(facts.get("importing", ""))
    }
    return {slot for slot, _ in moves & imports}


def _write_pairs(values: Mapping[int, object]) -> bytes:
    return "\n".join(f"{slot} {value}" for slot, value in values.items()).encode()


def _read_pairs(text: str | int) -> dict[int, str]:
    return {int(slot): value for slot, _, value in (line.partition(" ") for line in str(text).splitlines())}
