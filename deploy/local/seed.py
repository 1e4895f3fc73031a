"""Chooses the node that the other processes of a local cluster join."""

from deploy.local.member_states import state_shows
from deploy.spec.plan import ClusterPlan
from gossip.removal import was_removed


def choose_seed(plan: ClusterPlan) -> int:
    """The port of a node that is still a member, or the plan's seed if none is.

    Around an empty or removed seed, empty nodes would form a second cluster.
    """
    members = (each for each in plan.nodes() if state_shows(plan, each, lambda state: not was_removed(state)))
    return next((each.port for each in members), plan.seed)
