"""Real gossip services on loopback, in the test's process."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random

import trio

from client.ports import BUS_OFFSET, free_port
from gossip.config import GossipConfig
from gossip.sealing import PLAIN, Keyring
from gossip.service import SelfMeta, Service
from gossip.votes import Plain
from tests.support import timings
from tests.support.waiting import until

QUICK = GossipConfig(maintenance_interval_ms=50)
PATIENT = replace(
    QUICK, lease_ms=8_000, probe_interval_ms=1_000, probe_timeout_ms=500, propose_timeout_ms=16_000
)


def usual_config() -> GossipConfig:
    return PATIENT if timings.is_patient else QUICK


@dataclass
class Village:
    """Several services in one process; each can be stopped as if its process had been killed."""

    directory: Path
    nursery: trio.Nursery
    config: GossipConfig = field(default_factory=usual_config)
    services: dict[str, Service] = field(default_factory=dict)
    ports: dict[str, int] = field(default_factory=dict)
    scopes: dict[str, trio.CancelScope] = field(default_factory=dict)
    ended: dict[str, trio.Event] = field(default_factory=dict)
    keyring: Keyring = PLAIN

    async def start(
        self, name: str, *, join: str | None = None, kind: str = "node", zone: str = "", software: str = ""
    ) -> Service:
        port = self.ports.setdefault(name, free_port() + BUS_OFFSET)
        seeds = [("127.0.0.1", self.ports[each]) for each in (join or "").split()]
        meta = SelfMeta(
            "127.0.0.1", port - BUS_OFFSET, bus_port=port, kind=kind, zone=zone, software=software
        )
        directory = self.directory / name
        service = Service(self.config, meta, directory, Random(name), join=seeds, keyring=self.keyring)
        self.services[name] = service
        self.scopes[name], self.ended[name] = trio.CancelScope(), trio.Event()
        await self.nursery.start(self._run, name)
        return service

    async def _run(self, name: str, *, task_status: trio.TaskStatus[int]) -> None:
        with self.scopes[name]:
            await self.services[name].run(task_status=task_status)
        self.ended[name].set()

    async def stop(self, name: str) -> None:
        self.scopes[name].cancel()
        await self.ended[name].wait()
        del self.services[name]

    async def started(self, count: int) -> list[Service]:
        names = [f"m{number}" for number in range(count)]
        for name in names:
            await self.start(name, join="m0" if name != "m0" else None)
        services = [self.services[name] for name in names]
        await until(lambda: all(len(service.topology.members) == count for service in services))
        return services

    async def with_voters(self, count: int, voters: int) -> list[Service]:
        services = await self.started(count)
        await until(lambda: all(settled(service, voters) for service in services))
        return services


def settled(service: Service, voters: int) -> bool:
    voter_set = service.topology.voter_set
    return len(voter_set.voters) == voters and not voter_set.joining


@asynccontextmanager
async def village(directory: Path, config: GossipConfig | None = None) -> AsyncIterator[Village]:
    async with trio.open_nursery() as nursery:
        yield Village(directory, nursery, config or usual_config())
        nursery.cancel_scope.cancel()


def status(service: Service, member: Service | str) -> str:
    view = service.topology.members.get(member if isinstance(member, str) else member.id)
    return "unknown" if view is None else view.status


def led_by(primary: str) -> Callable[[Plain], Plain]:
    return lambda old: {"primary": primary, "in_sync": (primary,), "epoch": 1}
