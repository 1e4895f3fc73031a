"""A neighbour that accepts the same login has taken the port of a cluster's dead first node."""

import signal
from contextlib import ExitStack

import pytest
import trio
from redis import Redis

from deploy.local.adoption import Adopted
from deploy.local.record import existing_record
from deploy.processes import send_signal
from tests.deploy.commands.shell import Shell

pytestmark = [pytest.mark.slow, pytest.mark.extended]

UP = "grapevine up --detach --replicas 0 --no-router --no-restart --set requirepass=secret"
TAKEN = "another cluster has taken"


def test_no_command_takes_the_neighbour_for_a_member(tmp_path):
    shell = Shell(tmp_path)
    with ExitStack() as stack:
        shell.run(f"{UP} --shards 2 --port 0")
        stack.callback(shell.run, "grapevine down --force")
        shell.run("grapevine backup a.rdb")
        first = min(existing_record(tmp_path / ".cluster").started, key=lambda each: each.port)
        send_signal(first.key, signal.SIGKILL)
        trio.run(Adopted(first.key).wait)

        shell.run(f"{UP} --shards 1 --port {first.port} --dir neighbour")
        stack.callback(shell.run, "grapevine down --dir neighbour")
        neighbour = stack.enter_context(Redis("127.0.0.1", first.port, password="secret"))
        neighbour.set("b", 1)

        for words in ("status", "scale --replicas 1"):
            assert TAKEN in shell.run(f"grapevine {words} -a secret", status=1)
        for words in ("delete --match '*'", "restore a.rdb --replace"):  # these wait for a failover
            with shell.start(f"grapevine {words} --yes -a secret") as command:
                has_noticed = any(TAKEN in line for line in command.stdout)
                command.kill()
            assert has_noticed, words

        neighbour.config_set("save", "3600 1")
        shell.run("grapevine down -a secret")
        assert neighbour.info("persistence")["rdb_saves"] == 0
        assert neighbour.get("b") == b"1"
