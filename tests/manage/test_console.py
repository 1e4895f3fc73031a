"""The console of the manager: its clusters, made and deleted from a page."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from manage.console import ManagedConsole
from manage.manager import Manager
from manage.metrics_store import MetricsStore
from manage.settings import ManagerSettings
from manage.state import ManagerState
from manage.step_executor import StepExecutor
from node.monitoring.http import HttpRequest
from tests.console.visit import Page
from tests.manage.local import KEY, SECRET, LocalManager, running_manager, wait_status
from tests.manage.world import World
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended

NEW = {
    "name": "create", "id": "prod", "engine": "redis 7.1", "node_type": "cache.t4g.micro", "shards": "1",
    "replicas": "1", "tls": "all", "password": "",
}  # fmt: skip


def console(directory: Path) -> ManagedConsole:
    """Of a manager without clusters, which does nothing."""
    settings = ManagerSettings(directory, "secret")
    executor = StepExecutor(settings, World())
    return ManagedConsole(
        Manager(ManagerState(), settings, executor, MetricsStore(None)), executor, {"AKIA": "its secret"}
    )


async def say(pages: ManagedConsole, path: str, arguments: dict, **headers: str) -> dict:
    method, _, name = path.rpartition(" ")
    request = HttpRequest(
        method or "GET",
        f"/console/{name}",
        "",
        {"host": "localhost", **headers},
        json.dumps(arguments).encode(),
    )
    answer = await pages.pages()[f"{method} /console/{name}".strip()](request)
    cookie = dict(answer.headers).get("Set-Cookie", "").partition(";")[0]
    return {"status": answer.status, "cookie": cookie, **json.loads(answer.body)}


async def test_invalid_requests_are_refused_before_confirmation(tmp_path: Path) -> None:
    pages = console(tmp_path)
    login = {"user": "AKIA", "password": "its secret"}
    cookie = (await say(pages, "POST login", login, **{"content-type": "application/json"}))["cookie"]
    session = {"cookie": cookie, "x-token": (await say(pages, "state", {}, cookie=cookie))["token"]}
    for wrong, why in (
        ({"id": "no good"}, "letters, digits"),
        ({"node_type": "cache.huge"}, "cache.t2.micro"),
        ({"engine": "oracle 1"}, "choose from redis"),
        ({"password": "short"}, "16 to 128"),
        ({"engine": "memcached 1.6.22", "password": "a" * 16}, "memcached has no password"),
        ({"replicas": "9"}, "choose 0 to"),
        ({"shards": "many"}, "number of shards"),
    ):
        body = await say(pages, "POST act", {**NEW, **wrong}, **session)
        assert (body["status"], why in body.get("error", "")) == (409, True), body
    body = await say(pages, "POST act", NEW, **session)
    assert body["ask"].startswith("2 nodes start on this machine")
    assert (await say(pages, "state", {}, **session))["clusters"] == []
    assert (await say(pages, "POST act", NEW, cookie=cookie))["status"] == 403


async def test_login_requires_an_access_key(tmp_path: Path) -> None:
    pages = console(tmp_path)
    assert "access key" in (await say(pages, "state", {}))["error"]
    json_type = {"content-type": "application/json"}
    for user, password in (("AKIA", "guessed"), ("", "its secret"), ("AKIB", "its secret"), ("AKIA", "")):
        body = await say(pages, "POST login", {"user": user, "password": password}, **json_type)
        assert body["status"] == 401
    body = await say(pages, "POST login", {"user": "AKIA", "password": "its secret"}, **json_type)
    assert (await say(pages, "state", {}, cookie=body["cookie"]))["user"] == "AKIA"


@pytest.fixture(scope="module")
def manager(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalManager]:
    with running_manager(tmp_path_factory.mktemp("manage") / "managed") as running:
        yield running


def wait_job(page: Page) -> str:
    """What the latest one came to."""
    wait_until(lambda: page.state()["jobs"][0]["state"] != "running", "the job is done", within_s=90)
    assert page.state()["jobs"][0]["state"] == "done", page.state()["jobs"]
    return page.state()["jobs"][0]["text"]


@pytest.mark.slow
def test_an_operator_can_create_view_change_and_delete_a_cluster(manager: LocalManager) -> None:
    page, prod = Page(manager.url), Page(manager.url, cluster="prod")
    page.ask("login", {"user": KEY, "password": SECRET})
    prod.cookie = page.cookie
    assert page.state()["clusters"] == []
    page.do(**NEW)
    assert wait_job(page) == "prod is available."
    assert f"user={KEY} client=127.0.0.1 db=0 result=ok command: CreateReplicationGroup" in manager.log()
    (listed,) = page.state()["clusters"]
    (group,) = manager.client().describe_replication_groups()["ReplicationGroups"]
    endpoint = group["NodeGroups"][0]["PrimaryEndpoint"]
    assert listed["endpoints"][0]["address"] == f"{endpoint['Address']}:{endpoint['Port']}"
    tls = {"ssl": True, "ssl_ca_certs": str(manager.directory / "tls" / "ca.crt")}
    with redis.Redis(endpoint["Address"], endpoint["Port"], **tls) as client:
        client.set("key", "value")

    body = wait_until(lambda: (observed := prod.state()).get("level") == "good" and observed, "all is well")
    assert {each["role"] for each in body["members"]} == {"primary", "replica", "router"}
    assert prod.ask("run", {"line": "get key"})["replies"][0]["text"] == "value"
    assert "manager" in prod.ask("run", {"line": "config set maxmemory 1", "sure": True}, status=409)["error"]
    prod.do(name="parameter", parameter="maxmemory-policy", value="allkeys-lru")
    wait_job(prod)
    parameters = {each["name"]: each["values"] for each in prod.ask("parameters")["parameters"]}
    assert list(parameters["maxmemory-policy"]) == ["allkeys-lru"]
    prod.do(name="backup")
    wait_job(prod)
    assert [each["state"] for each in prod.ask("backups")["backups"]] == ["available"]
    replica = prod.member(role="replica")["address"]
    prod.do(name="failover", node=replica)
    wait_until(lambda: prod.member(address=replica)["role"] == "primary", "it leads")
    wait_status(manager.client(), "prod", "available")

    asked = {"name": "delete", "cluster": "prod"}
    assert page.ask("act", asked)["type"] == "prod"
    assert "type prod" in page.ask("act", {**asked, "typed": "test", "sure": True}, status=409)["error"]
    page.ask("act", {**asked, "typed": "prod", "sure": True})
    assert wait_job(page) == "prod is deleted."
    assert page.state()["clusters"] == []
