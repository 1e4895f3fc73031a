"""Users of a whole cluster, set at one member; and a cluster that `up --auth` made."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from redis.cluster import RedisCluster

from client.login import MEMBER_USER
from client.ports import free_ports
from tests.cluster.group import Group, running_group
from tests.cluster.local import grapevine, process
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Group]:
    """A group without cluster mode that asks for a password."""
    with running_group(tmp_path_factory.mktemp("guarded"), "--auth", replicas=1) as group:
        yield group


def names(port: int, password: str) -> set[str]:
    with redis.Redis(port=port, password=password, socket_timeout=30) as client:
        return set(client.acl_users()) - {MEMBER_USER}


def test_a_deletion_of_too_many_users_is_refused_before_its_first_vote(guarded: Group) -> None:
    password = (guarded.directory / "password").read_text().strip()
    with guarded.client(guarded.primary, password=password) as admin:
        admin.acl_setuser("stays")
        with pytest.raises(redis.ResponseError, match="at most 4096 users"):
            admin.acl_deluser("stays", *map(str, range(4096)))
        assert admin.acl_deluser("stays") == 1


def test_users_are_the_same_at_all_members(tmp_path: Path) -> None:
    first = free_ports(4).start
    nodes, router, later = [first, first + 1], first + 2, first + 3
    words = ["--dir", str(tmp_path), "--port", str(first), "--router-port", str(router)]
    started = grapevine("up", "--auth", "--detach", "--fork", "--shards", "1", *words)
    try:
        assert started.returncode == 0, started.stdout + started.stderr
        file = tmp_path / "password"
        assert file.stat().st_mode & 0o777 == 0o600
        password = file.read_text().strip()
        assert password not in started.stdout
        for port in (*nodes, router):
            with redis.Redis(port=port) as nobody, pytest.raises(redis.AuthenticationError):
                nobody.get("k")

        with redis.Redis(port=router, password=password) as admin:
            admin.acl_setuser("shop", enabled=True, passwords=["+old"], keys=["shop:*"], commands=["+@all"])
            assert admin.execute_command("ACL SETUSER", "shop", ">new")
        assert all(shop_gets_in(port, "new") for port in nodes)
        with RedisCluster(port=router, host="127.0.0.1", username="shop", password="new") as shop:
            assert shop.set("shop:1", "here")
            with pytest.raises(redis.exceptions.NoPermissionError):
                shop.set("other:1", "there")
        for port in (*nodes, router):
            wait_until(lambda port=port: names(port, password) == {"default", "shop"})

        # A member that comes later knows them as soon as it knows the others, whatever its own file says.
        home = tmp_path / "later"
        home.mkdir()
        argv = ["node", "--cluster", "--port", str(later), "--dir", str(home), "--join", f"127.0.0.1:{first}"]
        argv += ["--set", f"gossip-key-file={tmp_path}/tls/gossip.keys"]
        with process(*argv, "--set", f"masterauth={password}", "--set", "requirepass=x", log=home / "log"):
            wait_until(lambda: shop_gets_in(later, "old"), "the new member knows the user", within_s=20)

        with redis.Redis(port=nodes[1], password=password) as admin:
            assert admin.acl_deluser("shop") == 1
        for port in (*nodes, router):
            wait_until(lambda port=port: names(port, password) == {"default"})
        shown = grapevine("status", "--port", str(first))
        assert shown.returncode == 1
        assert "REDISCLI_AUTH" in shown.stderr
    finally:
        ended = grapevine("down", "--dir", str(tmp_path))
    assert ended.returncode == 0, ended.stdout + ended.stderr


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_sentinel_client_fails_over_with_the_password_only(guarded: Group, protocol: int) -> None:
    password = (guarded.directory / "password").read_text().strip()
    words = ("SENTINEL", "FAILOVER", "mymaster")

    def has_successor() -> bool:
        """The reader port leads to a replica only when the router would nominate it."""
        with guarded.client(guarded.reader, password=password) as reader:
            return reader.info("replication").get("master_link_status") == "up"

    wait_until(has_successor, "a replica that follows its primary")
    with guarded.client(guarded.sentinel, protocol=protocol) as nobody:
        before = nobody.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        with pytest.raises(redis.AuthenticationError):
            nobody.execute_command(*words)
        with guarded.client(guarded.sentinel, protocol=protocol, password=password) as admin:
            assert admin.execute_command(*words) == b"OK"
        wait_until(
            lambda: nobody.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") != before,
            "another primary",
        )


def shop_gets_in(port: int, password: str) -> bool:
    try:
        with redis.Redis(port=port, username="shop", password=password, socket_timeout=30) as client:
            return bool(client.ping())
    except redis.ConnectionError, redis.AuthenticationError:
        return False


def test_no_password_that_members_do_not_know(tmp_path: Path) -> None:
    port = free_ports(1).start
    with process("node", "--cluster", "--port", str(port), "--dir", str(tmp_path), log=tmp_path / "log"):
        with redis.Redis(port=port, socket_timeout=30) as client:
            wait_until(lambda: answers(client), "the node answers", within_s=20)
            with pytest.raises(redis.ResponseError, match="masterauth"):
                client.execute_command("ACL SETUSER", "default", ">secret")
            client.config_set("masterauth", "secret")
            assert client.execute_command("ACL SETUSER", "default", ">secret")
            with pytest.raises(redis.ResponseError, match="the cluster has set the user 'default'"):
                client.config_set("requirepass", "other")
        assert "REDISCLI_AUTH" not in os.environ


def answers(client: redis.Redis) -> bool:
    try:
        return bool(client.ping())
    except redis.ConnectionError:
        return False
