"""A primary and its replica, as a drop-in or as Redis with Sentinel, whose processes a benchmark restarts.

Nothing restarts a process by itself here, so both products meet each fault with the same timing.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

from chaos.faults.processes import Target, prove
from chaos.launching import ServerProcess, answers, launched
from client.ports import LOCAL_HOST
from client.topology import Address
from deploy.local.process_command import process_argv

PORTS: Final = 5  # two copies, and three Sentinels or one router
SENTINEL_QUORUM: Final = 2
DEFAULT_DOWN_AFTER_MS: Final = 30_000
# After an attempt that has failed, Sentinel waits twice this long. By default that is six minutes.
TUNED_FAILOVER_TIMEOUT_MS: Final = 10_000
MASTER_NAME: Final = "mymaster"
TIMEOUT_S: Final = 1.0
# redis-py's own retries differ between its plain and its Sentinel client, so the caller does the repeating.
CLIENT_OPTIONS: Final[dict[str, Any]] = {
    "socket_timeout": TIMEOUT_S,
    "socket_connect_timeout": TIMEOUT_S,
    "retry": Retry(NoBackoff(), 0),
}


@dataclass(slots=True)
class Copy:
    """A server that can be started again. `argv` is its command line, without the address to bind."""

    address: Address
    directory: Path
    argv: Sequence[str]

    def info(self, section: str) -> dict[str, Any]:
        """The fields of INFO. A process that does not answer has none."""
        try:
            with redis.Redis(*self.address, **CLIENT_OPTIONS) as client:
                return dict(client.info(section))
        except redis.RedisError:
            return {}

    def target(self) -> Target:
        """Its process, for a signal. Raises Refused if it does not run."""
        return prove(self.address, self.info("server").get("process_id", 0))

    def start(self, stack: ExitStack) -> ServerProcess:
        """Starts it at its present address, and waits for nothing. The end of `stack` kills it."""
        argv = [*self.argv, "--bind", self.address.host]
        process = ServerProcess(f"the copy at {self.address}", argv, self.directory / "bench.log")
        stack.callback(process.kill_and_wait)
        return process


@dataclass(frozen=True, slots=True)
class Pair:
    """Two copies with an AOF, named after their first roles. `client` finds whichever is the primary."""

    primary: Copy
    replica: Copy
    client: redis.Redis


def replicates(one: Copy, other: Copy) -> bool:
    """Whether either is the replica of the other, and both ends say that the link is up."""
    infos = {info.get("role"): info for info in (one.info("replication"), other.info("replication"))}
    if infos.keys() != {"master", "slave"}:
        return False

    is_online = infos["master"].get("slave0", {}).get("state") == "online"
    return bool(is_online and infos["slave"]["master_link_status"] == "up")


@contextmanager
def drop_in(directory: Path, ports: range) -> Iterator[Pair]:
    """`grapevine up --drop-in`, with a plain client. Raises ServerFailed."""
    conf = directory / "redis.conf"
    conf.write_text(f'port {ports[-1]}\ndir "{directory}"\nappendonly yes\n')
    options = ["--drop-in", "--config", str(conf), "--port", str(ports[0]), "--replicas", "1", "--no-restart"]

    with launched(directory / "cluster", options, force=True) as record:
        plan = record.plan(directory / "cluster")
        primary, replica = (
            Copy(plan.address_of(each.port), plan.process_directory(each), process_argv(plan, each))
            for each in plan.processes()
            if each.kind == "node"
        )
        with redis.Redis(LOCAL_HOST, ports[-1], **CLIENT_OPTIONS) as client:
            yield Pair(primary, replica, client)


@contextmanager
def with_sentinels(program: str, down_after_ms: int, directory: Path, ports: range) -> Iterator[Pair]:
    """Two of redis-server and three Sentinels, with redis-py's client for them. Raises ServerFailed."""
    primary_port, replica_port, *sentinel_ports = ports

    def configured(port: int, *lines: str) -> Copy:
        """Sentinel records a failover in the files of all processes, so each has its own."""
        home = directory / str(port)
        home.mkdir()
        (home / "redis.conf").write_text("\n".join([f"port {port}", f'dir "{home}"', *lines, ""]))
        return Copy(Address(LOCAL_HOST, port), home, [program, str(home / "redis.conf")])

    with ExitStack() as stack:
        primary = configured(primary_port, "appendonly yes")
        replica = configured(replica_port, "appendonly yes", f"replicaof {LOCAL_HOST} {primary_port}")
        primary.start(stack).wait_ready(partial(answers, primary_port))
        replica.start(stack).wait_ready(partial(replicates, primary, replica))

        lines = [f"sentinel monitor {MASTER_NAME} {LOCAL_HOST} {primary_port} {SENTINEL_QUORUM}"]
        if down_after_ms != DEFAULT_DOWN_AFTER_MS:
            lines.append(f"sentinel down-after-milliseconds {MASTER_NAME} {down_after_ms}")
            lines.append(f"sentinel failover-timeout {MASTER_NAME} {TUNED_FAILOVER_TIMEOUT_MS}")

        processes = []
        for port in sentinel_ports:
            sentinel = configured(port, *lines)
            sentinel.argv = [*sentinel.argv, "--sentinel"]
            processes.append(sentinel.start(stack))

        for port, process in zip(sentinel_ports, processes, strict=True):
            process.wait_ready(partial(_knows_all, port, len(sentinel_ports)))

        sentinels = Sentinel([(LOCAL_HOST, port) for port in sentinel_ports], **CLIENT_OPTIONS)
        for each in sentinels.sentinels:
            stack.callback(each.close)
        yield Pair(primary, replica, stack.enter_context(sentinels.master_for(MASTER_NAME)))


def _knows_all(port: int, sentinel_count: int) -> bool:
    """Whether this Sentinel has found the other Sentinels, and a replica that it could promote."""
    if not answers(port):
        return False

    with redis.Redis(LOCAL_HOST, port) as sentinel:
        others = sentinel.sentinel_sentinels(MASTER_NAME)
        links = [each["master-link-status"] for each in sentinel.sentinel_slaves(MASTER_NAME)]
    return len(others) == sentinel_count - 1 and links == ["ok"]
