"""Parameters of a whole cluster: `grapevine config`, CONFIG SET at a proxy, and the warnings of `status`."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator

import pytest
import redis

from client.ports import free_ports
from node.config.cluster_parameters import VALUE_BYTES_MAX, why_not_shared
from node.config.parameter_kinds import BadValue, Choice, Parameter, YesNo
from node.config.redis_conf import EFFECTIVE_PARAMETERS
from tests.cluster.access import connect
from tests.cluster.local import LocalCluster, bus_key_of, grapevine, process, running_cluster, up
from tests.support.live_files import read_files
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

# Another value of these needs more than itself, or would shut the test out.
NEED_MORE = (
    "tls-",
    "debug-",
    "tiering-",
    "maxmemory",
    "protected-mode",
    "snapshot-",
    "min-replicas-to-write",
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    settings = ("router-mode=proxy", "timeout=1000", "appendonly=no")
    with running_cluster(tmp_path_factory.mktemp("cluster"), shards=1, settings=settings) as running:
        running.whole()
        yield running


def everywhere(cluster: LocalCluster, name: str) -> set[str]:
    """The values of the nodes. A proxy's CONFIG GET would show a primary's."""
    return {cluster.node(port, decode_responses=True).config_get(name)[name] for port in cluster.ports}


def config(cluster: LocalCluster, *words: str) -> tuple[int, str]:
    done = grapevine("config", *words, "--port", str(cluster.port))
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def warnings(cluster: LocalCluster) -> list[str]:
    found: list[str] = json.loads(grapevine("status", "--json", "--port", str(cluster.port)).stdout)[
        "warnings"
    ]
    return found


def shared(client: redis.Redis, *words: str) -> object:
    return client.execute_command("GRAPEVINE", "CONFIG", *words)


def another_value(parameter: Parameter, present: str) -> str:
    kind = parameter.kind
    candidates = kind.words if isinstance(kind, Choice) else ("yes", "no") if isinstance(kind, YesNo) else ()
    if present.lstrip("-").isdecimal():
        candidates = (*candidates, str(int(present) - 1), str(int(present) + 1))
    for text in candidates:
        try:
            if kind.show(kind.parse(text, parameter.default)) == text != present and text != "-1":
                return text
        except BadValue:
            continue
    return present


def test_every_parameter_set_at_the_proxy_reaches_all_members_and_a_reset_takes_it_back(
    cluster: LocalCluster,
) -> None:
    proxy = cluster.node(cluster.router_port, decode_responses=True)
    nodes = [cluster.node(port, decode_responses=True) for port in cluster.ports]
    before = nodes[0].config_get("*")
    wanted = {
        each.name: before[each.name]
        if each.name.startswith(NEED_MORE)
        else another_value(each, before[each.name])
        for each in EFFECTIVE_PARAMETERS
        if not why_not_shared(each)
        and each.name not in ("rename-commands", "tls-auth-clients-user", "spread-databases")
    } | {"timeout": "999"}
    assert sum(value != before[name] for name, value in wanted.items()) > 80
    try:
        proxy.config_set(*(word for pair in wanted.items() for word in pair))
        for node in nodes:
            assert node.config_get(*wanted) == wanted
        assert proxy.info("local", "clients")["maxclients"] == int(wanted["maxclients"])
        assert (
            len({str(each.info("cluster", "local")["grapevine_parameters"]) for each in (*nodes, proxy)}) == 1
        )
    finally:
        assert not shared(proxy, "RESET", *wanted)
    for node in nodes:
        assert node.config_get(*wanted) == {name: before[name] for name in wanted}


def test_the_same_value_at_the_proxy_is_decided_again_only_if_a_member_has_another(
    cluster: LocalCluster,
) -> None:
    proxy = cluster.node(cluster.router_port, decode_responses=True)

    def votes_to_set() -> int:
        before = shared(proxy, "APPLIED")
        assert proxy.config_set("slowlog-max-len", "77")
        return int(shared(proxy, "APPLIED") != before)

    try:
        assert votes_to_set() == 1
        wait_until(lambda: votes_to_set() == 0)  # a member that answers late causes a vote

        for port in cluster.ports:
            cluster.node(port).config_set("slowlog-max-len", "78")
            assert votes_to_set() == 1
            assert everywhere(cluster, "slowlog-max-len") == {"77"}
    finally:
        shared(proxy, "RESET", "slowlog-max-len")


def test_the_same_value_at_the_proxy_needs_the_permission_too(cluster: LocalCluster) -> None:
    proxy = cluster.node(cluster.router_port, decode_responses=True)
    try:
        proxy.execute_command("ACL", "SETUSER", "limited", "on", ">secret", "+@all", "-config|set")
        assert proxy.config_set("slowlog-max-len", "77")
        limited = cluster.node(cluster.router_port, username="limited", password="secret")
        with pytest.raises(redis.exceptions.NoPermissionError):
            limited.config_set("slowlog-max-len", "77")
    finally:
        shared(proxy, "RESET", "slowlog-max-len")
        proxy.acl_deluser("limited")


@pytest.mark.long
def test_the_command_sets_shows_and_resets_and_status_finds_a_local_value(cluster: LocalCluster) -> None:
    assert config(cluster, "set", "TIMEOUT", "500", "slowlog-log-slower-than", "-1")[0] == 0
    assert everywhere(cluster, "timeout") == {"500"}
    cluster.node(cluster.ports[1]).config_set("timeout", 600)
    shown = json.loads(config(cluster, "get", "--json", "timeout", "*auth", "requirepass")[1])["parameters"]
    assert shown["timeout"]["cluster"] == "500"
    assert shown["timeout"]["members"]["600"] == [f"127.0.0.1:{cluster.ports[1]}"]
    assert list(shown["masterauth"]["members"]) == list(shown["requirepass"]["members"]) == ["(secret)"]
    (warning,) = warnings(cluster)
    assert "differ in timeout" in warning
    assert f"600 on 127.0.0.1:{cluster.ports[1]}" in warning
    assert config(cluster, "reset", "timeout", "slowlog-log-slower-than")[0] == 0
    assert everywhere(cluster, "timeout") == {"1000"}


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (("zone", "a"), "'zone'.*each process has its own"),
        (("masterauth", "hush"), "'masterauth'.*no secrets"),
        (("lease-ms", "5000"), "'lease-ms'.*only at its start"),
        (("write-durability", "fsync"), "refuses it: .*needs appendonly yes"),  # the nodes refuse
        (("rename-commands", "keys k"), "refuses it: .*router-mode proxy"),  # the router refuses
        (("hz",), "syntax"),
    ],
)
def test_a_refused_change_leaves_nothing(cluster: LocalCluster, words: tuple[str, ...], text: str) -> None:
    for port in (cluster.port, cluster.router_port):
        with pytest.raises(redis.ResponseError, match=text):
            shared(cluster.node(port), "SET", "timeout", "7", *words)
        assert everywhere(cluster, "timeout") == {"1000"}
        assert not shared(cluster.node(port), "GET")
        assert not cluster.node(port).info("cluster")["grapevine_settings_refused"]


def test_the_proxy_asks_the_replicas_before_it_changes_a_primary(cluster: LocalCluster) -> None:
    proxy, primary = cluster.node(cluster.router_port), cluster.node(cluster.primaries()[0].port)
    primary.config_set("appendonly", "yes")
    with pytest.raises(redis.ResponseError, match=r"refuses it: .*needs appendonly yes"):
        proxy.config_set("timeout", 7, "write-durability", "fsync")
    assert (everywhere(cluster, "timeout"), shared(proxy, "GET") or None) == ({"1000"}, None)
    primary.config_set("appendonly", "no")


def test_it_takes_the_rights_of_config_and_logs_no_secret(cluster: LocalCluster) -> None:
    node = cluster.node(cluster.port)
    node.execute_command("ACL", "SETUSER", "viewer", "on", ">v", "+@all", "-config")
    viewer = cluster.node(cluster.port, username="viewer", password="v")
    for words in (
        ("SET", "hz", "5"),
        ("LOCAL", "hz", "5"),
        ("RESET", "hz"),
        ("RELOAD", "hz"),
        ("GET",),
        ("CHANGED", "hz"),
    ):
        with pytest.raises(redis.exceptions.NoPermissionError):
            shared(viewer, *words)
    for word in ("local", "set", "reload"):
        with pytest.raises(redis.ResponseError, match="in a script"):
            node.eval(f"return redis.call('grapevine', 'config', '{word}', 'hz', '5')", 0)
    shared(node, "LOCAL", "slowlog-log-slower-than", "0")
    with pytest.raises(redis.ResponseError):
        shared(node, "SET", "masterauth", "hush")
    assert "masterauth (redacted)" in str(node.slowlog_get())
    shared(node, "RESET", "slowlog-log-slower-than")


def test_a_parameter_of_one_machine_still_reaches_the_primaries_through_the_proxy(
    cluster: LocalCluster,
) -> None:
    proxy = cluster.node(cluster.router_port)
    proxy.config_set("replica-priority", 50)
    assert everywhere(cluster, "replica-priority") == {"50", "100"}
    assert not shared(proxy, "GET")
    proxy.config_set("replica-priority", 100)


def test_a_guard_too_long_for_a_setting_still_reaches_every_running_member(cluster: LocalCluster) -> None:
    proxy = cluster.node(cluster.router_port)
    networks = " ".join(f"10.{number >> 8}.{number & 255}.0/24" for number in range(VALUE_BYTES_MAX // 10))
    proxy.config_set("client-allow", networks)
    try:
        assert everywhere(cluster, "client-allow") == {networks}
        assert "client-allow" in proxy.info("cluster", "local")["grapevine_parameters"]
    finally:
        shared(proxy, "RESET", "client-allow")


@pytest.mark.long
def test_settings_outlive_every_process_and_decide_which_files_are_loaded(cluster: LocalCluster) -> None:
    proxy = cluster.node(cluster.router_port)
    proxy.set("k", "old")
    cluster.node(cluster.primaries()[0].port).save()
    proxy.config_set("appendonly", "yes", "appendfsync", "always", "timeout", "400")
    for port in cluster.ports:
        wait_until(lambda port=port: cluster.node(port).info("persistence").get("grapevine_aof_complete"))
    proxy.set("k", "new")
    assert proxy.wait(1, 10_000) == 1
    pids = [cluster.pid(port) for port in cluster.ports]
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    cluster.close()
    assert grapevine("down", "--dir", str(cluster.directory)).returncode == 0
    assert up(cluster).returncode == 0
    cluster.whole()
    assert cluster.node(cluster.router_port).get("k") == b"new"
    assert everywhere(cluster, "timeout") == {"400"}
    assert not shared(cluster.node(cluster.port), "RESET", "appendonly", "appendfsync", "timeout")


@pytest.mark.long
def test_a_later_member_has_the_settings_at_its_first_reply_and_status_names_a_dead_router(tmp_path) -> None:
    with running_cluster(tmp_path / "cluster", shards=1, secured=False) as cluster:
        assert config(cluster, "set", "maxmemory-policy", "volatile-ttl")[0] == 0
        for kind in ("node", "router"):
            port = free_ports(1).start
            words = (
                kind,
                "--port",
                str(port),
                "--dir",
                str(tmp_path / kind),
                "--join",
                f"127.0.0.1:{cluster.port}",
                bus_key_of(cluster.directory),
            )
            (tmp_path / kind).mkdir()
            with process(*words, *["--cluster"] * (kind == "node"), log=tmp_path / "log") as late:

                def first_reply(port: int = port) -> object:
                    try:
                        with connect(port, decode_responses=True) as client:
                            return client.config_get("maxmemory-policy")
                    except redis.ConnectionError:
                        return None

                assert wait_until(first_reply) == {"maxmemory-policy": "volatile-ttl"}
                if kind == "router":
                    late.kill()
        node = cluster.node(cluster.port)
        member_id, _, address = wait_until(lambda: node.info("cluster")["grapevine_routers_down"]).partition(
            "@"
        )
        assert [
            each for each in warnings(cluster) if f"router {address} is down" in each and member_id in each
        ]
        node.execute_command("CLUSTER", "FORGET", member_id)
        wait_until(lambda: not warnings(cluster))


@pytest.mark.long
def test_restart_and_down_know_that_a_setting_overrides_the_configuration(tmp_path) -> None:
    with running_cluster(tmp_path, shards=1, replicas=0, settings=("appendonly=no",)) as cluster:
        cluster.node(cluster.port).set("k", "v")
        shared(cluster.node(cluster.port), "SET", "appendonly", "yes", "timeout", "500")
        wait_until(lambda: cluster.node(cluster.port).info("persistence").get("grapevine_aof_complete"))
        done = grapevine("restart", "--dir", str(tmp_path), "--set", "timeout=9")
        assert done.returncode == 0, done.stdout + done.stderr
        assert "setting of timeout overrides the new value" in " ".join(done.stdout.split())
        assert cluster.node(cluster.port).get("k") == b"v"
        cluster.close()
        assert "the data stays" in " ".join(grapevine("down", "--dir", str(tmp_path)).stdout.split())
        assert up(cluster).returncode == 0


@pytest.mark.long
@pytest.mark.parametrize("log_is_replaced", [False, True])
def test_a_crash_after_the_log_is_turned_on_again_loads_the_newest_files(tmp_path, log_is_replaced) -> None:
    port = free_ports(1).start
    words = ("node", "--cluster", "--port", str(port), "--dir", str(tmp_path))
    files = tmp_path / "appendonlydir"

    def answer(*command: object) -> object:
        try:
            with connect(port) as client:
                return client.execute_command(*command)
        except redis.RedisError:
            return None

    def switch(value: str) -> None:
        assert answer("GRAPEVINE", "CONFIG", "SET", "appendonly", value, "appendfsync", "always") is not None

        def is_done() -> bool:
            info = answer("INFO")
            busy = info["aof_rewrite_in_progress"] or info["aof_rewrite_scheduled"]
            return not busy and info["aof_enabled"] == (value == "yes")

        wait_until(is_done)

    with process(*words, log=tmp_path / "log") as node:
        wait_until(lambda: answer("CLUSTER", "ADDSLOTSRANGE", 0, 16383))
        wait_until(lambda: answer("SET", "k", "in the old log"))
        switch("yes")
        switch("no")
        assert answer("SET", "k", "in the snapshot") and answer("SAVE")  # noqa: PT018
        before = read_files(files)
        switch("yes")
        assert answer("SET", "k", "in the new log")
        wait_until(lambda: answer("WAITAOF", 1, 0, 100)[0])
        node.kill()
    if not log_is_replaced:  # as if the first rewrite had not ended
        for path, file in before.items():
            path.write_bytes(file.data)
    for _ in range(2):
        with process(*words, log=tmp_path / "log") as node:
            found = wait_until(lambda: answer("GET", "k"), describe=(tmp_path / "log").read_text)
            assert found == (b"in the new log" if log_is_replaced else b"in the snapshot")
            assert not list(files.glob("*.outdated"))
            node.kill()
