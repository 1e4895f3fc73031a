"""A router's `http-port` gives strangers metrics and health, and nothing that leads to the data."""

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest
import redis

from client.ports import free_ports
from console.authentication import for_this_machine
from console.pages import Console, static_pages
from node.monitoring.http import HttpRequest
from tests.cluster.local import running_cluster

SIDECAR = "127.0.0.6"  # a service mesh delivers the requests of other pods from there
KEY, PASSWORD = "private-name", "private-password"
LOGIN = json.dumps({"user": "admin", "password": PASSWORD})


def ask(port: int, page: str, source: str) -> tuple[int, str]:
    method, _, path = page.rpartition(" ")
    with closing(HTTPConnection("127.0.0.1", port, timeout=30, source_address=(source, 0))) as link:
        link.request(method or "GET", path, LOGIN if method else None, {"Content-Type": "application/json"})
        reply = link.getresponse()
        return reply.status, reply.read().decode()


@pytest.mark.parametrize(
    ("client", "status"), [("127.0.0.1", 200), ("::1", 200), ("192.0.2.1", 200), ("192.0.2.2", 403)]
)
async def test_a_local_client_may_come_from_the_bound_address(client, status):
    page = for_this_machine(static_pages(), ["192.0.2.1"])["/console"]
    assert (await page(HttpRequest(client=client))).status == status


@pytest.mark.slow
@pytest.mark.extended
def test_a_stranger_gets_no_page_of_the_console_even_with_a_password(tmp_path):
    node, router = free_ports(2)
    settings = f"http-port={node}", "router-mode=proxy", "slowlog-log-slower-than=0"
    with running_cluster(tmp_path, shards=1, replicas=0, settings=settings, secured=False) as cluster:
        with redis.Redis(port=cluster.router_port) as client:
            client.execute_command("ACL", "SETUSER", "admin", "on", f">{PASSWORD}", "~*", "+@all")
            client.set(KEY, "private-value")
        for page in ("/console/state", "POST /console/login"):
            assert ask(router, page, "127.0.0.1")[0] == 200

        for page in Console([]).pages():
            status, text = ask(router, page, SIDECAR)
            assert (status, "kubectl port-forward" in text) == (403, True), page
            assert ask(node, page, SIDECAR)[0] == 404, page

        for port in (node, router):
            for page in ("/metrics", "/healthz", "/readyz"):
                status, text = ask(port, page, SIDECAR)
                assert (status, "private" in text) == (200, False), page
