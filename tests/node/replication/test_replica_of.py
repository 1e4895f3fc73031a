"""A stand-alone node comes back in the role that it was last given."""

from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from node.config.config import Config, ConfigError
from tests.support.oracle import NodeServer, RedisServer
from tests.support.peers import program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def primary():
    with NodeServer() as server:
        yield server


@contextmanager
def started(directory: Path, *options: str):
    with (
        NodeServer("--dir", str(directory), *options) as server,
        redis.Redis(port=server.port, socket_timeout=30) as client,
    ):
        yield client


def follows(client: redis.Redis) -> str:
    info = client.info("replication")
    primary = f"{info['master_host']} {info['master_port']}" if info["role"] == "slave" else ""
    assert client.config_get("replicaof", "slaveof") == {"replicaof": primary, "slaveof": primary}
    return primary


@pytest.mark.extended
def test_config_rewrite_keeps_the_role(tmp_path: Path, primary: NodeServer) -> None:
    file = tmp_path / "redis.conf"
    file.write_text("hz 20\n")
    with started(tmp_path, "--config", str(file)) as client:
        client.replicaof("127.0.0.1", primary.port)
        client.config_rewrite()
    with started(tmp_path, "--config", str(file)) as client:
        assert follows(client) == f"127.0.0.1 {primary.port}"
        client.replicaof("no", "one")
        assert follows(client) == ""
        client.config_rewrite()
    assert "replicaof" not in file.read_text()


@pytest.mark.extended
def test_a_promoted_node_keeps_its_writes_until_the_command_line_changes(
    tmp_path: Path, primary: NodeServer
) -> None:
    options = ("--set", "save=3600 1", "--replica-of")
    with started(tmp_path, *options, f"127.0.0.1:{primary.port}") as client:
        assert follows(client) == f"127.0.0.1 {primary.port}"
        wait_until(lambda: client.info()["master_link_status"] == "up")
        client.replicaof("no", "one")
        client.set("since", "promotion")
    with started(tmp_path, *options, f"127.0.0.1:{primary.port}") as client:
        assert (follows(client), client.get("since")) == ("", b"promotion")
    with started(tmp_path, *options, f"localhost:{primary.port}") as client:
        assert follows(client) == f"localhost {primary.port}"


def test_an_included_file_does_not_undo_a_rewrite(tmp_path: Path) -> None:
    (tmp_path / "more.conf").write_text("slaveof 127.0.0.1 1\nhz 30\n")
    file = tmp_path / "redis.conf"
    file.write_text(f"hz 20\ninclude {tmp_path}/more.conf\n")
    config = Config.load(file)
    config.record("replicaof", "")
    config.set_many([("hz", "40")])
    config.rewrite()
    assert Config.load(file).shown() == config.shown()


@pytest.mark.parametrize(
    "settings",
    [
        ["replicaof=host"],
        ["replicaof=host 70000"],
        ["replicaof=host 1", "cluster-enabled=yes"],
        ["replicaof=host 1", "replication-group=yes"],
    ],
)
def test_a_primary_that_cannot_be_followed_is_refused(settings: list[str]) -> None:
    with pytest.raises(ConfigError, match="replicaof"):
        Config.load(None, settings)


@pytest.mark.extended
@pytest.mark.oracle
@pytest.mark.usefixtures("redis_server")
def test_a_promotion_by_redis_sentinel_is_in_the_file(tmp_path: Path) -> None:
    class Sentinel(RedisServer):
        def command(self, directory: Path) -> list[str]:
            own = directory / "sentinel.conf"
            own.write_text(
                f"port {self.port}\nbind 127.0.0.1\nsentinel monitor m 127.0.0.1 {primary.port} 1\n"
            )
            return [program(), str(own), "--sentinel"]

    def fails_over() -> bool:
        return wire.call(b"SENTINEL", b"FAILOVER", b"m") == b"+OK\r\n"

    file = tmp_path / "redis.conf"
    with NodeServer() as primary:
        file.write_text(f"replicaof 127.0.0.1 {primary.port}\n")
        with started(tmp_path, "--config", str(file)) as replica:
            wait_until(lambda: replica.info()["master_link_status"] == "up")
            with Sentinel() as sentinel, sentinel.connect() as wire:
                wait_until(fails_over)
                wait_until(lambda: "replicaof" not in file.read_text())


@pytest.mark.extended
@pytest.mark.parametrize("policy", ["always", "everysec", "no"])
def test_a_primary_answers_after_a_full_sync_to_a_lower_offset(
    tmp_path: Path, primary: NodeServer, policy: str
) -> None:
    """Its replies waited for the AOF to reach the offset of its own last write."""
    with redis.Redis(port=primary.port) as other:
        other.set("theirs", "1")
    with started(tmp_path, "--set", "appendonly=yes", "--set", f"appendfsync={policy}") as client:
        client.set("ours", "x" * 100_000)
        client.replicaof("127.0.0.1", primary.port)
        wait_until(lambda: client.info()["master_link_status"] == "up")
        wait_until(lambda: client.info()["aof_rewrites"] == 1 and client.info()["grapevine_aof_complete"])
        assert client.mget("ours", "theirs") == [None, b"1"]
        client.replicaof("no", "one")
        assert client.incr("theirs") == 2
