"""Takes the clusters and their clients through one trouble, and measures it."""

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Final

import trio

from chaos.hiccups.clients import Client
from chaos.hiccups.clusters import Cluster, new_prefixes
from chaos.hiccups.ledger import Course, served_again_s
from chaos.hiccups.producers import Leaver
from chaos.hiccups.table import Row
from chaos.hiccups.troubles import IMPATIENT_MS, Trouble
from chaos.launching import READY_S, ServerFailed
from client.call import connect
from client.connection import NoAnswer
from client.inspection.cluster_view import ClusterView

BEFORE_S: Final = (1.0, 1.4)  # varies, so that a trouble begins anywhere between two renewals of a lease
AFTER_S: Final = 2.0  # an election that the end of a trouble sets off shows within this time
OUTAGE_S_MAX: Final = 45.0
FOLLOW_S_MAX: Final = 6.0  # for clients to follow the last failover; longer than a library's timeout
RECOVERY_S_MAX: Final = 15.0
POLL_S: Final = 0.05

type Rows = dict[str, dict[str, Row]]  # by the client's name, and then by its way


class _Trial:
    """One cluster with its clients, during one trouble."""

    def __init__(
        self, cluster: Cluster, before: ClusterView, trouble: Trouble, clients: Sequence[Client], logs: Path
    ) -> None:
        self.cluster = cluster
        self.loads = {
            (client.name, name): client.load(way, new_prefixes(before), trouble.timeout_ms, logs)
            for client in clients
            for name, way in cluster.ways.items()
        }
        self.primaries = dict(enumerate(line.address for line in before.primaries()))
        self.is_victim_replaced = False
        self._trouble = trouble
        self._before = before
        self._failovers_s: list[float] = []
        self._replaced_s: dict[int, float] = {}

    async def watch_shard(self, shard: int) -> None:
        """Notes each change of its replica's role, which is a failover in either product."""
        was_primary = False
        while True:
            with suppress(NoAnswer):  # the trouble may strike the replica too
                async with connect(self.cluster.replica_of[self.primaries[shard]], IMPATIENT_MS) as replica:
                    while isinstance(role := await replica.request("ROLE"), list):
                        if (role[0] == b"master") != was_primary:
                            was_primary = not was_primary
                            self._note_failover(shard)
                        await trio.sleep(POLL_S)
            await trio.sleep(POLL_S)

    def _note_failover(self, shard: int) -> None:
        self._failovers_s.append(trio.current_time())
        self._replaced_s.setdefault(shard, trio.current_time())
        if self.primaries[shard] == self.cluster.victim:
            self.is_victim_replaced = True

    def has_served_since(self, since_s: float) -> bool:
        """Whether every shard has served every client that reads replies."""
        return self._has_served(dict.fromkeys(self.primaries, since_s))

    def has_followed(self) -> bool:
        """Whether every new primary has served every client that reads replies."""
        return self._has_served(self._replaced_s)

    def _has_served(self, since_s: Mapping[int, float]) -> bool:
        readers = (load for load in self.loads.values() if not isinstance(load, Leaver))
        return all(served_again_s(load.served, since_s) < math.inf for load in readers)

    async def add_rows(self, rows: Rows, began_s: float, healed_s: float) -> None:
        full_syncs = await self._full_syncs()
        failovers_s = [at_s - began_s for at_s in self._failovers_s]
        for (client, way), load in self.loads.items():
            course = Course(began_s, healed_s, self._healthy(way), self._replaced_s, self._trouble.is_outage)
            rows[client][way] = Row(await load.harm(course), failovers_s, full_syncs)

    def _healthy(self, way: str) -> set[int]:
        proxy = self.cluster.ways[way].endpoint
        if proxy and self._trouble.strikes(proxy):
            return set()
        return {shard for shard, primary in self.primaries.items() if not self._trouble.strikes(primary)}

    async def _full_syncs(self) -> int:
        count = 0
        for address, node in (await self.cluster.healthy()).nodes.items():
            earlier = self._before.nodes[address]
            count += node.number("sync_full")
            if node.pid == earlier.pid:
                count -= earlier.number("sync_full")
        return count


async def _wait_all(trials: Sequence[_Trial], holds: Callable[[_Trial], bool], within_s: float) -> bool:
    deadline_s = trio.current_time() + within_s
    while not all(map(holds, trials)):
        if trio.current_time() > deadline_s:
            return False
        await trio.sleep(POLL_S)
    return True


async def _strike(trouble: Trouble, trials: Sequence[_Trial]) -> tuple[float, float]:
    """Returns when the clusters have healed, with the times at which the trouble began and ended."""
    if not await _wait_all(trials, lambda trial: trial.has_served_since(-math.inf), READY_S):
        raise ServerFailed(f"some client is not served for {READY_S:.0f} s, before any trouble")
    await trio.sleep(Random().uniform(*BEFORE_S))

    async with trouble.fault([trial.cluster for trial in trials]):
        began_s = trio.current_time()
        if trouble.lasts_s is None:
            await _wait_all(trials, lambda trial: trial.is_victim_replaced, OUTAGE_S_MAX)
            await _wait_all(trials, _Trial.has_followed, FOLLOW_S_MAX)
        else:
            await trio.sleep(trouble.lasts_s)
    healed_s = trio.current_time()

    await trio.sleep(AFTER_S)
    for trial in trials:
        await trial.cluster.healthy()
    await _wait_all(
        trials, lambda each: each.has_served_since(healed_s) and each.has_followed(), RECOVERY_S_MAX
    )
    return began_s, healed_s


async def measure(
    trouble: Trouble, clusters: Sequence[Cluster], clients: Sequence[Client], logs: Path
) -> Rows:
    """Runs all clients side by side. Raises NotWhole if a cluster does not heal, or ServerFailed."""
    trials = [_Trial(cluster, await cluster.arrange(), trouble, clients, logs) for cluster in clusters]
    loads = [load for trial in trials for load in trial.loads.values()]
    async with trio.open_nursery() as watchers:
        for trial in trials:
            for shard in trial.primaries:
                watchers.start_soon(trial.watch_shard, shard)
        async with trio.open_nursery() as running:
            for load in loads:
                running.start_soon(load.run)
            began_s, healed_s = await _strike(trouble, trials)
            for load in loads:
                load.stop()
        watchers.cancel_scope.cancel()

    rows: Rows = {client.name: {} for client in clients}
    for trial in trials:
        await trial.add_rows(rows, began_s, healed_s)
    return rows
