"""`grapevine recover`, `status` and `backup` on real processes, after a majority of the voters is lost."""

import io
import json
import secrets
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import redis

from chaos.faults.processes import freeze, prove, thaw
from client.topology import Address
from deploy.backups.backup import backup
from deploy.backups.restore import restore
from deploy.backups.verify import verify
from deploy.commands.recover import recover
from deploy.commands.screen import Screen
from deploy.commands.status import status
from foundation.slots import slot_of
from gossip.recovery_plan import RecoveryUnclear, plan_recovery
from gossip.state import STATE_FILE, decode_state
from gossip.votes import VoterSet
from node.backups.manifest import parse_manifest
from tests.cluster.access import HOST, connect, logged_in
from tests.cluster.group import running_group
from tests.cluster.local import LocalCluster, grapevine, process, raw, running_cluster
from tests.cluster.recovery import WITHIN_S, ask, choose_survivors, eventually, kill, survey
from tests.support.oracle import NodeServer, RedisServer
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]

KEYS = [f"doc:{number}" for number in range(60)]


class Operator:
    """Runs commands in this process, which is cheaper than starting one for each."""

    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys

    def run(
        self, command: Callable[..., int], port: int, *words: object, **options: object
    ) -> tuple[int, str]:
        with logged_in(port):
            code = command(Address(HOST, port), *words, Screen(), **options)
        return code, "".join(self._capsys.readouterr())


def planned_recovery(cluster: LocalCluster, port: int):
    """The survey and the plan, as soon as the survivors allow one."""

    def planned():
        found = survey(port)
        try:
            return found, plan_recovery(list(found.reports.values()), {}, secrets.token_hex(20), 1)
        except RecoveryUnclear:
            return None

    return wait_until(planned, "a plan", within_s=WITHIN_S, describe=cluster.logs)


def interrupted_recovery(cluster: LocalCluster, port: int) -> None:
    """What a command leaves behind that is killed after its first order."""
    found, plan = planned_recovery(cluster, port)
    first = found.addresses[plan.targets[0].id].port
    assert ask(first, "CLUSTER", "RECOVERY", "APPLY", plan.order.encode()) == b"OK"


def values(ports: Iterable[int]) -> dict[str, bytes]:
    found = {}
    for port in ports:
        with connect(port, socket_timeout=30) as client:
            found |= {key.decode(): client.hget(key, "n") for key in client.keys("doc:*")}
    return found


