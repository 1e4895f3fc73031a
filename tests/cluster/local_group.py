"""A group that `grapevine up` has started, for tests that stop and restart it."""

from client.ports import free_ports
from tests.cluster.access import connect
from tests.cluster.local import grapevine


class Group:
    """One primary without cluster mode, which has one key. It may have one replica."""

    def __init__(self, directory, *settings, replicas=0):
        self.directory, ports = str(directory), free_ports(5 + replicas)
        self.port, self.primary_port = ports[0], ports[-3]
        words = ["--cluster-mode", "disabled", "--replicas", str(replicas), "--port", str(self.port)]
        for name, port in zip(("router", "primary", "reader", "sentinel"), ports[-4:], strict=True):
            words += [f"--{name}-port", str(port)]
        self.up(*words, *(word for each in settings for word in ("--set", each)))
        self.call("SET", "k", "precious")

    def up(self, *words):
        done = grapevine("up", "--detach", "--fork", "--dir", self.directory, *words)
        assert done.returncode == 0, done.stdout + done.stderr

    def call(self, *words, **options):
        with connect(self.port, **options) as client:
            return client.execute_command(*words)
