"""`grapevine up --config`: a redis.conf for every process."""

from pathlib import Path

import pytest
import redis

from client.login import MEMBER_USER
from client.ports import free_ports
from deploy.cli import main
from deploy.spec.settings import SharedSettings
from node.acl.rules import password_digest
from node.config.config import Config
from tests.cluster.local import grapevine


def test_up_applies_a_config_file_to_all_processes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    seen = []
    monkeypatch.setattr(
        "deploy.commands.up.up",
        lambda requested, _screen, detach: seen.append((requested.file.lines, requested.settings)) or 0,
    )
    file = tmp_path / "redis.conf"
    file.write_text("rdma-port 1\nport 6379\ndaemonize yes\ntimeout 5\n")
    assert main(["up", "--config", str(file)]) == 1
    assert f"{file}:1: rdma-port: " in capsys.readouterr().err
    assert main(["up", "--config", str(file), "--set", "rdma-port=0"]) == 0
    assert seen == [(("timeout=5",), ("rdma-port=0",))]


@pytest.mark.parametrize(
    ("text", "kept"),
    [
        ("user default on nopass ~* &* +@all", False),
        (f"requirepass x\nuser default on sanitize-payload #{password_digest(b'x')} ~* &* +@all", False),
        ("requirepass x\nuser default on >newer ~* &* +@all", True),
        ("user default on >x ~* &* +@all", True),
        ("user default off", True),
        ("user default on nopass ~* &* +@all -flushall", True),
        ("user default on nopass ~* &* +@all -@dangerous", True),
        ("user app on nopass ~* &* +@all", True),
    ],
)
def test_a_user_line_is_kept_unless_it_changes_nothing(text: str, kept: bool) -> None:
    config = Config.load(None, piped=text)
    users = SharedSettings.in_file(config)[len(config.shared()) :]
    assert len(Config.load(None, users).user_lines) == kept
    assert ">" not in "".join(users)


def test_the_last_definition_of_a_user_wins() -> None:
    config = Config.load(None, ["user=a on", "user=a off"], piped="user a nopass\nuser b on")
    assert config.user_lines == ["b on", "a off"]


@pytest.mark.slow
@pytest.mark.parametrize("default", ["on nopass ~* +@all", pytest.param("off", marks=pytest.mark.long)])
@pytest.mark.extended
def test_the_users_of_the_file_become_the_clusters(tmp_path: Path, default: str) -> None:
    (tmp_path / "conf").write_text(
        f"user default {default}\nuser app on >secret ~app:* +@all -module|load (%R~x* +get)\n"
    )
    port, directory = free_ports(2).start, ("--dir", str(tmp_path / "cluster"))
    shape = ("--shards", "1", "--replicas", "1", "--no-router", "--port", str(port), "--fork")
    for password in ("secret", "newer"):  # the second start must not undo the change
        try:
            started = grapevine("up", "--detach", "--config", str(tmp_path / "conf"), *shape, *directory)
            assert started.returncode == 0, started.stderr
            with redis.Redis(port=port + 1, username="app", password=password) as member:
                assert member.acl_users() == ["app", "default", MEMBER_USER]
                with pytest.raises(redis.exceptions.NoPermissionError):
                    member.execute_command("SET", "x", 1)
                member.execute_command("ACL", "SETUSER", "app", "resetpass", ">newer")
        finally:
            ended = grapevine("down", *directory)
        assert ended.returncode == 0, ended.stderr
        if default != "off":
            break


@pytest.mark.slow
@pytest.mark.long
def test_requirepass_alone_gives_a_working_cluster(tmp_path: Path) -> None:
    (tmp_path / "conf").write_text("requirepass secret\n")
    port, directory = free_ports(2).start, ("--dir", str(tmp_path / "cluster"))
    shape = ("--shards", "1", "--replicas", "1", "--no-router", "--port", str(port), "--fork")
    try:
        started = grapevine("up", "--detach", "--config", str(tmp_path / "conf"), *shape, *directory)
        assert started.returncode == 0, started.stderr
        with redis.Redis(port=port + 1, password="secret") as replica:
            assert replica.info("replication")["master_link_status"] == "up"
    finally:
        grapevine("down", *directory)
