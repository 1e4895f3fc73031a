"""A saved key stays saved: before slots leave a node that keeps files, the target's files must have them.

After a power cut the voters still know the new owner, and the source deletes what its old files have of the
slots. So the source waits, while it serves its clients, until the target and its in-sync replicas have the
slots in a snapshot or a flushed AOF. The replicas count because one of them leads if its primary boots late.

    SYNCSLOTS SAVE name      the target puts the slots where a restart keeps them, and names its stream offset
    SYNCSLOTS SAVED offset   a copy brings its files up to that offset; TRYAGAIN until it has
        [ANYWAY]             even without `save` rules, because the source is saved by hand too

Rejected: saving after the vote. The source would have to keep its copy, and to merge it with later writes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from node.network.member_requests import ask_member
from node.slots.slot_host import SlotHost

ANSWER_MS: Final = 3_000  # after this silence we look whether the copy still counts, and ask again
UNHEARD_MS: Final = 20_000  # a copy that has died leaves the in-sync set long before this


async def until_saved(
    node: SlotHost, primary_id: str, offset: int, meanwhile: Callable[[], Awaitable[None]]
) -> None:
    """Waits until the files of that primary and of its in-sync replicas have its stream up to `offset`.

    Args:
        meanwhile: called between two rounds of questions. It pauses, and raises if the move has ended.

    Raises:
        OSError: a copy that still counts cannot be asked.
    """
    saved: set[str] = set()
    unheard_since_ms: dict[str, int] = {}
    while True:
        for member_id in sorted(_copies(node, primary_id) - saved):
            try:
                if await _has_saved(node, member_id, offset):
                    saved.add(member_id)
                unheard_since_ms.pop(member_id, None)
            except OSError as error:
                now_ms = node.service.now_ms()
                if now_ms - unheard_since_ms.setdefault(member_id, now_ms) >= UNHEARD_MS:
                    raise OSError(f"cannot ask {member_id} whether it has saved the slots: {error}") from None
        if _copies(node, primary_id) <= saved:
            return
        await meanwhile()


def _copies(node: SlotHost, primary_id: str) -> set[str]:
    shards = [each for each in node.topology.shards.values() if each.primary == primary_id]
    return {primary_id, *(member_id for shard in shards for member_id in shard.in_sync)}


async def _has_saved(node: SlotHost, member_id: str, offset: int) -> bool:
    """Whether there is nothing more to wait for. Raises OSError if the member does not say."""
    if member_id == node.id:
        return node.files.secure(offset)
    words = (b"CLUSTER", b"SYNCSLOTS", b"SAVED", b"%d" % offset)
    question = (*words, b"ANYWAY") if node.files.is_saved_by_hand else words
    answers: list[bytes] = []

    async def ask() -> None:
        answers.extend(await ask_member(node, member_id, [question]))

    if not await node.background_jobs.within(ANSWER_MS, ask()):
        raise OSError(f"no answer within {ANSWER_MS} ms")
    if answers[0].startswith(b"+OK"):
        return True
    if answers[0].startswith((b"-TRYAGAIN", b"-LOADING", b"-BUSY")):
        return False
    raise OSError(answers[0][1:].decode("utf-8", "replace"))
