"""The pods of one shard as real processes on loopback addresses. Only their names are made up."""

import http.client
import os
import sys
from contextlib import closing, suppress

import redis

from chaos.launching import ServerProcess
from client.ports import free_ports
from tests.cluster.local import HERE
from tests.support.waiting import wait_until


class LoopbackPods:
    """A context manager. `processes`: the latest of each pod, by number."""

    def __init__(self, directory, replicas, *settings):
        self.directory, self.replicas, self.settings = directory, replicas, settings
        self.port, self.http_port = free_ports(2)
        self.processes, self.variables, self.arguments = {}, {}, []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for number in self.processes:
            self.kill(number)

    def host(self, number):
        return f"127.0.0.{number + 2}"

    def start(self, number, grace_s=3600, kind="node"):
        words = [kind, f"--port={self.port}", f"--nodes=pods:{self.port}", "--shards=1"]
        words += [f"--replicas={self.replicas}", f"--dir={self.directory / str(number)}"]
        settings = (f"bind={self.host(number)}", f"http-port={self.http_port}", *self.settings)
        words += [f"--set={each}" for each in settings] + self.arguments
        variables = {name: value for name, value in os.environ.items() if not name.startswith("KUBERNETES_")}
        variables |= self.variables
        variables["TERMINATION_GRACE_SECONDS"] = str(grace_s)
        name = f"pods-{number}"
        self.processes[number] = ServerProcess(
            name,
            [sys.executable, "-c", POD, name, *words],
            self.directory / "pods.log",
            cwd=HERE,
            env=variables,
        )

    def kill(self, number):
        self.processes[number].kill_and_wait()

    def log(self):
        return (self.directory / "pods.log").read_text()

    def call(self, number, *words):
        """The reply; None if the pod is down or refuses."""
        client = redis.Redis(self.host(number), self.port, retry=None, socket_timeout=30)
        with suppress(redis.RedisError), client:
            return client.execute_command(*words)
        return None

    def wait(self, condition, what):
        return wait_until(condition, what, within_s=120, describe=self.log)

    def primary(self):
        """Waits for a pod that takes writes."""

        def writable():
            return [number for number in self.processes if self.call(number, "SET", "probe", "1")]

        return self.wait(writable, "a primary")[0]

    def wait_in_sync(self):
        primary = self.primary()
        self.wait(
            lambda: f"grapevine_in_sync {self.replicas + 1}" in self.page(primary, "metrics"), "the replicas"
        )
        return primary

    def page(self, number, name):
        """'' unless the status is 200."""
        connection = http.client.HTTPConnection(self.host(number), self.http_port, timeout=30)
        with suppress(OSError, http.client.HTTPException), closing(connection):
            connection.request("GET", f"/{name}")
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else ""
        return ""


POD = """
import socket, sys
from deploy.kubernetes.pod import main
name, look_up = sys.argv[1], socket.getaddrinfo
socket.gethostname = lambda: name
socket.getfqdn = lambda: name + ".pods"
def getaddrinfo(host, *rest, **options):
    text = (host.decode() if isinstance(host, bytes) else host or "").removesuffix(".")
    return look_up(f"127.0.0.{int(text[5:-5]) + 2}" if text.endswith(".pods") else host, *rest, **options)
socket.getaddrinfo = getaddrinfo
sys.exit(main(sys.argv[2:]))
"""
