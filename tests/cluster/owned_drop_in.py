"""A drop-in that follows a redis.conf."""

from functools import partial

import pytest
import trio

from client.call import call
from client.connection import ConnectionLost
from client.login import Login, acting_as
from client.ports import free_ports
from client.topology import Address
from deploy.local.adoption import find_running
from deploy.local.record import existing_record
from tests.cluster.asking import last
from tests.cluster.local import grapevine


class DropIn:
    def __init__(self, folder):
        self.ports = free_ports(4)
        self.port = self.ports[2]
        self.conf = folder / "redis.conf"
        self.home = folder / "cluster"

    def run(self, *words):
        done = grapevine(*words, "--dir", str(self.home))
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    def up(self, *lines, options=()):
        self.conf.write_text("\n".join([f"port {self.port}", f"dir {self.conf.parent}", *lines, ""]))
        words = ("--detach", "--fork", "--config", str(self.conf), "--port", str(self.ports[0]))
        return self.run("up", "--drop-in", *words, *options)

    def restart(self, *lines, options=()):
        self.run("down")
        return self.up(*lines, options=options)

    def ask(self, commands):
        return str(last(self.port, commands))

    def shut_down(self, port, password=""):
        with acting_as(Login(password=password)), pytest.raises(ConnectionLost):
            trio.run(partial(call, Address("127.0.0.1", port), "SHUTDOWN", "SAVE", timeout_ms=30_000))

    def processes(self):
        record = existing_record(self.home)
        return {"launcher": record.launcher, **find_running(record.plan(self.home), record)}
