"""Moves a node into or out of a shard, on CLUSTER REPLICATE or RESET, or automatically.

These are background jobs. They wait for the vote, and then until our own topology shows the decision. The
simulator runs them too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from gossip.topology import SLOTS_REGISTER, Topology, shard_register
from node.cluster.election import ElectionState
from node.cluster.time_limits import COMMAND_SEEN_MS
from node.engine.requests.reply import CommandError
from node.slots.shard_ids import free_shard_id
from node.slots.slot_register import founding, release, vacating

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole

POLL_INTERVAL_MS: Final = 2


async def join_shard(node: ShardRole, member_id: str) -> None:
    """Joins that primary's shard, and gives up our own shard if it is empty.

    Raises:
        CommandError: this node has slots or keys that would be lost, or is in an election.
        ChangeRefused, NoMajority: as `Membership.propose`.
    """
    led = node.topology.shard_led_by(member_id)
    if led is None:
        # That member has no shard yet, so we found one for it.
        shard_id = free_shard_id(node.topology, member_id)
        epoch = node.topology.epoch + 1
        await node.service.propose(shard_register(shard_id), founding(member_id, shard_id, epoch))
    else:
        shard_id = led.id

    _refuse_what_became_wrong(node, "ERR To set a master the node must be empty and without assigned slots.")
    await _leave_shard(node)

    node.service.update_self(shard_id=shard_id)
    node.observe()
    await until_seen(node, lambda topology: topology.members[node.id].shard_id == shard_id)


async def leave_shard(node: ShardRole) -> None:
    """Frees our slots and leaves our shard. A replica deletes its copy. Raises as `join_shard`."""
    _refuse_what_became_wrong(
        node, "ERR CLUSTER RESET can't be called with master nodes containing keys", empty=True
    )

    if node.election.leads:
        shard_id = node.election.shard.id
        owned = [slot for first, last in node.topology.ranges_of(shard_id) for slot in range(first, last + 1)]
        if owned:
            await node.service.propose(SLOTS_REGISTER, release(owned, shard_id))

    await _leave_shard(node)
    node.service.update_self(shard_id="")
    node.forget_shard()

    async def until_rewritten() -> None:
        while not node.files.holds(0):
            await node.background_jobs.pause(POLL_INTERVAL_MS)

    # The caller then records that we have no shard. A crash must not leave that beside the old keys.
    await node.background_jobs.within(COMMAND_SEEN_MS, until_rewritten())


async def until_seen(node: ShardRole, seen: Callable[[Topology], bool]) -> None:
    """Waits up to COMMAND_SEEN_MS until our topology shows a decision, so that the next command sees it."""

    async def poll() -> None:
        while not seen(node.service.topology):
            await node.background_jobs.pause(POLL_INTERVAL_MS)

    await node.background_jobs.within(COMMAND_SEEN_MS, poll())
    node.observe()


def _refuse_what_became_wrong(node: ShardRole, text: str, *, empty: bool = False) -> None:
    """Checks again that this node may leave its shard.

    The command has waited for a lock or a vote since its first check. The node may have been elected or given
    slots in that time.

    Args:
        empty: the node may own slots, as long as it has no keys.
    Raises:
        CommandError: with `text`, or because the node is in an election.
    """
    election = node.election
    if election.state in (ElectionState.STANDING, ElectionState.CEDING):
        raise CommandError("ERR not applied: an election is under way in this node's shard; try again")

    owned = not empty and node.topology.ranges_of(election.shard.id)
    would_lose = election.leads and (owned or node.copy.has_keys())
    if would_lose:
        raise CommandError(text)


async def _leave_shard(node: ShardRole) -> None:
    """A primary takes its name out of the register. A replica has nothing to give up."""
    if not node.election.leads:
        return

    # The voters accept no change of the primary while its lease is valid.
    shard_id = node.election.shard.id
    node.service.release_lease()
    node.serving.serve_or_not()
    try:
        await node.service.propose(shard_register(shard_id), vacating(node.id, shard_id))
    finally:
        node.service.lease_wanted = True

    await until_seen(node, lambda topology: topology.shards[shard_id].primary != node.id)
