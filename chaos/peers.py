"""A throw-away cluster of redis-server processes, so that the same scenario can measure Redis.

It uses one directory and the loopback. The processes are our children and exit with us. A process that dies
is restarted after `restart_after_ms`. That delay matters: these servers keep nothing on disk, and a primary
that returns empty before its replicas notice would wipe them too.
"""

import shutil
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import trio

from chaos.launching import ServerFailed, ServerProcess, answers
from chaos.scenarios.watch import Timeouts, wait_whole
from client.call import call
from client.ports import free_ports
from client.resp import ErrorReply, Reply
from client.topology import Address, parse_info
from deploy.local.adoption import Adopted
from deploy.processes import identify
from foundation.slots import SLOT_COUNT

START_LIMIT_S: Final = 10.0


class PeerMissing(Exception):
    """redis-server is not installed, or did not start."""


@dataclass(frozen=True, slots=True)
class PeerOptions:
    """The shape of the peer cluster.

    node_timeout_ms: cluster-node-timeout; 15000 is the server's default.
    restart_after_ms: None: a dead process stays dead.
    program: a name on PATH, or a path.
    """

    shards: int = 3
    replicas: int = 1
    node_timeout_ms: int = 15_000
    restart_after_ms: float | None = None
    program: str = "redis-server"

    def __post_init__(self) -> None:
        if not 3 <= self.shards <= 20:
            raise ValueError(f"shards={self.shards}: between 3 (fewer have no majority of primaries) and 20")
        if not 0 <= self.replicas <= 3:
            raise ValueError(f"replicas={self.replicas}: between 0 and 3")


@asynccontextmanager
async def redis_cluster(directory: Path, options: PeerOptions) -> AsyncGenerator[list[Address]]:
    """Starts a healthy cluster, and yields its addresses, primaries first.

    Raises:
        PeerMissing: no redis-server on PATH, or one does not start.
        NotWhole: the cluster does not form in time.
    """
    program = shutil.which(options.program)
    if program is None:
        raise PeerMissing(
            f"{options.program} is not on PATH; install it to measure it"
            " (Debian: apt-get install redis-server)"
        )
    addresses = [Address("127.0.0.1", port) for port in free_ports(options.shards * (1 + options.replicas))]
    async with trio.open_nursery() as nursery:
        for address in addresses:
            await nursery.start(_supervise, program, directory, address, options)
        await form_peers(addresses, options)
        await wait_whole(addresses, Timeouts(whole_ms=30_000, restart_ms=30_000))
        yield addresses
        nursery.cancel_scope.cancel()


def peer_command(program: str, address: Address, home: Path, options: PeerOptions) -> list[str]:
    """The command line of one member, which keeps no data on disk."""
    return [
        program, "--port", str(address.port), "--bind", address.host, "--dir", str(home),
        "--cluster-enabled", "yes",
        "--cluster-node-timeout", str(options.node_timeout_ms), "--save", "", "--appendonly", "no",
        "--repl-diskless-sync-delay", "0",
    ]  # fmt: skip


async def _supervise(
    program: str,
    directory: Path,
    address: Address,
    options: PeerOptions,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Runs one server until cancelled, with restarts. Reports that it has started once the server answers."""
    home = directory / str(address.port)
    home.mkdir(parents=True, exist_ok=True)
    command = peer_command(program, address, home, options)
    first = True
    while True:
        process = ServerProcess(f"redis-server on {address}", command, home / "log")
        try:
            if first:
                await trio.to_thread.run_sync(
                    process.wait_ready, partial(answers, address.port), START_LIMIT_S
                )
                task_status.started()
                first = False
            if (key := identify(process.pid)) is not None:
                await Adopted(key).wait()
        except ServerFailed as error:
            raise PeerMissing(str(error)) from None
        finally:
            process.kill_and_wait()  # nothing to save: no log, no snapshot
        if options.restart_after_ms is None:
            return
        await trio.sleep(options.restart_after_ms / 1000)


async def form_peers(addresses: Sequence[Address], options: PeerOptions) -> None:
    """Assigns slots to the first `shards` members, makes all members meet, then attaches the replicas."""
    primaries, replicas = addresses[: options.shards], addresses[options.shards :]
    for index, address in enumerate(primaries):
        first = SLOT_COUNT * index // options.shards
        last = SLOT_COUNT * (index + 1) // options.shards - 1
        _expect_ok(await call(address, "CLUSTER", "ADDSLOTSRANGE", first, last), address)
        # distinct epochs from the start, as redis-cli --cluster create assigns them
        _expect_ok(await call(address, "CLUSTER", "SET-CONFIG-EPOCH", index + 1), address)
    for address in addresses[1:]:
        _expect_ok(await call(address, "CLUSTER", "MEET", addresses[0].host, addresses[0].port), address)
    deadline = trio.current_time() + START_LIMIT_S
    for address in addresses:
        while parse_info(await call(address, "CLUSTER", "INFO"), address).get("cluster_known_nodes") != str(
            len(addresses)
        ):
            if trio.current_time() > deadline:
                raise PeerMissing(
                    f"redis-server on {address} has not met the others within {START_LIMIT_S:.0f} s"
                )
            await trio.sleep(0.05)
    for index, address in enumerate(replicas):
        primary = primaries[index % options.shards]
        primary_id = await call(primary, "CLUSTER", "MYID")
        if not isinstance(primary_id, bytes):
            raise PeerMissing(f"redis-server on {primary} answers CLUSTER MYID with {primary_id!r}")
        _expect_ok(await call(address, "CLUSTER", "REPLICATE", primary_id.decode()), address)


def _expect_ok(reply: Reply, address: Address) -> None:
    if reply != b"OK":
        raise PeerMissing(
            f"redis-server on {address}: {reply.text if isinstance(reply, ErrorReply) else reply!r}"
        )
