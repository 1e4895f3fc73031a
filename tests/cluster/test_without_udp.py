"""A cluster with TLS and gossip keys that has never had UDP, and what `status` says about its bus."""

import json
import secrets
from pathlib import Path

import pytest

from chaos.hosts import HUB, inside, set_firewall
from client.ports import BUS_OFFSET
from client.topology import Address
from deploy.commands.screen import Screen
from deploy.commands.status import status
from tests.cluster.access import HOST, logged_in
from tests.cluster.local import running_cluster
from tests.cluster.namespaces import machines
from tests.cluster.recovery import ask, eventually, kill

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.failure_detection]

NO_UDP = "INPUT -p udp -j DROP"


def test_it_forms_serves_and_fails_over(tmp_path: Path, capsys) -> None:
    key_file = tmp_path / "gossip.keys"
    key_file.write_text(f"{secrets.token_hex(32)}\n")
    key_file.chmod(0o600)
    settings = (f"gossip-key-file={key_file}",)

    def said(port: int, part: str) -> str:
        with logged_in(port):
            status(Address(HOST, port), Screen(), as_json=True)
        return "\n".join(json.loads(capsys.readouterr().out)[part])

    with machines(0), inside(HUB):
        set_firewall(HUB, [NO_UDP])
        with running_cluster(tmp_path / "c", shards=1, restart=False, settings=settings) as cluster:
            primary = cluster.primaries()[0].port
            (replica,) = set(cluster.ports) - {primary}
            ask(cluster.proxy_port, "SET", "k", 1)
            eventually(lambda: ask(replica, "DBSIZE") == 1, "the copy", cluster)
            eventually(lambda: ask(replica, "INFO")["grapevine_voters"] == 3, "three voters", cluster)
            eventually(
                lambda: f"no UDP from {HOST} reaches" in said(replica, "warnings"), "the cause", cluster
            )

            kill(cluster.directory, [primary])
            eventually(lambda: ask(replica, "GET", "k") == b"1", "a failover", cluster)

            # The majority includes the router, which the node takes for dead.
            buses = [port + BUS_OFFSET for port in (replica, cluster.router_port)]
            set_firewall(HUB, [NO_UDP, *(f"INPUT -p tcp --dport {bus} -j DROP" for bus in buses)])
            eventually(lambda: ask(replica, "INFO")["grapevine_routers_down"], "a silent router", cluster)
            eventually(lambda: "no majority" in said(replica, "troubles"), "no majority", cluster)
            troubles = said(replica, "troubles")
            assert "2 of 3 voters run, but do not hear each other" in troubles
            assert "recover" not in troubles

            set_firewall(HUB, [NO_UDP])
            eventually(lambda: ask(cluster.proxy_port, "GET", "k") == b"1", "service over TCP", cluster)
            eventually(lambda: "UDP" in said(replica, "warnings"), "the cause again", cluster)
            set_firewall(HUB, [])
            eventually(lambda: "UDP" not in said(replica, "warnings"), "the return to UDP", cluster)