@pytest.mark.long
def test_survivors_recover_twice_with_all_their_state(tmp_path: Path, capsys, monkeypatch) -> None:
    key_file, operator = tmp_path / "gossip.keys", Operator(capsys)
    key_file.write_text(f"{secrets.token_hex(32)}\n")
    key_file.chmod(0o600)
    settings = (f"gossip-key-file={key_file}", "cluster-allow-replica-migration=no")
    with running_cluster(tmp_path / "c", shards=2, replicas=2, restart=False, settings=settings) as cluster:
        router, expected = cluster.router_port, dict.fromkeys(KEYS, b"1")
        first, second = survivors = choose_survivors(cluster)
        ask(first, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
        owners = [each.port for each in cluster.primaries()]
        ask(owners[0], "FT.CREATE", "docs", "PREFIX", 1, "doc:", "SCHEMA", "n", "NUMERIC")
        with cluster.client() as client:
            for key in KEYS:
                client.hset(key, "n", 1)
        eventually(lambda: sum(ask(port, "DBSIZE") for port in survivors) == len(KEYS), "copies", cluster)
        code, said = operator.run(recover, router, agreed=True)
        assert (code, "needs no recovery" in said) == (1, True), said

        # The other nodes only stand still, as if they were cut off. They have a majority among themselves.
        lost = [port for port in cluster.ports if port not in survivors]
        frozen = [prove(Address(HOST, port), cluster.pid(port)) for port in lost]
        try:
            for each in frozen:
                freeze(each)
            interrupted_recovery(cluster, first)
            done = grapevine("recover", "--port", str(second), "--yes")
            assert done.returncode == 0, done.stdout + done.stderr + cluster.logs()
            assert "was interrupted" in done.stdout
            assert values(survivors) == expected
            with cluster.client() as client:
                assert [client.hincrby(key, "n") for key in KEYS] == [2] * len(KEYS)
            expected = dict.fromkeys(KEYS, b"2")
        finally:
            for each in frozen:
                thaw(each)
        for port in lost:
            eventually(lambda port=port: "grapevine_replaced_at" in ask(port, "INFO"), "the notice", cluster)
            assert raw(port, "SET a b")[0].startswith("-CLUSTERDOWN")
        for asker, answerer in ((lost[0], first), (first, lost[0])):
            assert "a recovery has replaced" in raw(asker, f"CLUSTER MEET {HOST} {answerer}")[0]
        code, said = operator.run(recover, lost[0], agreed=True)
        assert (code, "recovered without it" in said) == (1, True), said
        assert [ask(port, "INFO")["connected_slaves"] for port in survivors] == [0, 0]
        assert {each.port for each in survey(router).addresses.values()} == {router, *survivors}
        assert values(survivors) == expected
        assert operator.run(status, router, as_json=False)[0] == 0
        kill(cluster.directory, lost)

        # Each register is still there, and can change.
        for port in (router, *survivors):
            assert ask(port, "ACL", "WHOAMI", username="app", password="secret") == b"app"
        ask(second, "ACL", "SETUSER", "app", ">another")
        assert ask(second, "ACL", "WHOAMI", username="app", password="secret") == b"app"
        search = ("FT.SEARCH", "docs", "@n:[2 2]", "LIMIT", 0, 0)
        eventually(lambda: ask(first, *search, protocol=2)[0] == len(KEYS), "the index", cluster)

        with RedisServer() as source, closing(redis.Redis(HOST, source.port)) as writer:
            for key in KEYS:
                writer.hset(key, "n", 3)
            ask(first, "FOLLOW", "START", f"{HOST}:{source.port}", "REPLACE")
            eventually(lambda: values(survivors) == dict.fromkeys(KEYS, b"3"), "it follows", cluster)

            # The second time a whole shard is lost.
            kill(cluster.directory, (router, second))
            eventually(lambda: len(ask(first, "INFO")["grapevine_voters_down"]) == 2, "both", cluster)
            eventually(lambda: not ask(first, "INFO")["grapevine_reaches_majority"], "no majority", cluster)
            code, said = operator.run(status, first, as_json=True)
            report = json.loads(said)
            assert code == 1
            assert "ok" not in [each["state"] for each in report["members"]]
            assert report["troubles"][-1].startswith("no majority: 2 of 3 voters are down")

            code, said = operator.run(backup, first, tmp_path / "saved")
            assert (code, "slots 8192-16383 NOT SAVED" in said) == (0, True), said
            manifest = parse_manifest((tmp_path / "saved" / "manifest.json").read_bytes())
            assert manifest.keys == sum(slot_of(key.encode()) < 8192 for key in KEYS)
            assert manifest.lost_slots == "8192-16383"
            assert verify([tmp_path / "saved"], None, Screen(), "") == 0

            monkeypatch.setattr("sys.stdin", io.StringIO("no\nyes\n"))
            monkeypatch.setattr("deploy.commands.plain_screen._is_at_terminal", lambda: True)
            code, said = operator.run(recover, first, agreed=False)
            assert (code, "no copy survives" in said, "nothing was changed" in said) == (1, True, True), said
            assert ask(first, "INFO")["grapevine_voters"] == 3
            code, said = operator.run(recover, first, agreed=False)
            assert code == 0, said + cluster.logs()
            writer.hset(KEYS[0], "n", 4)
            expected = {**dict.fromkeys(KEYS, b"3"), KEYS[0]: b"4"}
            eventually(lambda: values([first]) == expected, "it follows again, with all slots", cluster)


def test_a_group_recovers_from_the_disk_of_its_primary(tmp_path: Path, capsys) -> None:
    """All machines lose power and one comes back. Its node waits for the others, and answers LOADING."""
    directory, operator = tmp_path / "group", Operator(capsys)
    settings = ("--set", "appendonly=yes", "--set", "appendfsync=always", "--set", "write-durability=quorum")
    with running_group(directory, "--no-restart", *settings) as group:
        eventually(lambda: ask(group.primary, "SET", "kept", 1, db=3), "a write")
        port = group.info(group.primary)["tcp_port"]
        state_file = directory / f"node-{port}" / STATE_FILE

        def saved() -> bool:
            state = decode_state(state_file.read_bytes(), "")
            voters = VoterSet.from_wire(state["registers"]["acceptor"]["voter_set"])
            return (
                len(voters.voters) == len(state["members"]) == 3 and "slots" in state["registers"]["decided"]
            )

        eventually(saved, "its state file has the whole group")
        kill(directory, (*group.nodes, group.router))
    words = ("node", "--port", str(port), "--dir", str(directory / f"node-{port}"), *settings)
    with process(*words, "--set", "replication-group=yes", log=tmp_path / "log"), NodeServer() as empty:
        eventually(lambda: ask(port, "INFO")["grapevine_election_state"] == "returning", "it waits")
        code, said = operator.run(status, port, as_json=False)
        assert (code, "cannot reach a majority" in said, "grapevine recover" in said) == (1, True, True), said

        code, said = operator.run(backup, port, tmp_path / "saved")
        assert (code, "had not reached this node's disk" in said) == (0, True), said
        assert operator.run(restore, empty.port, [tmp_path / "saved"], None)[0] == 0
        assert ask(empty.port, "GET", "kept", db=3) == b"1"

        for order in (b"", b"\x94\x01\x90\x80\xc2"):
            with pytest.raises(redis.ResponseError, match="not applied"):
                ask(port, "GRAPEVINE", "CLUSTER", "RECOVERY", "APPLY", order)
        code, said = operator.run(recover, port, agreed=True)
        assert (code, "CONFIG SET write-quorum 1" in said) == (0, True), said
        assert ask(port, "GET", "kept", db=3) == b"1"
    with process(*words, "--set", "replication-group=yes", "--set", "write-quorum=1", log=tmp_path / "log"):
        assert eventually(lambda: ask(port, "INCR", "kept", db=3), "it serves after a restart") == 2


@pytest.mark.long
def test_a_command_waits_through_a_recovery(tmp_path: Path) -> None:
    """The recovery gives the cluster a new id, which a member must not take for its own removal."""
    with running_cluster(tmp_path, shards=2, replicas=2, restart=False) as cluster:
        survivors = first, _ = choose_survivors(cluster)
        kill(cluster.directory, set(cluster.ports) - set(survivors))
        found, plan = planned_recovery(cluster, first)

        with ThreadPoolExecutor(1) as pool:
            sent = pool.submit(raw, first, "INVALIDATE GONE t")
            wait_until(lambda: sent.done() or "invalidate" in str(ask(first, "CLIENT LIST")))
            for at, target in enumerate(plan.targets):
                order = replace(plan.order, begun=at > 0).encode()
                assert ask(found.addresses[target.id].port, "CLUSTER", "RECOVERY", "APPLY", order) == b"OK"

        assert sent.result() == ["+OK"]
