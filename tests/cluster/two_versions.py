"""Real processes of the last release and of this tree."""

import os
import shutil
import signal
import subprocess
import sys
import uuid
from dataclasses import dataclass
from pathlib import Path

import pytest
import redis

from chaos.launching import ServerProcess
from client.ports import LOCAL_HOST, free_ports
from deploy.local.record import existing_record
from deploy.processes import is_alive, send_signal
from grapevine import PACKAGES
from node.version import GRAPEVINE_VERSION
from tests.cluster.local import HERE, kill_leftovers
from tests.support import timings
from tests.support.waiting import wait_until

LIMIT_S = 90
_FOREIGN = ("PYTHONPATH", "KUBERNETES_", "REDISCLI_")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(_FOREIGN)}


@dataclass(frozen=True)
class Version:
    number: str
    tree: Path
    python: Path

    def argv(self, *words):
        return [str(each) for each in (self.python, "-P", self.tree / "grapevine.py", *words)]

    def program(self, text, *words):
        """The command line for Python code that imports this version."""
        prelude = f"import sys; sys.path.insert(0, {str(self.tree)!r})"
        return [str(self.python), "-P", "-c", f"{prelude}; exec({text!r})", *words]

    def run(self, *words, status=0):
        return output_of(self.argv(*words), status)

    def install(self, tree):
        """Replaces the files in `tree`, as pip does under running processes."""
        shutil.rmtree(tree, ignore_errors=True)
        shutil.copytree(self.tree / "deploy", tree / "deploy")  # a launcher would resolve a link
        shutil.copy(self.tree / "grapevine.py", tree)
        for name in PACKAGES - {"deploy"}:
            (tree / name).symlink_to(self.tree / name)
        return Version(self.number, tree, NEW.python)


_COMMIT, _NUMBER = (HERE / "tests/last_release.txt").read_text().split()
_RELEASED = (HERE / f"build/released-{_COMMIT}").resolve()
OLD = Version(_NUMBER, _RELEASED, _RELEASED / ".venv/bin/python")
NEW = Version(GRAPEVINE_VERSION, HERE, Path(sys.executable))

needs_release = pytest.mark.skipif(
    not OLD.python.with_name("grapevine").exists(),
    reason=f"version {OLD.number} is not built (sh tests/build_released.sh)",
)


def output_of(argv, status=0):
    done = subprocess.run(
        argv, input="", capture_output=True, text=True, env=ENVIRONMENT, timeout=2 * LIMIT_S, check=False
    )
    print(done.stdout, done.stderr)  # for the report of a later failure
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


class Members:
    """One shard and its router. `access` has the client's options for redis-py."""

    def __init__(self, stack, folder, nodes, router):
        self.stack = stack
        self.folder = folder
        self.nodes = nodes
        self.router = router
        self.entry = router
        self.access = {}
        self.processes = {}
        self._clients = {}
        self._written = []

    @property
    def all(self):
        return [*self.nodes, self.router]

    def start(self, address, argv):
        """Starts a process by hand, in place of the last one at this address."""
        if address in self.processes:
            assert self.processes[address].stop(LIMIT_S), f"{address} does not stop"
        log = self.folder / "{}-{}.log".format(*address)
        self.processes[address] = ServerProcess(log.stem, argv, log, env=ENVIRONMENT, cwd=self.folder)
        self.stack.callback(self.processes[address].kill_and_wait)

    def ask(self, command, at=None, **access):
        """The reply, or the error. With `access`, it logs in anew."""
        options = {"retry": None, "socket_timeout": 30, "decode_responses": True, "protocol": 2}
        options |= self.access | access
        at = at or self.entry
        key = (at, *options.items())
        if key not in self._clients:  # polling with TLS handshakes would take a whole core
            self._clients[key] = self.stack.enter_context(redis.Redis(*at, **options))
        if access:
            self._clients[key].connection_pool.disconnect()

        try:
            return self._clients[key].execute_command(*command.split())
        except redis.RedisError as error:
            return error

    def info(self, at):
        reply = self.ask("INFO server replication cluster keyspace", at)
        return reply if isinstance(reply, dict) else {}

    def field(self, name):
        return {self.info(each).get(name) for each in self.all}

    def setting(self, name):
        return {self.ask(f"CONFIG GET {name}", each)[1] for each in self.nodes}

    def identity(self):
        ids = [self.ask("CLUSTER MYID", each) for each in self.nodes]
        return ids, self.setting("masteruser"), self.setting("gossip-key-file")

    def admits(self, username, password):
        """The set of all members' verdicts."""
        return {self.ask("PING", each, username=username, password=password) is True for each in self.all}

    def wait(self, condition, what):
        def logs():
            return "".join(f"\n{log}\n{log.read_text()[-900:]}" for log in sorted(self.folder.rglob("*.log")))

        wait_until(condition, what, within_s=LIMIT_S, describe=logs)

    def wait_for(self, version, at):
        self.wait(
            lambda: self.info(at).get("grapevine_version") == version.number, f"{version.number} at {at}"
        )

    def check_data(self, *versions):
        """Exactly these versions run, a new write reaches every node, and the earlier ones remain."""
        key = uuid.uuid4().hex
        self._written.append(key)
        self.wait(lambda: self.ask(f"SET {key} 1") is True, "a write")
        self.check_copy(self)
        found = self.field("grapevine_version")
        assert found == {each.number for each in versions}, found

    def check_copy(self, source):
        keys = source._written
        self.wait(lambda: all(self._key_count(at) == len(keys) for at in self.nodes), "all copies")
        self.wait(lambda: all(self.ask(f"GET {key}") == "1" for key in keys), "all values")

    def _key_count(self, at):
        return sum(value["keys"] for name, value in self.info(at).items() if name.startswith("db"))


class DropIn(Members):
    """The cluster of `up --drop-in --config`. Only the last release gets `old_options`."""

    old_options = ()

    def __init__(self, stack, folder, replicas=1):
        *nodes, router = ((LOCAL_HOST, port) for port in free_ports(replicas + 2))
        super().__init__(stack, folder, nodes, router)
        folder.mkdir()
        self.home = folder / "cluster"
        self.conf = folder / "redis.conf"
        self.aclfile = folder / "users.acl"
        self._shape = ("--port", nodes[0][1], "--replicas", replicas, *timings.options())
        stack.callback(kill_leftovers, self.home)

    def run(self, version, *words, status=0):
        return version.run(*words, "--dir", self.home, status=status)

    def create(self, version, *lines, options=()):
        self.conf.write_text("\n".join([f"port {self.router[1]}", f"dir {self.folder}", *lines, ""]))
        self._options = options
        return self.up(version)

    def up(self, version):
        """Always with the same words, as in a unit file."""
        options = (*self._options, *self.old_options) if version.number == OLD.number else self._options
        return self.run(version, "up", "--drop-in", "--detach", "--config", self.conf, *self._shape, *options)

    def cold_start(self, version):
        self.run(NEW, "down")
        return self.up(version)

    def replace_launcher(self, version):
        launcher = existing_record(self.home).launcher
        send_signal(launcher, signal.SIGKILL)
        self.wait(lambda: not is_alive(launcher), "the launcher's end")
        self.up(version)

    def upgrade(self, address):
        os.kill(self.info(address)["process_id"], signal.SIGTERM)
        self.wait_for(NEW, address)
