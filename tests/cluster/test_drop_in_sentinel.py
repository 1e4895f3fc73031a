"""redis-py's Sentinel client at a drop-in."""

import os
import signal
from contextlib import ExitStack, closing
from functools import partial

import pytest
import redis

from chaos.launching import ServerProcess, answers, launched
from client.ports import free_ports
from deploy.drop_in.preset import PRESET
from deploy.local.adoption import find_running
from deploy.local.record import existing_record
from deploy.local.spawn import grapevine_argv
from deploy.spec.settings import SharedSettings
from tests.cluster.asking import until
from tests.support.certificates import Authority

pytestmark = [pytest.mark.slow, pytest.mark.extended]

HOST = "127.0.0.1"
WHERE = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"


@pytest.mark.parametrize("has_tls", [False, True])
def test_sentinel_clients_see_the_keys_of_plain_clients(tmp_path, has_tls):
    first, *_, port, tls_port, sentinel_port = free_ports(6)
    lines = [f"port {port}", f"dir {tmp_path}", "requirepass secret"]
    tls = {}
    if has_tls:
        authority = Authority(tmp_path, "ca")
        certificate, key = authority.vouch("server")
        lines += [f"tls-port {tls_port}", f"tls-cert-file {certificate}", f"tls-key-file {key}"]
        lines += ["tls-auth-clients no"]
        tls = {"ssl": True, "ssl_ca_certs": str(authority.file)}
    (tmp_path / "redis.conf").write_text("\n".join(lines))
    options = f"--drop-in --fork --config {tmp_path}/redis.conf --port {first} --shards 2 --replicas 0"
    options += f" --routers 2 --sentinel-port {sentinel_port}"

    finder = redis.Sentinel([(HOST, sentinel_port)], sentinel_kwargs=tls, password="secret", db=3, **tls)
    with launched(tmp_path / "cluster", options.split()), finder.sentinels[0]:
        assert finder.discover_master("mymaster") == (HOST, tls_port if has_tls else port)
        with redis.Redis(HOST, port, db=3, password="secret") as plain:
            plain.set("greeting", "hello")

        for connect in (finder.master_for, finder.slave_for):
            with connect("mymaster") as client:
                assert client.get("greeting") == b"hello"
                assert (client.role()[0], client.info()["role"]) == (b"master", "master")


@pytest.mark.long
@pytest.mark.failure_detection
@pytest.mark.parametrize("password", ["", "secret"])
def test_all_ports_name_the_next_voting_router_and_stay_with_it(tmp_path, password):
    first, *_, own, without_vote, second, at_own, at_without_vote, at_second = free_ports(9)
    options = f"--drop-in --fork --port {first} --replicas 2 --router-port {own} --sentinel-port {at_own}"
    login = [f"requirepass={password}", f"masterauth={password}"] if password else []
    options += "".join(f" --set {each}" for each in login[:1])

    def until_all_name(port):
        for each in (at_own, at_without_vote, at_second):
            until(each, WHERE, [[HOST, str(port)]])

    with launched(tmp_path / "cluster", options.split(), force=True), ExitStack() as stack:
        login += [f"gossip-key-file={each}" for each in tmp_path.rglob("gossip.keys")]
        for port, sentinel_port, votes in ((without_vote, at_without_vote, "no"), (second, at_second, "yes")):
            (tmp_path / votes).mkdir()
            settings = (
                *SharedSettings.of(PRESET),
                *login,
                f"sentinel-port={sentinel_port}",
                f"router-votes={votes}",
            )
            words = f"router --port {port} --join {HOST}:{first} --dir {tmp_path / votes}".split()
            argv = grapevine_argv([*words, *(f"--set={each}" for each in settings)])
            router = stack.enter_context(ServerProcess("router", argv, tmp_path / votes / "log"))
            router.wait_ready(partial(answers, port, welcome=b"-NOAUTH" if password else b"+"))
        until_all_name(own)

        events = stack.enter_context(closing(stack.enter_context(redis.Redis(HOST, at_second)).pubsub()))
        events.subscribe("+switch-master")
        assert events.get_message(timeout=30)["type"] == "subscribe"

        record = existing_record(tmp_path / "cluster")
        pid = find_running(record.plan(tmp_path / "cluster"), record)[f"router-{own}"].pid
        os.kill(pid, signal.SIGSTOP)
        try:
            assert events.get_message(timeout=30)["data"].decode() == f"mymaster {HOST} {own} {HOST} {second}"
        finally:
            os.kill(pid, signal.SIGCONT)
        until_all_name(second)

        finder = redis.Sentinel([(HOST, at_without_vote)], password=password or None)
        with finder.sentinels[0], finder.master_for("mymaster") as client:
            assert client.set("greeting", "hello")

        with redis.Redis(HOST, own, password=password or None, socket_timeout=30) as client:
            assert client.config_set("failover-patience-ms", 600000)
        router.kill_and_wait()
        until(at_own, WHERE, [[HOST, str(own)]])
