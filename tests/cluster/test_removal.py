"""Members that are removed for good, by the tools people have for it."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from client.ports import free_ports
from node.removed import HAS_LEFT, NOT_JOINED, WAS_REMOVED
from tests.cluster.access import cli_options, connect, open_socket
from tests.cluster.local import LocalCluster, process, raw, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def listed(cluster: LocalCluster, port: int) -> set[str]:
    """The ids that this member lists."""
    nodes = cluster.node(port).execute_command("CLUSTER NODES")
    return {node["node_id"] for node in nodes.values()}


def my_id(cluster: LocalCluster, port: int) -> str:
    return cluster.node(port).execute_command("CLUSTER MYID").decode()  # type: ignore[no-any-return]


def test_what_del_node_and_forget_remove_stays_away(own_cluster: LocalCluster) -> None:
    cluster = own_cluster
    ids = {port: my_id(cluster, port) for port in cluster.ports}
    primaries = {address.port for address in cluster.primaries()}
    first, second, last = sorted(set(cluster.ports) - primaries)
    entry = min(primaries)
    with cluster.client() as client:
        for number in range(300):
            client.set(f"key:{number}", number)
    deleted = subprocess.run(
        ["redis-cli", *cli_options(entry), "--cluster", "del-node", f"127.0.0.1:{entry}", ids[first]],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert deleted.returncode == 0, deleted.stdout + deleted.stderr
    assert "ERR" not in deleted.stdout + deleted.stderr
    assert cluster.node(entry).execute_command("CLUSTER FORGET", ids[second])  # at one is enough
    rest = set(cluster.ports) - {first, second}
    kept = {ids[port] for port in rest}
    for port in rest:
        wait_until(lambda port=port: listed(cluster, port) == kept)
    for port in (first, second):
        wait_until(lambda port=port: cluster.node(port).cluster("INFO")["cluster_known_nodes"] == "1")
        wait_until(lambda port=port: cluster.node(port).dbsize() == 0)
    # Until it is reset, as del-node does, it sends clients to the cluster.
    assert raw(second, "GET key:7")[0].startswith("-MOVED ")
    for line in ("INVALIDATE GONE t", "ACL SETUSER ann on", "ACL DELUSER ann", "FT._LIST", "FT.SEARCH i *"):
        assert raw(second, line)[0].startswith("-MOVED 0 "), line
    for line in ("FOLLOW START 127.0.0.1:1", "FOLLOW FENCE x", "FOLLOW STOP FORCE", "CLUSTER SHAPE 4 1"):
        assert raw(second, line)[0].startswith("-MOVED 0 "), line
    wait_until(lambda: ids[second] not in listed(cluster, cluster.router_port))
    for port in (entry, cluster.proxy_port):
        with cluster.node(port).pubsub() as subscriber:
            subscriber.subscribe(f"news:{port}")
            assert subscriber.get_message(timeout=30)["type"] == "subscribe"
            for text in (b"still heard", b"and only once"):
                cluster.node(second).publish(f"news:{port}", text)
                assert subscriber.get_message(timeout=30)["data"] == text
    assert len(cluster.node(second).cluster("SLOTS")) == cluster.shards
    assert listed(cluster, second) >= kept
    assert raw(second, "CLUSTER RESET") == ["+OK"]
    for port in (first, second):
        assert listed(cluster, port) == {ids[port]}
        assert raw(port, "GET key:7")[0].startswith("-CLUSTERDOWN ")
        for line in (*CHANGES, "INVALIDATE GONE t", "CLUSTER SHAPE 4 1"):
            assert raw(port, line)[0] == f"-{WAS_REMOVED}", line
    checked = subprocess.run(
        ["redis-cli", *cli_options(entry), "--cluster", "check", f"127.0.0.1:{entry}"],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert checked.returncode == 0, checked.stdout + checked.stderr
    assert checked.stdout.count("\nS: ") == 1
    refused = subprocess.run(
        ["redis-cli", *cli_options(entry), "-p", str(last), "CLUSTER", "FORGET", ids[max(primaries)]],
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert refused.stdout.startswith("ERR"), refused.stdout
    # Whoever wants one back lets it join as for the first time.
    cluster.node(entry).execute_command("CLUSTER MEET", "127.0.0.1", first)
    for port in (*rest, first):
        wait_until(lambda port=port: listed(cluster, port) == {*kept, ids[first]})
    with cluster.client() as client:
        assert client.get("key:7") == b"7"


# Each change of the whole cluster, then a question and the answer of a node that has the change.
CHANGES = {
    "GRAPEVINE CONFIG SET acllog-max-len 77": ("CONFIG GET acllog-max-len", "77"),
    "GRAPEVINE CONFIG RESET slowlog-max-len": ("CONFIG GET slowlog-max-len", "128"),
    "ACL SETUSER ann on": ("ACL USERS", "ann"),
    "NAMESPACE SET pages PREFIX page:": ("NAMESPACE LIST", "pages"),
    "FT.CREATE colours SCHEMA colour TAG": ("FT._LIST", "colours"),
}


def forget_in_absence(cluster: LocalCluster, entry: int, leaving: int, silent_pid: int) -> None:
    """The member is paused, and counts as dead when it is removed. The silent node resumes meanwhile."""
    leaving_id, leaving_pid = my_id(cluster, leaving), cluster.pid(leaving)

    def flags() -> list[str]:
        nodes = cluster.node(entry).execute_command("CLUSTER NODES")
        return nodes[f"127.0.0.1:{leaving}"]["flags"].split(",")

    os.kill(leaving_pid, signal.SIGSTOP)
    try:
        os.kill(silent_pid, signal.SIGCONT)
        wait_until(lambda: "fail" in flags())
        cluster.node(entry).execute_command("CLUSTER FORGET", leaving_id)
    finally:
        os.kill(leaving_pid, signal.SIGCONT)


@pytest.mark.parametrize("is_absent", [False, True], ids=["running", "absent"])
def test_a_node_acknowledges_no_change_that_its_removal_has_overtaken(
    own_cluster: LocalCluster, is_absent: bool
) -> None:
    cluster = own_cluster
    entry, silent, _ = sorted(address.port for address in cluster.primaries())
    leaving = min(set(cluster.ports) - {address.port for address in cluster.primaries()})
    leaving_id, silent_pid = my_id(cluster, leaving), cluster.pid(silent)
    cluster.node(entry).execute_command("GRAPEVINE", "CONFIG", "SET", "slowlog-max-len", 99)
    lines = [*CHANGES, "INVALIDATE GONE t"]
    tagged = [f"key:{number}" for number in range(30)]
    for key in tagged:
        assert raw(cluster.proxy_port, f"SET {key} value TAGS 1 t") == ["+OK"]

    def is_waiting() -> bool:
        return cluster.node(leaving).info("clients")["blocked_clients"] == len(lines)

    # The commands wait for the silent primary, and the removal does not.
    os.kill(silent_pid, signal.SIGSTOP)
    try:
        with ThreadPoolExecutor(len(lines)) as pool:
            sent = {line: pool.submit(raw, leaving, line) for line in lines}
            wait_until(lambda: is_waiting() or any(each.done() for each in sent.values()))
            if is_absent:
                forget_in_absence(cluster, entry, leaving, silent_pid)
            else:
                cluster.node(entry).execute_command("CLUSTER FORGET", leaving_id)
        replies = {line: each.result()[0] for line, each in sent.items()}
    finally:
        os.kill(silent_pid, signal.SIGCONT)

    def has(question: str, answer: str) -> bool:
        return answer in str(cluster.node(entry).execute_command(*question.split()))

    for line, reply in replies.items():
        # Clients and the proxy follow MOVED, and a second FT.CREATE could find the index of the first.
        error = "-CLUSTERDOWN " if is_absent or line.startswith("FT.") else "-MOVED 0 "
        assert reply.startswith((error, "+OK", "*")), replies

    audited = {text: result for *_, result, text in cluster.node(leaving).execute_command("AUDITLOG", "GET")}
    is_confirmed = replies["ACL SETUSER ann on"] == "+OK"
    assert audited[b"ACL SETUSER ann on"] == (b"ok" if is_confirmed else b"unconfirmed")

    invalidation = replies.pop("INVALIDATE GONE t")
    acknowledged = [line for line, reply in replies.items() if not reply.startswith("-")]

    def lost() -> list[str]:
        return [line for line in acknowledged if not has(*CHANGES[line])]

    wait_until(lambda: not lost(), "the acknowledged changes", describe=lost)

    if invalidation == "+OK":
        assert cluster.node(cluster.proxy_port).exists(*tagged) == 0


def test_a_removed_router_acknowledges_no_setting_of_the_cluster(own_cluster: LocalCluster) -> None:
    cluster = own_cluster
    cluster.node(cluster.port).execute_command("CLUSTER FORGET", my_id(cluster, cluster.router_port))
    wait_until(lambda: raw(cluster.router_port, "ACL DELUSER nobody")[0].startswith("-MOVED "))

    settings = {
        "requirepass": "another",
        "spread-databases": "4",
        "maxmemory-policy": "allkeys-random",
        "cluster-allow": "127.0.0.0/8",
        "masterauth": "another",
    }

    def values() -> list[dict[str, str]]:
        return [cluster.node(port).config_get(*settings) for port in cluster.ports]

    before = values()
    for name, value in settings.items():
        assert raw(cluster.proxy_port, f"CONFIG SET {name} {value}") == [f"-{HAS_LEFT}"], name
    assert values() == before


@pytest.mark.parametrize("name", ["acllog-max-len", "requirepass"])
def test_a_router_keeps_no_setting_that_its_removal_has_overtaken(tmp_path: Path, name: str) -> None:
    value = "770077007"
    with running_cluster(tmp_path, secured=False) as cluster, open_socket(cluster.proxy_port) as client:
        primaries = {address.port for address in cluster.primaries()}
        entry, router_id = cluster.node(min(primaries)), my_id(cluster, cluster.router_port)
        silent_pid = cluster.pid(min(set(cluster.ports) - primaries))

        # Before the vote, the router waits some seconds for the silent replica's objections.
        os.kill(silent_pid, signal.SIGSTOP)
        try:
            client.sendall(f"CONFIG SET {name} {value}\r\n".encode())
            entry.execute_command("CLUSTER FORGET", router_id)
            reply = client.recv(1024).decode().rstrip()
        finally:
            os.kill(silent_pid, signal.SIGCONT)

        if reply == "+OK":  # on a busy machine, the command can end before the removal
            for port in cluster.ports:
                wait_until(lambda port=port: has_setting(port, name, value))
        else:
            assert reply == f"-{HAS_LEFT}"
            is_kept = value in (tmp_path / "cluster.json").read_text()
            assert not is_kept or has_setting(min(primaries), name, value)


def has_setting(port: int, name: str, value: str) -> bool:
    if name == "requirepass":
        return raw(port, "PING")[0].startswith("-NOAUTH")
    with connect(port) as client:
        return client.config_get(name) == {name: value}


def is_listening(port: int) -> bool:
    with suppress(OSError):
        return bool(raw(port, "PING"))
    return False


def test_a_node_acknowledges_no_change_before_it_has_joined(tmp_path: Path) -> None:
    port, absent_seed = free_ports(2)
    words = ("node", "--port", str(port), "--join", f"127.0.0.1:{absent_seed}", "--dir", str(tmp_path))

    with process(*words, "--cluster", log=tmp_path / "log"):
        wait_until(lambda: is_listening(port))
        for line in (*CHANGES, "CLUSTER SHAPE 4 1"):
            assert raw(port, line) == [f"-{NOT_JOINED}"], line

        # With slots, it has founded a cluster.
        assert raw(port, "CLUSTER ADDSLOTSRANGE 0 16383") == ["+OK"]
        assert raw(port, "ACL SETUSER ann on") == ["+OK"]


def test_a_router_acknowledges_no_setting_before_it_has_joined(tmp_path: Path) -> None:
    port, absent_seed = free_ports(2)
    words = ("router", "--port", str(port), "--join", f"127.0.0.1:{absent_seed}", "--dir", str(tmp_path))

    with process(*words, "--set", "router-mode=proxy", "--set", "router-proxy-port=0", log=tmp_path / "log"):
        wait_until(lambda: is_listening(port))
        for setting in ("spread-databases 4", "requirepass another"):
            assert "has not joined" in raw(port, f"CONFIG SET {setting}")[0], setting
