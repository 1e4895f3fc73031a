"""CLUSTER FAILOVER at the node that is to lead. planned_failover.py has the old primary's side."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from gossip.register import ChangeRefused, NoMajority
from gossip.topology import ShardView, shard_register
from node.cluster.election import ElectionState, Replicate
from node.cluster.planned_failover import POLL_INTERVAL_MS
from node.cluster.shard_register import promotion, renewal
from node.cluster.shard_role import ShardRole
from node.cluster.time_limits import ATTEMPT_MS, SEEN_MS
from node.engine.requests.reply import CommandError
from node.slots.slot_register import nomination

JOIN_SET_MS: Final = 2_000  # a replica that has just caught up is voted into the in-sync set in this time


async def fail_over(role: ShardRole, mode: str, *, asks_first: bool = False) -> None:
    """CLUSTER FAILOVER: an operator requests that this node leads its shard.

    Args:
        mode: '' asks the primary to hand over. 'force' and 'takeover' bypass the primary, but still need
            a majority of the voters. 'takeover' also promotes a node outside the in-sync set, and an
            empty node if no live member has data. That ends the wait for a copy that is lost for good.
        asks_first: with a mode, a primary that is still there is first asked to hand over. The voters
            would refuse to depose it while it renews its lease.
    Raises:
        CommandError: this node is loading or shutting down, or has no complete copy (for 'takeover':
            while another has).
        ChangeRefused, NoMajority: as `Membership.propose`.
    """
    is_syncing = role.engine.loading and not role.election.is_returning
    if role.copy.is_loading or is_syncing:
        raise CommandError("LOADING Redis is loading the dataset in memory")
    if role.replication.ending:
        raise CommandError("ERR this node is shutting down")

    shard = role.election.shard
    if not mode:
        await role.service.propose(shard_register(shard.id), nomination(role.id, shard))
        return

    if asks_first and await _ask_to_hand_over(role):
        return

    # The shard may have changed while we waited for a handover.
    shard = role.election.shard
    takeover = mode == "takeover"
    floor = role.topology.epoch

    has_data = role.copy.has_data or (takeover and role.copy.has_keys())
    if not (has_data and role.replication.copy.is_whole):
        holders = _who_has_data(role, shard.id) if takeover else []
        if holders or not takeover:
            others = f"; {', '.join(holders)} does" if holders else ""
            raise CommandError(f"ERR this node holds no complete copy of its shard's data{others}")

    # For an old copy the register records the position, so that a fuller one saves its data when it returns.
    is_up_to_date = role.copy.is_current and role.copy.epoch == shard.epoch
    fallback = None if is_up_to_date else role.copy.position
    change = promotion(role.id, shard, floor=floor, force=True, takeover=takeover, fallback=fallback)
    if shard.primary == role.id:  # a returning primary: replicas would refuse it in the old epoch
        change = renewal(role.id, shard, floor=floor, fallback=fallback)

    # As in a campaign, the old primary's stream stops before the proposal to replace it.
    role.replication.stop_replicating()
    role.election.forced = True
    try:
        decided = await role.service.propose(shard_register(shard.id), change)
    except ChangeRefused, NoMajority:
        if role.election.follows:  # otherwise a decision arrived meanwhile
            shard = role.election.shard
            role.replicate(Replicate(shard.id, shard.primary, shard.epoch))
        raise
    else:
        role.react(role.election.won(ShardView.from_data(shard.id, decided), role.service.now_ms()))
    finally:
        role.election.forced = False


async def _ask_to_hand_over(role: ShardRole) -> bool:
    """Runs a planned failover while the primary seems healthy. Returns whether this node leads now.

    Raises:
        NoMajority: as `Membership.propose`.
        CommandError: this node has left its shard, or has begun to shut down.
    """
    shard_id = role.election.shard.id
    if role.election.shard.primary not in role.topology.members:
        return False

    def is_linked() -> bool:
        return role.election.state == ElectionState.FOLLOWING and role.replication.link_up

    async def wait_while(condition: Callable[[], bool]) -> None:
        while is_linked() and condition():
            await role.background_jobs.pause(POLL_INTERVAL_MS)

    def lags() -> bool:
        return role.id not in role.election.shard.in_sync

    def nominated() -> bool:
        return role.election.shard.successor == role.id

    await role.background_jobs.within(JOIN_SET_MS, wait_while(lags))
    shard = role.election.shard
    if is_linked() and not lags():
        with suppress(ChangeRefused):  # the shard has changed meanwhile; the forced promotion follows
            await role.service.propose(shard_register(shard.id), nomination(role.id, shard))
            # The topology shows the nomination a moment later. The primary withdraws it if it gives up.
            await role.background_jobs.within(SEEN_MS, wait_while(lambda: not nominated()))
            await role.background_jobs.within(ATTEMPT_MS, wait_while(nominated))

    if role.election.shard.id != shard_id or role.replication.ending:
        raise CommandError("ERR this node has left its shard meanwhile, or is shutting down")
    return role.election.leads


def _who_has_data(role: ShardRole, shard_id: str) -> list[str]:
    """The other live members that report a copy of the shard's data."""
    return [
        member.id
        for member in role.topology.members.values()
        if member.shard_id == shard_id
        and member.id != role.id
        and member.usable
        and max(member.offset, member.stored_offset) >= 0
    ]
