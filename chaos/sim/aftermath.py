"""Follows healed trouble by one death. A cluster that looks healthy must survive what a new one survives."""

from contextlib import suppress
from typing import Final

from chaos.sim.checkers import Violation
from chaos.sim.cluster import Cluster
from chaos.sim.process import Process
from gossip.register import RegisterError
from gossip.topology import SHARD_PREFIX, ShardView, is_shard_register
from node.cluster.manual_failover import fail_over
from node.engine.requests.reply import CommandError

CALM_MS: Final = 3_000
WATCH_MS: Final = 4_000  # long enough for a lease to lapse, and for the repair read that follows
REPLACED_MS: Final = 10_000
HANDOVER_MS: Final = 2_000


def check_one_death(cluster: Cluster) -> None:
    """Kills one process that the cluster can spare, if there is one. It stays down.

    A replica may be half way through a planned failover.

    Raises:
        Violation: an election has no outcome, a living primary is replaced, or a shard stays down.
    """
    events = cluster.events
    events.run_until(events.now_ms + CALM_MS)
    spare = [each for each in cluster.processes() if _is_spare(cluster, each)]
    if not spare or cluster.trouble():
        return
    open_election = _open_election(cluster)
    owners = sorted({shard for _, _, shard in cluster.newest_topology().ranges()})
    primaries = {shard: primary for shard in owners if (primary := _server(cluster, shard))}
    rng = cluster.rng("aftermath")
    victim = rng.choice(spare)
    predecessor = primaries.get(victim.node.cluster.election.shard.id, victim)
    replaceable = [victim]
    if predecessor is not victim and predecessor.node.cluster.election.promotable and rng.random() < 0.5:
        _promote_half_way(cluster, victim)
        replaceable.append(predecessor)
    cluster.kill(victim.machine)

    events.run_until(events.now_ms + WATCH_MS)
    events.run_until(events.now_ms + REPLACED_MS, lambda: all(_server(cluster, each) for each in primaries))
    for shard, before in primaries.items():
        after = _server(cluster, shard)
        if after is None:
            raise Violation(f"one-death: shard {shard} stays down after the death of {victim.life}")
        if before not in (*replaceable, after):
            raise Violation(f"one-death: {victim.life} has died, and {after.life} replaces {before.life}")
    if open_election:
        raise Violation(f"one-outcome: {open_election}")


def _promote_half_way(cluster: Cluster, replica: Process) -> None:
    """Runs a planned failover until the first voter has accepted it."""
    role = replica.node.cluster

    async def ask() -> None:
        with suppress(CommandError, RegisterError):  # then it dies as a plain replica
            await fail_over(role, "")

    def is_accepted() -> bool:
        shards = (each.core.voting.newest_shard(role.election.shard.id) for each in cluster.processes())
        return any(shard.primary == replica.id for shard in shards)

    role.background_jobs.start_own(ask)
    cluster.events.run_until(cluster.events.now_ms + HANDOVER_MS, is_accepted)


def _server(cluster: Cluster, shard: str) -> Process | None:
    return next((each for each in cluster.processes() if each.serves(shard)), None)


def _is_spare(cluster: Cluster, process: Process) -> bool:
    """Whether a majority of the voters remains without it, and a copy in sync if it leads."""
    others = {each.id for each in cluster.processes() if each is not process}
    has_successor = not others.isdisjoint(process.node.cluster.election.shard.in_sync)
    return process.core.voting.voter_set.has_quorum(others) and (process.leadership is None or has_successor)


def _open_election(cluster: Cluster) -> str:
    """Names a voter that holds a promotion which is not decided; '' if there is none."""
    for process in cluster.processes():
        registers = process.core.voting.registers
        for name, value in registers.undecided().items():
            shard = process.topology.shards.get(name.removeprefix(SHARD_PREFIX))
            if shard is None or not is_shard_register(name) or not registers.is_voter:
                continue
            elected = ShardView.from_data(shard.id, value.data).primary
            if elected != shard.primary:
                return f"{process.life} still holds {cluster.name(elected)} for the primary of {shard.id}"
    return ""
