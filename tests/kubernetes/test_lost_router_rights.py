"""A router's watch with the chart's own Role, at a real API server. A namespace's admin installs the chart.

No pod runs. A socket with a full backlog stands for a lost machine, because it answers no connection.
"""

import itertools
import json
import secrets
import shutil
import socket
import subprocess
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
import trio

from deploy.helm.export import CHART
from deploy.kubernetes import lost_routers
from deploy.kubernetes.lost_router_rules import SILENT_ROUNDS
from deploy.kubernetes.lost_routers import LostRouters
from deploy.kubernetes.service_account import ServiceAccount
from gossip.service import boottime_ms
from tests.kubernetes.control_plane import PROGRAMS, control_plane, missing
from tests.support.views import topology_of
from tests.support.waiting import until, wait_until

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(bool(missing(*PROGRAMS, "helm")), reason="Kubernetes is not on PATH (make peers)"),
]
OURS, OTHER = "grapevine-router-0", "grapevine-router-1"
HOSTS = {OURS: "127.0.0.2", OTHER: "127.0.0.3"}


class Release:
    def __init__(self, plane, directory, values="shards=1"):
        self._plane, self.space = plane, f"n{secrets.token_hex(4)}"
        self.kubectl("create", "namespace", self.space)
        self.kubectl("create", "rolebinding", "team", "--clusterrole=admin", "--user=team")
        wait_until(lambda: self.may("team", "create", "roles"), "the role admin")

        helm = ["helm", f"--kubeconfig={plane.admin}", f"--namespace={self.space}", "--kube-as-user=team"]
        subprocess.run([*helm, "install", "grapevine", CHART, f"--set={values}"], check=True, timeout=120)

        (directory / "namespace").write_text(self.space)
        (directory / "token").write_text(self.kubectl("create", "token", "grapevine"))
        shutil.copy(plane.ca, directory / "ca.crt")

    def kubectl(self, *words, text=""):
        done = self._plane.kubectl(f"--namespace={self.space}", *words, text=text)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def may(self, user, *words):
        done = self._plane.kubectl(f"--namespace={self.space}", f"--as={user}", "auth", "can-i", *words)
        return done.returncode == 0

    def add_ready_routers(self):
        for name, host in HOSTS.items():
            placed = json.dumps({"spec": {"nodeName": "machine", "serviceAccountName": "grapevine"}})
            self.kubectl("run", name, "--image=none", f"--overrides={placed}")
            status = json.dumps(
                {"status": {"podIP": host, "conditions": [{"type": "Ready", "status": "True"}]}}
            )
            self.kubectl("patch", "pod", name, "--subresource=status", "--type=merge", f"--patch={status}")

    def terminating(self):
        return self.kubectl(
            "get", "pods", "-o", "jsonpath={.items[?(@.metadata.deletionTimestamp)].metadata.name}"
        )


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane"), "clusterrole-aggregation-controller") as made:
        yield made


@pytest.mark.parametrize(
    ("values", "deletable"),
    [("dropIn=true", [OURS, OTHER]), ("router.replicaCount=1", []), ("architecture=standalone", [])],
)
def test_pods_may_delete_only_their_routers(plane, tmp_path, values, deletable):
    release = Release(plane, tmp_path, values)
    account = f"system:serviceaccount:{release.space}:grapevine"
    pods = [OURS, OTHER, "grapevine-0", "an-application"]

    assert [each for each in pods if release.may(account, "delete", f"pods/{each}")] == deletable
    assert not release.may(account, "patch", f"pods/{OTHER}")


def gossip_with_a_dead_router(bus_port, *, has_majority):
    """`rounds` counts the questions about the majority."""
    dead = {"kind": "router", "status": "dead", "host": HOSTS[OTHER], "bus_port": bus_port}
    counter = itertools.count(1)

    def majority_heard_ms():
        service.rounds = next(counter)
        return boottime_ms() if has_majority else 0

    async def wait_changed(_version):
        await trio.sleep_forever()

    service = SimpleNamespace(
        topology=topology_of({"s": "a"}, [(0, 16383, "s")], free="q", q=dead),
        config=SimpleNamespace(lease_ms=0), now_ms=boottime_ms, majority_heard_ms=majority_heard_ms,
        wait_changed=wait_changed, rounds=0,
    )  # fmt: skip
    return service


@pytest.mark.parametrize(
    ("machine", "trouble", "is_deleted"),
    [
        ("silent", "", True),
        ("accepts", "", False),
        ("refuses", "", False),
        ("silent", "no majority", False),
        ("silent", "no Role", False),
        ("silent", "no API", False),
    ],
)
async def test_the_pod_of_a_dead_router(plane, tmp_path, monkeypatch, caplog, machine, trouble, is_deleted):
    release = Release(plane, tmp_path, "rbac.create=false" if trouble == "no Role" else "shards=1")
    release.add_ready_routers()
    caplog.set_level("INFO", "grapevine.pod")
    monkeypatch.setattr(lost_routers, "ROUND_S", 0.1)
    monkeypatch.setattr(lost_routers, "DENIED_PAUSE_S", 0)

    with ExitStack() as sockets:
        bus, closed = (sockets.enter_context(socket.socket()) for _ in range(2))
        bus.bind((HOSTS[OTHER], 0))
        closed.bind(("127.0.0.1", 0))
        if machine != "refuses":
            bus.listen(0 if machine == "silent" else 100)
            sockets.enter_context(socket.create_connection(bus.getsockname()))

        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "localhost")
        monkeypatch.setenv(
            "KUBERNETES_SERVICE_PORT", str(closed.getsockname()[1] if trouble == "no API" else plane.port)
        )
        service = gossip_with_a_dead_router(bus.getsockname()[1], has_majority=trouble != "no majority")
        events = []
        watch = LostRouters(service, ServiceAccount(tmp_path), OURS, lambda reason, _: events.append(reason))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch.run)
            await until(lambda: service.rounds > SILENT_ROUNDS or events)
            nursery.cancel_scope.cancel()

    assert (release.terminating(), events) == ((OTHER, ["RouterLost"]) if is_deleted else ("", []))
    assert caplog.text.count("may stay in the Services") == (trouble in ("no Role", "no API"))
