"""`grapevine restart --url` says what is wrong, and stops at a process that does not come back."""

import os
import signal
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from client.errors import Failed
from client.ports import free_port
from client.topology import Address
from deploy.cli import main
from deploy.commands.plain_screen import PlainScreen
from deploy.operations import restart_remote
from node.config.config import Config
from tests.cluster.local import running_cluster


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["--exec", "true {port}"], "--exec needs --url"),
        (["-u", "URL", "--set", "hz=5"], "change each process's file"),
        (["-u", "URL", "--exec", "docker compose restart"], "must restart one process"),
        (["-u", "URL", "--exec", "ssh '{host}"], "No closing quotation"),
        (["-u", "URL"], "no member of a cluster answers"),
    ],
)
def test_bad_input(capsys, words, reason):
    url = f"redis://127.0.0.1:{free_port()}"
    assert main(["restart", *(word.replace("URL", url) for word in words)]) == 1
    assert reason in capsys.readouterr().err


async def test_a_process_that_nothing_starts_again(monkeypatch):
    monkeypatch.setattr(restart_remote, "HEALTHY_S", 0)
    ended = SimpleNamespace(address=Address("127.0.0.1", free_port()))
    with pytest.raises(Failed, match=f"{ended.address} has not come back.*Restart=always"):
        await restart_remote._wait_for_restart(ended)


@pytest.mark.long
def test_new_files_restart_a_cluster_that_refuses_writes(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(restart_remote, "SETTLE_S", 0)
    with running_cluster(
        tmp_path, shards=1, replicas=1, secured=False, settings=("appendonly=no",)
    ) as cluster:
        with cluster.client() as client:
            client.set("kept", "1")
        cluster.node(cluster.ports[0]).execute_command(
            "GRAPEVINE", "CONFIG", "SET", "min-replicas-to-write", 2
        )

        async def end(port):
            os.kill(await trio.to_thread.run_sync(cluster.pid, port), signal.SIGTERM)

        ways = {Address("127.0.0.1", port): partial(end, port) for port in cluster.ports}
        options = {"force": False, "dry_run": False, "only": ways, "own_ways": ways, "then": {}}
        restart = partial(
            restart_remote.restart_remote, min(ways), (), PlainScreen(), trio.Event(), **options
        )
        assert trio.run(restart) == 0

        assert (
            "2 of 3 processes have restarted, and the cluster still has troubles" in capsys.readouterr().out
        )
        with cluster.client() as client:
            assert client.get("kept") == b"1"


@pytest.mark.long
def test_a_last_copy_is_judged_by_the_files_that_it_restarts_with(tmp_path):
    with running_cluster(tmp_path, shards=1, replicas=0, secured=False) as cluster:
        address = Address("127.0.0.1", cluster.ports[0])

        def restart(*lines):
            options = {"force": False, "dry_run": True, "then": Config.load(None, lines=lines).shown()}
            return trio.run(
                partial(restart_remote.restart_remote, address, (), PlainScreen(), trio.Event(), **options)
            )

        assert restart("appendonly yes") == 0
        with pytest.raises(Failed, match="would not find its data on disk"):
            restart("appendonly yes", "appenddirname other")
