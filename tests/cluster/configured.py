"""A small cluster of any kind, with what its owner does to settings and users.

A key is a parameter's name, or `user NAME`. A user's value is its one key pattern.
"""

import re
import signal
import socket
from contextlib import contextmanager

import redis

from client.ports import BUS_OFFSET, free_ports
from deploy.drop_in.rewrite import OWN_FILE
from deploy.local.record import existing_record
from deploy.processes import is_alive, send_signal
from deploy.spec.settings import USER
from tests.cluster.local import grapevine, kill_leftovers
from tests.support import timings
from tests.support.waiting import wait_until

KINDS = {
    "drop-in": ("--drop-in", "--replicas", "0"),
    "bare-drop-in": ("--drop-in", "--replicas", "0"),  # without --config
    "cluster": ("--shards", "1", "--replicas", "0"),
    "group": ("--cluster-mode", "disabled", "--replicas", "1"),
    "memcached": ("--engine", "memcached", "--nodes", "2"),
}


class Configured:
    """`version`: one of two_versions.py that runs the commands, in place of this tree."""

    def __init__(self, folder, kind):
        self.kind = kind
        self.is_drop_in = kind.endswith("drop-in")
        self.has_members = kind != "memcached"
        self.home = folder / "cluster"
        self.first_port, _, self.port = free_ports(3)
        self.password = None
        self.version = None

        self.conf = self.home / OWN_FILE if kind == "bare-drop-in" else folder / "redis.conf"
        if kind != "bare-drop-in":
            self.conf.write_text(f"port {self.port}\ndir {folder}\n" if self.is_drop_in else "")

    # ---- commands ----------------------------------------------------------------------------------------

    def run(self, *words, target=None):
        words = [*map(str, words), *(target or ("--dir", str(self.home)))]
        if self.version is not None:
            return self.version.run(*words)

        done = grapevine(*words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def create(self, *options):
        shape = [*KINDS[self.kind], "--port", self.first_port]
        if self.has_members:
            shape += ["--router-port", self.port, *(timings.options() if self.version else ())]
        return self.up(*shape, *options)

    def up(self, *options, names_file=True):
        file = ("--config", self.conf) if names_file and self.conf.parent != self.home else ()
        return self.run("up", "--detach", "--fork", *file, *options)

    def cold_start(self, *options, names_file=True):
        self.run("down")
        return self.up(*options, names_file=names_file)

    def kill(self):
        record = existing_record(self.home)
        keys = [record.launcher, *(each.key for each in record.started)]
        for key in keys:
            send_signal(key, signal.SIGKILL)
        wait_until(lambda: not any(map(is_alive, keys)), "the end of all processes")

    # ---- the file ----------------------------------------------------------------------------------------

    def edit(self, key, value):
        """None deletes the line."""
        lines = [each for each in self._text().splitlines() if not each.startswith(f"{key} ")]
        if value is not None:
            lines.append(option_for(key, value).replace("=", " ", 1))
        self.conf.write_text("".join(f"{each}\n" for each in lines))

    def lines(self, keys):
        """The values that the file has for these keys."""
        return _values_in(self._text().replace('"', "").splitlines(), keys)

    def _text(self):
        return self.conf.read_text() if self.conf.exists() else ""

    # ---- the members -------------------------------------------------------------------------------------

    @property
    def entry(self):
        """The router's port for plain clients."""
        return existing_record(self.home).proxy_port or self.port

    def ask(self, *words, port=None, **login):
        """The raw reply of the router, or of the process at `port`."""
        login = login or {"password": self.password}
        with redis.Redis(
            "127.0.0.1", port or self.entry, protocol=2, decode_responses=True, retry=None, **login
        ) as client:
            client.response_callbacks.clear()
            return client.execute_command(*words)

    def admits(self, **login):
        try:
            return self.ask("EXISTS", "a", **{"password": None} | login) in (0, 1)
        except redis.AuthenticationError:
            return False

    def listens_at(self, host):
        with socket.socket() as link:
            return link.connect_ex((host, self.port)) == 0

    def command(self, key, value):
        """Sends CONFIG SET, ACL SETUSER or ACL DELUSER. Each memcached node needs its own."""
        words = ("CONFIG", "SET", key, value)
        if (name := key.removeprefix(USER)) != key:
            rules = ("reset", "on", f"~{value}")
            words = ("ACL", "DELUSER", name) if value is None else ("ACL", "SETUSER", name, *rules)
        for port in [self.entry] if self.has_members else self._ports():
            self.ask(*words, port=port)

    def values(self, keys):
        """What each process has, by its port."""
        found = {}
        for port in self._ports():
            names = [key for key in keys if not key.startswith(USER)]
            reply = self.ask("CONFIG", "GET", *names, port=port) if names else []
            parameters = dict(zip(reply[::2], reply[1::2], strict=True))
            users = _values_in(self.ask("ACL", "LIST", port=port), keys)
            found[port] = dict.fromkeys(keys) | parameters | users
        return found

    def expect(self, wanted):
        found = self.values(wanted)
        assert found == dict.fromkeys(found, wanted)

    def _ports(self):
        ports = existing_record(self.home).plan(self.home).node_ports
        return [*ports, self.port] if self.has_members else [port + BUS_OFFSET for port in ports]


@contextmanager
def configured(folder, kind):
    """It is not started yet. No process outlives the block."""
    folder.mkdir(exist_ok=True)
    cluster = Configured(folder, kind)
    try:
        yield cluster
    finally:
        grapevine("down", "--force", "--dir", str(cluster.home))
        kill_leftovers(cluster.home)


def option_for(key, value):
    """The argument of --set."""
    return f"user={key.removeprefix(USER)} on ~{value}" if key.startswith(USER) else f"{key}={value}"


def _values_in(lines, keys):
    found = {}
    for key in keys:
        if values := [line.removeprefix(f"{key} ") for line in lines if line.startswith(f"{key} ")]:
            found[key] = re.search(r"~(\S+)", values[-1])[1] if key.startswith(USER) else " ".join(values)
    return found
