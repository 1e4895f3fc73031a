"""Starts and stops the nodes and routers of a running cluster, as `grapevine scale` asks its launcher to."""

import signal
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import trio

from deploy.local.child import Child, Spawner
from deploy.local.forming import FORM_MS
from deploy.local.launched import Launched
from deploy.local.life import Stage
from deploy.local.node_directory import clear_directory, set_aside
from deploy.local.orderly_stop import end_children
from deploy.local.own_members import first_own
from deploy.local.plan import ClusterPlan, ProcessPlan, last_settings
from deploy.local.record import RecordError, WantedNodes, take_wanted
from router.dump.kept_copies import prune

RESIZE: Final = signal.SIGUSR2  # from deploy/operations/scale_local.py


async def answering_port(plan: ClusterPlan, ports: Sequence[int] = ()) -> int:
    """The first of these nodes, or of all, that answers; the first one if none does."""
    by_address = {plan.address_of(port): port for port in ports or plan.node_ports}
    addresses = list(by_address)
    return by_address[await first_own(plan, addresses) or addresses[0]]


class Resizing:
    """Carries out the requests in DIR/cluster.wanted, one at a time."""

    def __init__(self, cluster: Launched, spawner: Spawner) -> None:
        self._cluster = cluster
        self._spawner = spawner
        self._requested = trio.Event()  # a signal has come since the last request was read

    def request(self) -> None:
        """The launcher has got the signal RESIZE."""
        self._requested.set()

    async def run(self, nursery: trio.Nursery) -> None:
        """Runs until it is cancelled. The tasks of new processes go into `nursery`."""
        cluster = self._cluster
        while True:
            await self._requested.wait()
            self._requested = trio.Event()
            try:
                wanted = take_wanted(cluster.plan.directory)
            except RecordError as error:
                cluster.reporter.note(str(error))
                continue

            if wanted is None or cluster.stage is not Stage.SERVING:
                continue
            if wanted.own_ports:
                await self._resize_routers(wanted.own_ports, nursery)
            else:
                await self._resize(wanted, nursery)

    async def _resize_routers(self, own_ports: tuple[int, ...], nursery: trio.Nursery) -> None:
        """Changes one router at a time, so that the record names all that run, and the others serve."""
        cluster = self._cluster
        for child in [each for each in cluster.children if cluster.plan.is_further_router(each.plan)]:
            if child.plan.port not in own_ports:
                await self._remove_router(child)
        if not cluster.plan.own_ports:
            await self._share_first_router(own_ports[0], nursery)
        for port in own_ports:
            if port not in cluster.plan.own_ports:
                await self._add_router(port, nursery)

    async def _remove_router(self, child: Child) -> None:
        cluster = self._cluster
        await end_children(cluster, [child])
        child.ports.stop()
        child.hints.cancel()
        await self._clear(child.plan)

        cluster.children.remove(child)
        cluster.record = replace(
            cluster.record,
            started=tuple(each for each in cluster.record.started if each.name != child.plan.name),
        )
        self._set_own_ports(tuple(port for port in cluster.plan.own_ports if port != child.plan.port))
        cluster.reporter.note(f"scaled: {child.plan.name} ended")

    async def _share_first_router(self, own_port: int, nursery: trio.Nursery) -> None:
        """Restarts the lone router with a port of its own. Its new clients wait meanwhile."""
        cluster = self._cluster
        before = next(each for each in cluster.children if each.plan.kind == "router")
        await end_children(cluster, [before])
        if cluster.stage.is_ending:
            return

        self._set_own_ports((own_port,))
        child = Child(cluster, replace(before.plan, port=own_port), self._spawner)
        child.ports = before.ports
        child.hints = before.hints
        cluster.children.remove(before)
        self._begin_child(child, nursery)

        with trio.move_on_after(FORM_MS / 1000):  # no other router can bind its ports before
            await child.answered.wait()

    async def _add_router(self, own_port: int, nursery: trio.Nursery) -> None:
        cluster = self._cluster
        *_, process = replace(cluster.plan, own_ports=(*cluster.plan.own_ports, own_port)).router_processes()
        child = Child(cluster, process, self._spawner)
        await self._make_room(process)
        seed = await answering_port(cluster.plan)
        await child.attend_router(nursery)
        if cluster.stage.is_ending:
            return

        cluster.plan = replace(cluster.plan, seed=seed)
        self._set_own_ports((*cluster.plan.own_ports, own_port))
        self._begin_child(child, nursery)
        cluster.reporter.note(f"scaled: {process.name} started")

    def _set_own_ports(self, own_ports: tuple[int, ...]) -> None:
        cluster = self._cluster
        cluster.plan = replace(cluster.plan, own_ports=own_ports)
        cluster.set_record(replace(cluster.record, own_ports=own_ports))

    def _begin_child(self, child: Child, nursery: trio.Nursery) -> None:
        """Adds a process to the running cluster."""
        cluster = self._cluster
        cluster.children.append(child)
        nursery.start_soon(child.keep)
        child.start()

    async def _resize(self, wanted: WantedNodes, nursery: trio.Nursery) -> None:
        """Stops all nodes that are no longer wanted at once, then starts the new ones."""
        cluster = self._cluster
        has_pages = (
            cluster.plan.router_port and last_settings(cluster.plan.settings).get("http-port", "0") != "0"
        )
        plan = replace(
            cluster.plan,
            shards=wanted.shards,
            replicas=wanted.replicas,
            ports=wanted.ports,
            settings=cluster.plan.settings if wanted.settings is None else wanted.settings,
            first_shards=cluster.plan.first_shards or cluster.plan.shards,
            router_index=cluster.plan.first_router_index if has_pages else cluster.plan.router_index,
        )
        nodes = {child.plan.port: child for child in cluster.children if child.plan.kind == "node"}
        staying = [port for port in wanted.ports if port in nodes]
        plan = replace(plan, seed=await answering_port(plan, staying) if staying else 0)

        going = [child for port, child in nodes.items() if port not in wanted.ports]
        await end_children(cluster, going)
        for child in going:
            await self._clear(child.plan)

        coming = [each for each in plan.nodes() if each.port not in nodes]
        for process in coming:
            await self._make_room(process)

        cluster.plan = plan
        names = {child.plan.name for child in going}
        started = tuple(each for each in cluster.record.started if each.name not in names)
        record = replace(cluster.record, shards=plan.shards, replicas=plan.replicas, ports=plan.ports)
        record = replace(record, router_index=plan.router_index)
        cluster.set_record(
            replace(record, first_shards=plan.first_shards, settings=plan.settings, started=started)
        )

        cluster.children = [child for child in cluster.children if child not in going]
        for process in coming:
            self._begin_child(Child(cluster, process, self._spawner), nursery)

        for verb, names_of in (
            ("ended", [each.plan.name for each in going]),
            ("started", [p.name for p in coming]),
        ):
            if names_of:
                cluster.reporter.note(f"scaled: {', '.join(names_of)} {verb}")

    async def _clear(self, process: ProcessPlan) -> None:
        cluster = self._cluster
        directory = cluster.plan.process_directory(process)
        try:
            await trio.to_thread.run_sync(clear_directory, directory)
        except OSError as error:
            cluster.reporter.note(f"{directory} cannot be removed: {error.strerror}")

    async def _make_room(self, process: ProcessPlan) -> None:
        cluster = self._cluster
        directory = cluster.plan.process_directory(process)
        try:
            if aside := await trio.to_thread.run_sync(set_aside, directory):
                cluster.reporter.note(f"{directory} was not empty: its files are in {aside}")
                for note in await trio.to_thread.run_sync(prune, aside.parent, aside):
                    cluster.reporter.note(note)
        except OSError as error:
            cluster.reporter.note(f"{directory} cannot be emptied: {error.strerror}")
