"""The drop-in and Redis, each in a container. They get the same redis.conf."""

import re
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

from redis import OutOfMemoryError, Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from bench.harness.cgroups import entering
from chaos.launching import PING, ServerProcess, answers
from client.ports import free_ports
from deploy.local.record import existing_record
from deploy.local.spawn import grapevine_argv
from deploy.processes import is_alive, send_signal
from tests.cluster.local import kill_leftovers
from tests.support.container import anonymous_bytes
from tests.support.oracle import RedisServer
from tests.support.peers import program
from tests.support.processes import has_loaded
from tests.support.waiting import wait_until

PEER = "redis-8.8"
PATIENCE_S = 90
LOG_LINES = 20


def connect(port, db=0):
    return Redis(port=port, db=db, protocol=2, socket_timeout=PATIENCE_S, retry=Retry(NoBackoff(), 0))


def info(port):
    with connect(port) as client:
        return client.info()


class Server:
    def __init__(self, group, directory, lines):
        self.group, self.directory, self.conf = group, directory, directory / "redis.conf"
        self.port, *self.node_ports = free_ports(8)[:3]
        self.conf.write_text("\n".join([f"port {self.port}", "bind 127.0.0.1", f"dir {directory}", *lines]))

    def memory_mb(self):
        """By process."""
        pids = (self.group / "cgroup.procs").read_text().split()
        return {
            f"{pid} {Path('/proc', pid, 'comm').read_text().strip()}": anonymous_bytes(pid) >> 20
            for pid in pids
        }

    def last_words(self):
        lines = [
            f"{line[:200]} ({log.parent.name})"
            for log in self.directory.rglob("*.log")
            for line in log.read_text().splitlines()
            if not re.search(r"grapevine\.(gossip|audit)", line)
        ]
        return "\n".join(sorted(lines)[-LOG_LINES:])


class DropIn(Server):
    name, has_failover = "Grapevine", True

    def start(self):
        self.home = self.directory / "cluster"
        words = f"up --drop-in --detach --replicas 1 --port {self.node_ports[0]}".split()
        argv = grapevine_argv([*words, "--config", str(self.conf), "--dir", str(self.home)])
        done = subprocess.run([*entering(self.group), *argv], capture_output=True, check=False, timeout=300)
        assert done.returncode == 0, f"it does not start: {done.stderr.decode()}"

    def stop(self):
        launcher = existing_record(self.home).launcher
        send_signal(launcher, signal.SIGTERM)
        wait_until(lambda: not is_alive(launcher), "the stop", within_s=PATIENCE_S)

    def close(self):
        kill_leftovers(self.home)

    def nodes(self):
        """The ports of the primary and of the replica."""
        return sorted(self.node_ports, key=lambda port: info(port)["role"])

    def signal(self, port, number):
        (node,) = (each for each in existing_record(self.home).started if each.port == port)
        send_signal(node.key, number)

    def wait_for_replica(self):
        primary, replica = self.nodes()
        offset = info(primary)["master_repl_offset"]

        def has_caught_up():
            found = info(replica)
            return found.get("master_link_status") == "up" and found["master_repl_offset"] >= offset

        wait_until(has_caught_up, "the replica catches up", within_s=PATIENCE_S)

    def check_replica(self):
        def digests():
            with connect(self.node_ports[0]) as first, connect(self.node_ports[1]) as second:
                return {node.execute_command("DEBUG", "DIGEST") for node in (first, second)}

        wait_until(lambda: len(digests()) == 1, "the replica has the primary's data")

    def begin_full_sync(self):
        """Holds the replica until the primary's backlog has moved past it. Returns the replica's port."""
        primary, replica = self.nodes()
        with connect(primary) as node, connect(self.port, db=1) as client:
            syncs = node.info()["sync_full"]
            self.signal(replica, signal.SIGSTOP)
            node.client_kill_filter(_type="replica")
            offset = node.info()["master_repl_offset"]
            while node.info()["repl_backlog_first_byte_offset"] <= offset + 1:
                with suppress(OutOfMemoryError):  # the last job may have left little room for a moment
                    client.set("padding", bytes(200_000))
            self.signal(replica, signal.SIGCONT)
            wait_until(lambda: node.info()["sync_full"] > syncs, "a full sync begins")
        return replica

    @contextmanager
    def syncing(self):
        yield self.begin_full_sync()

    def crash_in_a_full_sync(self, share):
        """Kills the primary when the replica has read this share of the data, or else all that it needs."""
        primary = self.nodes()[0]
        pid, read_bytes = info(primary)["process_id"], share * info(primary)["used_memory_dataset"]
        replica = self.begin_full_sync()

        def is_far_enough():
            found = info(replica)
            return found.get("master_sync_read_bytes", 0) > read_bytes or found["master_link_status"] == "up"

        wait_until(is_far_enough, "the full sync advances", within_s=PATIENCE_S)
        self.signal(primary, signal.SIGKILL)
        wait_until(lambda: self._is_whole_without(pid), "both nodes are back", within_s=PATIENCE_S)

    def _is_whole_without(self, pid):
        pids = [each.key.pid for each in existing_record(self.home).started]
        if pid in pids or not all(answers(port, PING, b"") for port in self.node_ports):
            return False
        return info(self.nodes()[1]).get("master_link_status") == "up" and has_loaded(self.port)


class Peer(Server):
    """One Redis. It has a replica only for a full sync, outside its container."""

    name, has_failover = "Redis", False

    def start(self):
        argv = [*entering(self.group), program(PEER), str(self.conf), "--repl-diskless-sync-delay", "0"]
        self.process = ServerProcess(PEER, argv, self.directory / "redis.log")
        self.process.wait_ready(lambda: has_loaded(self.port))

    def stop(self):
        assert self.process.stop(PATIENCE_S), "it does not stop"

    def close(self):
        self.process.kill_and_wait()

    def wait_for_replica(self):
        pass

    def check_replica(self):
        pass

    @contextmanager
    def syncing(self):
        syncs = info(self.port)["sync_full"]
        with RedisServer("--replicaof", "127.0.0.1", str(self.port), peer=PEER) as replica:
            wait_until(lambda: info(self.port)["sync_full"] > syncs, "a full sync begins")
            yield replica.port

    def crash_in_a_full_sync(self, share):
        """Nothing would take over, so Redis is spared."""
