"""A router's `http-port` gives strangers metrics and health, and nothing that leads to the data."""

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest
import redis

from client.ports import free_ports
from console.pages import Console, static_pages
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


@pytest.mark.slow
@pytest.mark.extended
def test_a_stranger_needs_a_login_for_the_console(tmp_path):
    node, router = free_ports(2)
    settings = f"http-port={node}", "router-mode=proxy", "slowlog-log-slower-than=0"
    with running_cluster(tmp_path, shards=1, replicas=0, settings=settings, secured=False) as cluster:
        with redis.Redis(port=cluster.router_port) as client:
            client.execute_command("ACL", "SETUSER", "admin", "on", f">{PASSWORD}", "~*", "+@all")
            client.set(KEY, "private-value")
        assert ask(router, "/console/state", "127.0.0.1")[0] == 200

        public = {*static_pages(), "POST /console/login", "POST /console/logout"}
        for page in Console([]).pages():
            assert ask(router, page, SIDECAR)[0] in ((200, 302) if page in public else (401,)), page
            assert ask(node, page, SIDECAR)[0] == 404, page

        for port in (node, router):
            for page in ("/metrics", "/healthz", "/readyz"):
                status, text = ask(port, page, SIDECAR)
                assert (status, "private" in text) == (200, False), page
