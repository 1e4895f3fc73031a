"""Real pods with the chart's Secrets, as processes on loopback addresses. Only their names are made up."""

import sys
from contextlib import ExitStack, suppress

import pytest
import redis

from chaos.launching import ServerProcess
from client.login import MEMBER_USER
from client.ports import free_ports
from deploy.local.access.certificates import make_certificates
from tests.cluster.local import HERE
from tests.deploy.kubernetes.loopback_pods import POD
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

PASSWORD = "of-the-secret"


@pytest.mark.extended
def test_replicas_sync_with_a_password_tls_and_an_aof(tmp_path):
    port = free_ports(1).start
    secret = tmp_path / "secret"
    secret.mkdir()
    (secret / "password").write_text(PASSWORD + "\n")
    (secret / "member-password").write_text("of-the-members\n")
    make_certificates(tmp_path, ["127.0.0.2"])
    for made, mounted in (("node.crt", "tls.crt"), ("node.key", "tls.key"), ("ca.crt", "ca.crt")):
        (tmp_path / "tls" / made).rename(secret / mounted)
    hosts = [f"127.0.0.{number + 2}" for number in range(4)]
    with ExitStack() as stack:
        for number, host in enumerate(hosts):
            words = ["node", "--port", str(port), "--nodes", f"pods:{port}", "--shards", "2"]
            words += ["--dir", str(tmp_path / host), "--set", f"bind={host}", "--set", "appendonly=yes"]
            words += ["--set", f"gossip-key-file={tmp_path / 'tls' / 'gossip.keys'}"]
            words += ["--password-file", str(secret / "password"), "--tls-dir", str(secret)]
            argv = [sys.executable, "-c", POD, f"pods-{number}", *words]
            pod = ServerProcess(host, argv, tmp_path / "log", cwd=HERE)
            stack.callback(pod.kill_and_wait)
        options = {"password": PASSWORD, "ssl": True, "ssl_cert_reqs": "none", "retry": None}
        clients = [stack.enter_context(redis.Redis(host, port, **options)) for host in hosts]

        def links():
            with suppress(redis.ConnectionError):
                return [client.info("replication").get("master_link_status") for client in clients]
            return []

        wait_until(
            lambda: links().count("up") == 2,
            "both replicas have synced",
            within_s=120,  # it includes the start of four interpreters
            describe=(tmp_path / "log").read_text,
        )
        assert {client.config_get("masteruser")["masteruser"] for client in clients} == {MEMBER_USER}
        assert all(client.auth("of-the-members", MEMBER_USER) for client in clients)
