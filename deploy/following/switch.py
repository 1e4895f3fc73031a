"""Moves the writes from a source to its follower without losing an acknowledged one.

    pause -> fence -> wait for the last write -> compare -> promote -> end the pause

The fence gives the guarantee: the two sides never take writes at the same time, even if this process dies.
The pause only spares writers an error when the switch is called off. An interrupted switch can be repeated.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from client.errors import Failed
from client.node_view import NodeView
from deploy.following.check import histories
from deploy.following.fence import REPLICAS, can_fence, fence, save_config, unfence
from deploy.following.follower import read_progress, send_follow
from deploy.following.sample import SampledKey, choose, differences
from deploy.following.side import Layout, Side, Words, for_each, survey

SAMPLE_KEYS: Final = 1_000
TIMEOUT_S: Final = 10.0
POLL_S: Final = 0.005
PAUSE_MARGIN_S: Final = 5.0  # to lift the fence before the pause expires
DIFFERENCES_SHOWN: Final = 5


class Undecided(Failed):
    """The old side refuses writes, and the new one may not take them yet. Repeat the switch."""


@dataclass(frozen=True, slots=True)
class Switched:
    """A completed switch. `pause_ms`: from the pause until the new side took writes."""

    old: Layout
    new: Layout
    pause_ms: float
    compared: int
    warnings: tuple[str, ...]


async def switch(
    source: Side,
    follower: Side,
    *,
    sample_keys: int = SAMPLE_KEYS,
    timeout_s: float = TIMEOUT_S,
    writers_stopped: bool = False,
) -> Switched:
    """Makes `follower` take the writes, and leaves `source` fenced.

    Args:
        follower: a Grapevine cluster, or a single server that replicates the source.
        sample_keys: how many keys to compare; 0: compare nothing.
        timeout_s: how long writers may be paused before the switch is called off.
        writers_stopped: go on even if the source cannot be fenced.
    Raises:
        Undecided: see there.
        Failed: the switch was called off, and the source takes writes.
    """
    old, new = await survey(source), await survey(follower, ascend=False)
    old.require_whole()
    await _has_caught_up(old, new)  # raises if it is not even in sync
    fenced = await can_fence(old)
    if not fenced and not writers_stopped:
        raise Failed(
            f"{source} refuses CONFIG, so it cannot be made to refuse writes: stop its writers first"
        )
    keys = await choose(old, sample_keys)
    began = trio.current_time()
    warnings: list[str] = []
    try:
        try:
            with trio.move_on_after(timeout_s) as limit:
                await _send_to_primaries(
                    old, ("CLIENT", "PAUSE", int((timeout_s + PAUSE_MARGIN_S) * 1000), "WRITE")
                )
                if fenced:
                    await fence(old, follower)
                new = await _drain(old, new, keys if sample_keys else None)
            if limit.cancelled_caught:
                raise Failed(f"{follower} has not caught up within {timeout_s:g} s")
        except BaseException as error:
            if fenced:
                await _reopen(old, new, error)
            if isinstance(error, Failed):
                raise Failed(f"the switch was called off, and {source} takes writes: {error}") from None
            raise
        await _take_writes(old, new)
        pause_ms = (trio.current_time() - began) * 1000
    finally:
        with trio.CancelScope(shield=True):
            try:
                await _send_to_primaries(old, ("CLIENT", "UNPAUSE"))
            except Failed as error:
                warnings.append(f"a pause was left to expire: {error}")
    warnings += (
        await _gaps(old, new) if fenced else [f"{source} still accepts writes, and they are not copied"]
    )
    return Switched(old, new, pause_ms, len(keys), tuple(warnings))


async def _send_to_primaries(side: Layout, words: Words) -> None:
    """Sends a command that a primary may refuse: Redis before 6.2 and hosted services cannot pause writes."""
    await for_each(side.primaries, lambda node: side.side.pipeline(node.address, [words]))


async def _drain(fenced: Layout, new: Layout, keys: Sequence[SampledKey] | None) -> Layout:
    """Waits until the follower and its replicas have the last write, and compares the sides."""
    old = await survey(fenced.side)
    old.require_whole()
    if _roles(old) != _roles(fenced):
        raise Failed("its primaries or slots have changed meanwhile")
    while not await _has_caught_up(old, new):  # noqa: ASYNC110  it polls other processes
        await trio.sleep(POLL_S)
    caught_up, new = new, await survey(new.side, ascend=False)
    if _roles(new) != _roles(caught_up):
        raise Failed(f"the primaries or slots of {new.side} have changed meanwhile")
    await for_each([node for node in new.replicas if node.link_up], lambda node: _await_replica(new, node))
    if keys is not None and (found := await differences(old, new, keys)):
        raise Failed("; ".join(found[:DIFFERENCES_SHOWN]))
    return new


def _roles(side: Layout) -> list[object]:
    return [(node.info.get("run_id"), node.owned) for node in side.primaries]


async def _has_caught_up(old: Layout, new: Layout) -> bool:
    """Whether `new` has all that `old` had when it was surveyed. Raises Failed if it is not in sync."""
    if new.is_single:
        (node,) = (await survey(new.side, ascend=False)).primaries
        if node.role != "replica" or not node.link_up:
            raise Failed(f"{new.side} is not a replica in sync with {old.side}")
        positions = [(node.info.get("master_replid", ""), node.offset)]
    else:
        progress = await read_progress(new)
        if progress.newest.mode != "following":
            raise Failed(f"{new.side} follows no source")
        if not progress.in_sync:
            raise Failed(
                f"{new.side} is not in sync ({progress.summary()}): repeat the command when grapevine status"
                " shows that it is"
            )
        positions = [(link.replid, link.offset) for link in progress.links]
    if {replid for replid, _ in positions} != histories(old):
        raise Failed(f"{new.side} does not follow the current primaries of {old.side}")
    ends = {node.info["master_replid"]: node.offset for node in old.primaries}
    return all(offset >= ends[replid] for replid, offset in positions)


async def _await_replica(new: Layout, replica: NodeView) -> None:
    """A failover right after the switch must not lose the last writes."""
    end = next((node.offset for node in new.primaries if node.id == replica.primary_id), 0)
    view: NodeView | str = replica
    while isinstance(view, NodeView) and view.offset < end:
        await trio.sleep(POLL_S)
        view = (await new.side.observe([replica.address]))[replica.address]


async def _was_promoted(new: Layout) -> bool:
    """By another command, during this switch. A side that does not answer counts as not promoted."""
    with trio.move_on_after(PAUSE_MARGIN_S / 2), suppress(Failed):
        if new.is_single:
            return (await survey(new.side, ascend=False)).primaries[0].role == "primary"
        return (await read_progress(new)).newest.mode == "none"
    return False


async def _reopen(old: Layout, new: Layout, cause: BaseException) -> None:
    with trio.CancelScope(shield=True):
        if await _was_promoted(new):
            raise Undecided(f"another command has promoted {new.side}, so {old.side} goes on refusing writes")
        try:
            await unfence(old)
        except Failed as error:
            raise Undecided(
                f"the switch was called off ({cause}), but {old.side} may still refuse writes ({error}):"
                " repeat the switch"
            ) from None


async def _take_writes(old: Layout, new: Layout) -> None:
    """The point of no return: a request without a reply may have been executed, so the fence stays."""
    with trio.CancelScope(shield=True):
        try:
            if new.is_single:
                await unfence(new)
                await new.side.call(new.primaries[0].address, "REPLICAOF", "NO", "ONE")
            else:
                await send_follow(new, "STOP")
        except Failed as error:
            raise Undecided(
                f"{old.side} refuses writes, and {new.side} has not confirmed that it takes them ({error}):"
                " repeat the switch"
            ) from None


async def _gaps(old: Layout, new: Layout) -> list[str]:
    """Saves the settings of both sides, and lists the ways in which the old one could take writes again."""
    found = [] if old.is_grapevine else [f"a node could not be fenced: {why}" for why in old.silent]
    try:
        await save_config(new)
        if unsaved := ", ".join(str(node.address) for node in await save_config(old)):
            found.append(f"{unsaved} cannot save {REPLICAS}, and would take writes again after a restart")
    except Failed as error:
        found.append(f"{REPLICAS} was not saved: {error}")
    return found
