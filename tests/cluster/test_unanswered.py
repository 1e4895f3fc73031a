"""A script gives no answer, so a command that foresees a loss changes nothing without --yes."""

import subprocess

import pytest

from chaos.launching import AttachedProcess
from client.ports import free_port
from deploy.local.spawn import grapevine_argv
from tests.cluster.local import grapevine, launched, running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KEYS = 600


def test_no_key_is_evicted_until_the_script_says_yes(tmp_path):
    settings = ("maxmemory=5mb", "maxmemory-policy=allkeys-lru")
    with running_cluster(tmp_path / "cluster", shards=2, replicas=0, settings=settings) as cluster:
        proxy = cluster.node(cluster.proxy_port)
        for number in range(KEYS):
            proxy.set(f"key:{number}", bytes(10_000))
        target = ["--dir", str(cluster.directory)]

        for line in (
            "scale --shards 1",
            "config set maxmemory 2mb",
            "namespace set a --prefix key: --maxmemory 1mb",
        ):
            argv = grapevine_argv([*line.split(), *target])
            with AttachedProcess(argv, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as script:
                assert script.wait(60) == 1, line  # its input stays open
                assert "add --yes" in script.stderr.read(), line
            assert proxy.dbsize() == KEYS, line

        assert grapevine("config", "set", "maxmemory", "2mb", "--yes", *target).returncode == 0


def test_a_service_starts_from_its_file_whatever_that_says(tmp_path):
    conf = tmp_path / "redis.conf"
    conf.write_text(f"port {free_port()}\ndir {tmp_path}\nmaxmemory 512\n")
    words = ["--drop-in", "--replicas", "0", "--config", str(conf), "--port", str(free_port())]

    typed = grapevine("up", "--detach", "--dir", str(tmp_path / "typed"), *words, "--set", "maxmemory=256")
    assert (typed.returncode, "add --yes" in typed.stderr) == (1, True)

    with launched(tmp_path / "cluster", *words) as said:
        assert "add --yes" not in said

    unasked = grapevine("up", "--dry-run", "--dir", str(tmp_path / "cluster"), *words)
    assert (unasked.returncode, "in bytes" in unasked.stderr) == (0, True)
