"""No command line of a local cluster shows a password."""

from pathlib import Path

import pytest
import redis

from client.ports import free_ports
from deploy.local.access.secret_settings import SECRETS_FILE, move_secrets_to_file
from deploy.local.record import read_record
from deploy.processes import command_line
from node.config.parameter_kinds import Only
from node.config.redis_conf import BY_ANY_NAME
from node.server import build_parser, load_config
from tests.cluster.local import grapevine


@pytest.mark.parametrize(
    "name",
    [
        name
        for name, parameter in BY_ANY_NAME.items()
        if parameter.secret and not isinstance(parameter.kind, Only)
    ],
)
@pytest.mark.parametrize("value", ["", "get s3cret", '#s3cret "\\=\\"ü"'])
def test_a_secret_means_the_same_in_the_file(name: str, value: str, tmp_path: Path) -> None:
    directory = tmp_path / "a [1] *"
    words = ["--set", f"{name}=set s3cret", "--set", "timeout=7", "--set", f"{name.upper()}={value}"]
    moved = move_secrets_to_file(words, directory)
    assert "s3cret" not in " ".join(moved)
    assert (directory / SECRETS_FILE).stat().st_mode & 0o777 == 0o600
    before, after = (load_config(build_parser().parse_args(each)) for each in (words, moved))
    assert (after.shared(), after.like_redis) == (before.shared(), False)
    assert move_secrets_to_file(words[2:4], directory) == words[2:4]
    assert not (directory / SECRETS_FILE).exists()


def test_the_new_names_of_commands_move_too(tmp_path: Path) -> None:
    moved = move_secrets_to_file(["--set", "rename-commands=flushall s3cret"], tmp_path)
    assert "s3cret" not in " ".join(moved)
    assert load_config(build_parser().parse_args(moved)).show("rename-commands") == "flushall s3cret"


@pytest.mark.slow
@pytest.mark.long
def test_no_process_of_a_cluster_shows_the_password(tmp_path: Path) -> None:
    port, directory = free_ports(2).start, ("--dir", str(tmp_path))
    shape = ("--shards", "1", "--replicas", "0", "--port", str(port), "--router-port", str(port + 1))
    secrets = ("--set", "requirepass=s3cret", "--set=masterauth=s3cret")
    try:
        started = grapevine("up", "--detach", *secrets, *shape, *directory)
        assert started.returncode == 0, started.stderr
        record = read_record(tmp_path)
        assert record is not None
        assert record.launcher is not None
        pids = [record.launcher.pid]
        for each in (port, port + 1):
            with redis.Redis(port=each) as stranger, pytest.raises(redis.AuthenticationError):
                stranger.ping()
            with redis.Redis(port=each, password="s3cret") as client:
                pids.append(client.info("server")["process_id"])
        for pid in pids:
            assert str(tmp_path) in " ".join(command_line(pid))
            assert "s3cret" not in " ".join(command_line(pid))
    finally:
        grapevine("down", *directory)
