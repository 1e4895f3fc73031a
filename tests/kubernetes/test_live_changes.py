"""What a running release takes without a restart or a gap, on a real Kubernetes."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from deploy.helm.export import CHART
from tests.kubernetes.cluster import MANIFESTS
from tests.kubernetes.images import RELEASED
from tests.kubernetes.namespace import Namespace
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

MB = 1 << 20
SMALL = "shards=1,minReadySeconds=1"
NODES, ROUTERS = ("grapevine-0", "grapevine-1"), ("grapevine-router-0", "grapevine-router-1")
PROXY = ("redis-cli", "-h", "grapevine-client", "-p", "6378")


@pytest.fixture
def space(kubeconfig: Path, tmp_path: Path) -> Iterator[Namespace]:
    with closing(Namespace(kubeconfig, tmp_path)) as made:
        yield made


def used(space: Namespace, pod: str, name: str) -> str:
    ask = ("redis-cli", "-p", "6379" if "router" in pod else "7000", "grapevine", "config", "used", name)
    return space.kubectl("exec", pod, "--", *ask).split()[-1]


def takes(space: Namespace, pods: tuple[str, ...], name: str, value: object, within_s: float = 20) -> None:
    def has_it() -> bool:
        return all(used(space, each, name) == str(value) for each in pods)

    wait_until(has_it, f"{name} {value}", within_s=within_s, describe=space.troubles)


def processes(space: Namespace) -> str:
    fields = "jsonpath={.items[*].status.containerStatuses[*].containerID}{..deletionTimestamp}"
    return space.kubectl("get", "pods", "--selector=app.kubernetes.io/name=grapevine", "-o", fields)


def has_event(space: Namespace, reason: str) -> bool:
    return bool(space.kubectl("get", "events", f"--field-selector=reason={reason}", "-o", "name"))


def status(space: Namespace) -> dict:
    return json.loads(space.kubectl("exec", NODES[0], "--", "sh", "-c", "grapevine status --json; true"))


def test_live_parameters_restart_no_pod(space: Namespace) -> None:
    space.install(SMALL)
    space.start_client()
    space.wait_ready()
    before = processes(space)
    members = status(space)["members"]
    assert sorted(each["pod"] for each in members) == space.pods()
    assert all(each["machine"] for each in members)

    began_s = time.monotonic()
    space.upgrade("maxmemory=200mb,config.timeout=900")
    takes(space, NODES, "maxmemory", 200 * MB)
    print(f"a change of maxmemory took {time.monotonic() - began_s:.1f} s")
    takes(space, NODES + ROUTERS, "timeout", 900)

    space.helm("rollback", "grapevine", "1")
    takes(space, NODES, "maxmemory", 192 * MB)
    takes(space, NODES + ROUTERS, "timeout", 0)

    space.upgrade("config.encryption-key-file=/none,config.timeout=800")
    takes(space, NODES, "timeout", 800)
    wait_until(lambda: has_event(space, "ParameterRefused"), describe=space.troubles)
    assert any("encryption-key-file" in each for each in status(space)["warnings"])
    space.helm("rollback", "grapevine", "1")

    space.client(*PROXY, "setrange", "large", str(20 * MB), "x")
    assert "do not fit" in space.upgrade("maxmemory=10mb", fails=True)
    assert "-fit-" not in space.kubectl("get", "pods", "-o", "name")

    space.helm("upgrade", "grapevine", str(CHART), "--reuse-values", "--set=maxmemory=10mb", "--no-hooks")
    wait_until(lambda: has_event(space, "DataDoesNotFit"), describe=space.troubles)
    assert used(space, NODES[0], "maxmemory") == str(192 * MB)
    space.upgrade("allowEviction=true")
    takes(space, NODES, "maxmemory", 10 * MB)
    assert "refuses writes" in status(space)["troubles"][0]
    assert processes(space) == before

    space.upgrade("config.lease-ms=1500")  # a full shard holds up no rollout
    space.wait_ready()
    takes(space, NODES + ROUTERS, "lease-ms", 1500)


def test_kustomize_changes_its_live_file_without_a_restart(space: Namespace, tmp_path: Path) -> None:
    manifests = Path(shutil.copytree(MANIFESTS, tmp_path / "manifests"))
    space.make_secret()
    space.apply(manifests / "single")
    space.wait_ready()
    before = processes(space)

    began_s = time.monotonic()
    (manifests / "base/live.conf").write_text("maxmemory 100mb\n")
    space.apply(manifests / "single")
    takes(space, NODES[:1], "maxmemory", 100 * MB, within_s=150)
    print(f"a change of maxmemory took {time.monotonic() - began_s:.1f} s")
    assert processes(space) == before


def test_memcached_nodes_keep_their_items_through_a_change(space: Namespace) -> None:
    def value(name: str) -> list[str]:
        return space.kubectl(
            "exec", NODES[0], "--", "redis-cli", "-p", "21211", "config", "get", name
        ).split()[1:]

    space.install("architecture=memcached,shards=1")
    space.wait_ready()
    before = processes(space)

    space.upgrade("shards=2,maxmemory=100mb")
    wait_until(lambda: value("maxmemory") == [str(100 * MB)], within_s=150, describe=space.troubles)
    assert len(value("memcached-nodes")) == 2
    assert before in processes(space)


def test_routers_that_are_deleted_together_refuse_no_connection(space: Namespace) -> None:
    space.install(SMALL)
    space.start_client()
    space.wait_ready()
    attempt = (
        "timeout 5 bash -c ': </dev/tcp/grapevine-client/6378' && echo connected || date +'failed at %T'"
    )
    wait_until(lambda: "connected" in space.client("sh", "-c", attempt), describe=space.troubles)
    space.client("sh", "-c", f"until [ -e /tmp/stop ]; do {attempt}; sleep 0.1; done >/tmp/attempts 2>&1 &")

    space.replace_pods(*ROUTERS, within_s=150)
    space.wait_ready()
    outcomes = set(space.client("sh", "-c", "touch /tmp/stop; cat /tmp/attempts").splitlines())
    assert outcomes == {"connected"}, f"{sorted(outcomes)}\n{space.troubles()}"

    space.helm("uninstall", "grapevine")
    wait_until(lambda: not space.pods(), "the end of all pods", within_s=90, describe=space.troubles)


@pytest.mark.skipif(not RELEASED, reason="the last release is not at hand")
def test_a_release_of_the_last_chart_keeps_its_ca_and_loses_its_failed_hook(space: Namespace) -> None:
    def ca() -> str:
        return space.kubectl("get", "secret", "grapevine-tls", "-o", r"jsonpath={.data.ca\.crt}")

    values, chart = (
        "architecture=standalone,tls.enabled=true,minReadySeconds=1",
        RELEASED / "deploy/helm/grapevine",
    )
    space.install(values, chart=chart)
    space.wait_ready()
    before = ca()
    space.start_client()
    write = (
        "redis-cli",
        "--tls",
        "--insecure",
        "-h",
        "grapevine-client",
        "setrange",
        "large",
        str(20 * MB),
        "x",
    )
    space.client(*write)
    too_small = ("upgrade", "grapevine", str(chart), "--reuse-values", "--set=maxmemory=10mb")
    assert "do not fit" in space.helm(*too_small, fails=True)
    assert "-fit-upgrade" in space.kubectl("get", "pods", "-o", "name")

    space.upgrade("maxmemory=")
    space.wait_ready()
    assert "-fit-" not in space.kubectl("get", "pods", "-o", "name")

    space.helm("uninstall", "grapevine", "--wait")
    space.install(values)
    assert ca() == before
