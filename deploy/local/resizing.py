"""Starts and stops the nodes and routers of a running cluster, as `grapevine scale` asks its launcher to."""

from collections.abc import Sequence
from dataclasses import replace

import trio

from deploy.local.child import Child, Spawner
from deploy.local.forming import FORM_MS
from deploy.local.kept_copies import prune
from deploy.local.launched import Launched
from deploy.local.life import Stage
from deploy.local.node_directory import clear_directory, set_aside
from deploy.local.orderly_stop import end_children
from deploy.local.orders import WantedNodes
from deploy.local.own_members import first_own
from deploy.spec.plan import ClusterPlan, ProcessPlan
from deploy.spec.settings import SharedSettings
from deploy.spec.shape import scaled_plan


async def answering_port(plan: ClusterPlan, ports: Sequence[int] = ()) -> int:
    """The first of these nodes, or of all, that answers; the first one if none does."""
    by_address = {plan.address_of(port): port for port in ports or plan.node_ports}
    addresses = list(by_address)
    return by_address[await first_own(plan, addresses) or addresses[0]]


class Resizing:
    """The tasks of new processes go into `nursery`."""

    def __init__(self, cluster: Launched, spawner: Spawner, nursery: trio.Nursery) -> None:
        self._cluster = cluster
        self._spawner = spawner
        self._nursery = nursery
        self._turn = trio.Lock()

    async def carry_out(self, wanted: WantedNodes) -> None:
        """Waits for the earlier orders. A stop that has begun by then takes its place."""
        async with self._turn:
            if self._cluster.stage is not Stage.SERVING:
                return
            if wanted.own_ports:
                await self._resize_routers(wanted.own_ports)
            else:
                await self._resize(wanted)

    async def _resize_routers(self, own_ports: tuple[int, ...]) -> None:
        """Changes one router at a time, so that the record names all that run, and the others serve."""
        cluster = self._cluster
        for child in [each for each in cluster.children if cluster.plan.is_further_router(each.plan)]:
            if child.plan.port not in own_ports:
                await self._remove_router(child)
        if not cluster.plan.own_ports:
            await self._share_first_router(own_ports[0])
        for port in own_ports:
            if port not in cluster.plan.own_ports:
                await self._add_router(port)

    async def _remove_router(self, child: Child) -> None:
        cluster = self._cluster
        await end_children(cluster, [child])
        child.ports.stop()
        child.hints.cancel()
        await self._forget(child)

        cluster.change(own_ports=tuple(port for port in cluster.plan.own_ports if port != child.plan.port))
        cluster.reporter.note(f"scaled: {child.plan.name} ended")

    async def _share_first_router(self, own_port: int) -> None:
        """Restarts the lone router with a port of its own. Its new clients wait meanwhile."""
        cluster = self._cluster
        before = next(each for each in cluster.children if each.plan.kind == "router")
        await end_children(cluster, [before])
        if cluster.stage.is_ending:
            return

        cluster.change(own_ports=(own_port,))
        child = Child(cluster, replace(before.plan, port=own_port), self._spawner)
        child.ports = before.ports
        child.hints = before.hints
        cluster.children.remove(before)
        self._begin_child(child)

        with trio.move_on_after(FORM_MS / 1000):  # no other router can bind its ports before
            await child.answered.wait()

    async def _add_router(self, own_port: int) -> None:
        cluster = self._cluster
        *_, process = replace(cluster.plan, own_ports=(*cluster.plan.own_ports, own_port)).router_processes()
        child = Child(cluster, process, self._spawner)
        await self._make_room(process)
        seed = await answering_port(cluster.plan)
        await child.attend_router(self._nursery)
        if cluster.stage.is_ending:
            return

        cluster.plan = replace(cluster.plan, seed=seed)
        cluster.change(own_ports=(*cluster.plan.own_ports, own_port))
        self._begin_child(child)
        cluster.reporter.note(f"scaled: {process.name} started")

    def _begin_child(self, child: Child) -> None:
        """Adds a process to the running cluster."""
        cluster = self._cluster
        cluster.children.append(child)
        self._nursery.start_soon(child.keep)
        child.start()

    async def _resize(self, wanted: WantedNodes) -> None:
        """Stops all nodes that are no longer wanted at once, then starts the new ones."""
        cluster = self._cluster
        before = cluster.plan
        nodes = {child.plan.port: child for child in cluster.children_of("node")}
        staying = [port for port in wanted.ports if port in nodes]
        seed = await answering_port(before, staying) if staying else 0

        going = [child for port, child in nodes.items() if port not in wanted.ports]
        await end_children(cluster, going)
        for child in going:
            await self._forget(child)

        then = scaled_plan(before, wanted.shards, wanted.replicas, wanted.ports)
        coming = [each for each in then.nodes() if each.port not in nodes]
        for process in coming:
            await self._make_room(process)

        cluster.plan = replace(cluster.plan, seed=seed)
        cluster.change(
            shards=then.shards,
            replicas=then.replicas,
            ports=then.ports,
            settings=cluster.plan.settings if wanted.settings is None else SharedSettings(wanted.settings),
            first_shards=then.first_shards,
            router_index=then.router_index,
        )
        for process in coming:
            self._begin_child(Child(cluster, process, self._spawner))

        for verb, processes in (("ended", [each.plan for each in going]), ("started", coming)):
            if processes:
                cluster.reporter.note(f"scaled: {', '.join(each.name for each in processes)} {verb}")

    async def _forget(self, child: Child) -> None:
        """Removes a process that has ended, and its files. The next change of the record writes that."""
        cluster = self._cluster
        directory = cluster.plan.process_directory(child.plan)
        try:
            await trio.to_thread.run_sync(clear_directory, directory)
        except OSError as error:
            cluster.reporter.note(f"{directory} cannot be removed: {error.strerror}")

        cluster.children.remove(child)
        started = tuple(each for each in cluster.record.started if each.name != child.plan.name)
        cluster.record = replace(cluster.record, started=started)

    async def _make_room(self, process: ProcessPlan) -> None:
        cluster = self._cluster
        directory = cluster.plan.process_directory(process)
        try:
            if aside := await trio.to_thread.run_sync(set_aside, directory):
                cluster.reporter.note(f"{directory} was not empty: its files are in {aside}")
                for note in await trio.to_thread.run_sync(prune, aside):
                    cluster.reporter.note(note)
        except OSError as error:
            cluster.reporter.note(f"{directory} cannot be emptied: {error.strerror}")
