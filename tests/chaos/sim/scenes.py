"""What tests of simulated clusters share."""

from functools import partial

from chaos.sim.cluster import Cluster, Machine
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from chaos.sim.process import Process
from chaos.sim.scenario import draw_from
from client.resp import encode_command
from node.cluster import manual_failover
from node.engine.requests.session import Session
from node.lifecycle.graceful_shutdown import Departure


def process_of(machine: Machine) -> Process:
    """The process that runs there; it must."""
    assert machine.process is not None
    return machine.process


def role_of(machine: Machine):
    return process_of(machine).node.cluster


def write(machine: Machine, key: bytes, value: bytes) -> None:
    """A client's write, whose reply waits for the other copy."""
    process = process_of(machine)
    process.node.update_time()
    assert b"-" not in Session(process.node.engine, address="client").feed(encode_command(b"SET", key, value))
    process.settle()


class BusyShard:
    """The first of two shards, with all replicas in sync and clients that the checkers watch."""

    def __init__(self, *settings: str, replicas: int = 1, durability: str = "async", moving: bool = False):
        self.events = events = Events("busy")
        self.network = Network(events, Weather())
        self.cluster = Cluster(
            events, self.network, nodes=2 + 2 * replicas, shards=2, voters=3, settings=settings,
            durability=durability, moving=moving,
        )  # fmt: skip
        assert self.within(5_000, lambda: not self.cluster.trouble())
        self.primary = self.cluster.primary_of("s0")
        self.replicas = self.cluster.replicas_of(self.primary)
        assert self.within(5_000, lambda: all(map(self.is_in_sync, self.replicas)))

    def start_clients(self, count: int = 2, value_bytes: int = 0, *, moved_only: bool = False) -> None:
        self.cluster.value_bytes_min = value_bytes
        clients = {"count": count, "rest_ms": [10, 30], "moved_only": moved_only}
        if moved_only:
            clients["patience_ms"] = [12_000, 12_000]
        scenario = {"safety_ms": 1, "liveness_ms": 1, "clients": clients}
        self.cluster.start_clients(draw_from("busy", scenario, self.events.rng("options")))

    def within(self, span_ms: int, condition=lambda: False) -> bool:
        return self.events.run_until(self.events.now_ms + span_ms, condition)

    def is_in_sync(self, replica: Machine) -> bool:
        return process_of(replica).id in role_of(self.primary).election.shard.in_sync

    def takes_writes(self, machine: Machine) -> bool:
        node = process_of(machine).node
        refusals = (node.engine.write_refusal, node.cluster.durability.write_refusal)  # writes may only wait
        return process_of(machine).serves("s0") and not any(refusals)

    def shut_down(self, limit_ms: int) -> Departure:
        """As SIGTERM, with a `shutdown-timeout` of `limit_ms`."""
        node, progress_ms, ended = process_of(self.primary).node, [self.events.now_ms], []
        departure = Departure(
            node.engine, node.replication, node.cluster, lambda: progress_ms.append(self.events.now_ms)
        )

        departing = departure.run()

        async def run() -> None:
            ended.append(await departing)

        assert node.jobs.start_own(run)
        assert self.within(120_000, lambda: ended or self.events.now_ms > progress_ms[-1] + limit_ms)
        departing.close()  # as the node's deadline cancels it
        self.cluster.kill(self.primary)
        return departure


def ask_to_lead(shard: BusyShard) -> None:
    role = role_of(shard.replicas[0])
    assert role.background_jobs.start_own(partial(manual_failover.fail_over, role, ""))
