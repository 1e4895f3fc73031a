"""Changes of a shard's primary, as functions from the old register value to the new one.

The functions are pure. Each is applied to the register's latest value, and checks for itself that the change
is still valid for that value. election.py decides when to propose them. The other changes are in
node/slots/slot_register.py.
"""

from __future__ import annotations

from dataclasses import replace

from gossip.register import Change, ChangeRefused
from gossip.topology import ShardView
from gossip.votes import Plain


def promotion(
    member_id: str,
    seen: ShardView,
    *,
    floor: int = 0,
    force: bool = False,
    takeover: bool = False,
    fallback: tuple[int, int] | None = None,
) -> Change:
    """`member_id` becomes primary in place of the one in `seen`, with the next epoch.

    Args:
        seen: the configuration that the candidate saw. The change is refused if the epoch or the primary
            differs.
        floor: the highest known epoch of any shard. Safety only needs epochs to rise within a shard, but
            operators and tools (`cluster_current_epoch`) expect each failover to have the highest epoch so
            far.
        force: an operator requests the promotion, whichever primary leads now.
        takeover: the operator also accepts the loss of writes that were acknowledged with `quorum`.
        fallback: the position of the member's data, if other copies may have much more.
    """

    def change(data: Plain) -> Plain:
        shard = ShardView.from_data(seen.id, data)
        if shard.primary == member_id:
            return data  # an earlier attempt was decided, or we lead for another reason

        has_changed = shard.epoch != seen.epoch or shard.primary != seen.primary
        if has_changed and not force:
            raise ChangeRefused(
                f"shard {seen.id} is at epoch {shard.epoch} with primary {shard.primary[:8] or 'none'}, "
                f"no longer at {seen.epoch} with {seen.primary[:8] or 'none'}"
            )

        may_lack_writes = shard.quorum and member_id not in shard.in_sync
        if may_lack_writes and not takeover:
            raise ChangeRefused(
                f"member {member_id[:8]} is not in the in-sync set of shard {seen.id}: it may lack "
                "acknowledged writes (write-durability quorum). CLUSTER FAILOVER TAKEOVER takes that risk"
            )

        return _under(shard, member_id, "", floor).fallen_back_to(fallback).to_data()

    return change


def _under(shard: ShardView, primary: str, empty: str, floor: int, *, intact: bool = False) -> ShardView:
    """The shard with another primary in a new epoch.

    Args:
        empty: a member that is known to have lost its data, and so leaves the in-sync set; '' for none.
    """
    # With `quorum` the others stay in the set, so that a second failure loses nothing either.
    others = shard.in_sync if shard.quorum and primary in shard.in_sync else ()
    in_sync = (primary, *(other for other in others if other not in (primary, empty)))

    epoch = max(shard.epoch, floor) + 1
    return replace(shard, primary=primary, in_sync=in_sync).in_epoch(epoch, intact=intact)


def step_down_change(
    member_id: str,
    successor: str,
    seen: ShardView,
    *,
    floor: int = 0,
    with_data: bool = False,
    drained: bool = False,
) -> Change:
    """The primary `member_id` hands over to `successor`, which must still be in sync.

    Args:
        with_data: the old primary still has all its data. Otherwise it leaves the in-sync set.
        drained: the successor has all its writes.
    """

    def change(data: Plain) -> Plain:
        shard = ShardView.from_data(seen.id, data)
        if shard.primary != member_id:
            return data  # already replaced, so the empty primary no longer leads
        if successor not in shard.in_sync:
            raise ChangeRefused(f"member {successor[:8]} left the in-sync set of shard {seen.id}")
        return _under(shard, successor, "" if with_data else member_id, floor, intact=drained).to_data()

    return change


def renewal(
    member_id: str,
    seen: ShardView,
    *,
    successor: str = "",
    floor: int = 0,
    fallback: tuple[int, int] | None = None,
) -> Change:
    """Starts a new epoch after every in-sync copy has lost its memory.

    The primary leads with the data that it has, or `successor` leads with its own. The new epoch outranks
    every older copy. With `fsync` (`synced`) the other members stay in the set, because their disks have
    every acknowledged write and may be needed again.

    The change raises the epoch even if it is already newer than `seen`. The primary may have led that newer
    epoch just before its restart, without saving it to its state file, and replicas may hold data of it.

    Args:
        fallback: the position of the leader's data, if some copies could not be asked.
    """

    def change(data: Plain) -> Plain:
        shard = ShardView.from_data(seen.id, data)
        if shard.primary != member_id:
            return data

        unasked = [member for member in shard.in_sync if member not in (member_id, *seen.in_sync)]
        if unasked:  # added just before our restart, too late for our state file
            raise ChangeRefused(
                f"shard {seen.id} has copies in sync that were not asked: {', '.join(m[:8] for m in unasked)}"
            )

        leader = successor or member_id
        others = shard.in_sync if shard.synced else ()
        in_sync = (leader, *(member for member in others if member != leader))

        epoch = max(shard.epoch, floor) + 1
        renewed = replace(shard, primary=leader, in_sync=in_sync).in_epoch(epoch)
        return renewed.fallen_back_to(fallback).to_data()

    return change
