"""Lets a real Redis judge a snapshot file."""

import shutil
import tempfile
from contextlib import contextmanager

from redis import Redis

from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM
from tests.support.waiting import wait_until


@contextmanager
def redis_on(path, peer=SYSTEM):
    """The port of a Redis that has loaded a copy of this file."""
    with tempfile.TemporaryDirectory() as directory:
        shutil.copy(path, f"{directory}/dump.rdb")
        with RedisServer("--dir", directory, peer=peer) as server, Redis(port=server.port) as client:
            wait_until(lambda: not client.info()["loading"])
            yield server.port
