"""Each way to run the manifests, on a real Kubernetes: see namespace.py for which one."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kubernetes.cluster import MANIFESTS
from tests.kubernetes.namespace import Namespace
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

CLIENT = ("redis-cli", "-c", "-h", "grapevine-client")


@pytest.fixture
def namespace(kubeconfig: Path, tmp_path: Path) -> Iterator[Namespace]:
    made = Namespace(kubeconfig, tmp_path)
    yield made
    made.close()


def test_from_an_empty_namespace_to_the_first_set(namespace: Namespace) -> None:
    namespace.make_secret()
    namespace.apply()
    namespace.wait_ready()

    # `kubectl run -i` loses what the container prints before kubectl has attached, so read the log.
    command = (*CLIENT, "set", "greeting", "hello")
    namespace.kubectl("run", "shell", "--image=redis:8", "--restart=Never", "--", *command)
    namespace.kubectl("wait", "pod/shell", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=55s")
    assert namespace.kubectl("logs", "shell") == "OK\n"


def test_plain_clients_keep_their_addresses(namespace: Namespace) -> None:
    """One shard without cluster mode, by the names of the Services."""
    namespace.make_secret()
    namespace.apply(MANIFESTS / "plain")
    namespace.wait_ready()
    namespace.start_client()
    primary, reader = ("redis-cli", "-h", "grapevine-primary"), ("redis-cli", "-h", "grapevine-reader")
    assert namespace.client(*primary, "-n", "3", "mset", "one", "1", "two", "2") == "OK\n"
    wait_until(lambda: namespace.client(*reader, "-n", "3", "get", "two") == "2\n")
    assert namespace.client(*reader, "-n", "3", "set", "two", "3").startswith("READONLY")
    ask = ("redis-cli", "-h", "grapevine-sentinel", "-p", "26379", "sentinel")
    before, _ = namespace.client(*ask, "get-master-addr-by-name", "mymaster").split()
    namespace.replace_pods(namespace.pod_at(before))
    namespace.wait_ready()
    assert namespace.client(*primary, "-n", "3", "get", "two") == "2\n"
    assert namespace.client(*ask, "get-master-addr-by-name", "mymaster").split()[0] != before


@pytest.mark.parametrize("overlay", ["single", "proxy"])
def test_clients_that_know_no_clusters(namespace: Namespace, overlay: str) -> None:
    namespace.make_secret()
    namespace.apply(MANIFESTS / overlay)
    namespace.wait_ready()
    namespace.start_client()
    assert namespace.keys("redis-cli", "-h", "grapevine-client")()


def test_memcached_clients(namespace: Namespace) -> None:
    namespace.make_secret()
    namespace.apply(MANIFESTS / "memcached")
    namespace.wait_ready()
    namespace.start_client()
    asked = "set greeting 0 0 5\\r\\nhello\\r\\nget greeting\\r\\nconfig get cluster\\r\\nquit\\r\\n"
    script = f"exec 3<>/dev/tcp/grapevine-client/11211; printf '{asked}' >&3; cat <&3"
    reported = namespace.client("bash", "-c", script)
    assert reported.splitlines()[:4] == ["STORED", "VALUE greeting 0 5", "hello", "END"]
    assert all(f"grapevine-{number}.grapevine" in reported for number in range(3))


@pytest.mark.parametrize(("overlay", "service"), [(".", "client"), ("plain", "primary")])
def test_with_tls_and_a_password(namespace: Namespace, tmp_path: Path, overlay: str, service: str) -> None:
    ca = Authority(tmp_path, "ca")
    certificate, key = ca.vouch("node")
    files = {"tls.crt": certificate, "tls.key": key, "ca.crt": ca.file}
    namespace.make_secret(
        "--from-literal=password=tell nobody", *(f"--from-file={name}={file}" for name, file in files.items())
    )
    namespace.apply(MANIFESTS / overlay)
    namespace.wait_ready()
    namespace.start_client()
    entry = ("redis-cli", "-c", "-h", f"grapevine-{service}", "--tls", "--insecure", "--no-auth-warning")
    assert namespace.client(*entry, "set", "greeting", "hello").startswith("NOAUTH")
    entry = (*entry, "-a", "tell nobody")
    assert namespace.client(*entry, "set", "greeting", "hello") == "OK\n"
    namespace.replace_pods("grapevine-0", "grapevine-1")
    namespace.wait_ready()
    assert namespace.client(*entry, "get", "greeting") == "hello\n"


def test_data_on_disk_outlives_all_pods(namespace: Namespace) -> None:
    namespace.make_secret()
    namespace.apply(MANIFESTS / "disk")
    namespace.wait_ready()
    namespace.start_client()
    whole = namespace.keys(*CLIENT)
    namespace.replace_pods(*namespace.pods(), within_s=150)
    namespace.wait_ready()
    assert whole()


def test_copies_of_a_shard_are_in_different_zones(namespace: Namespace) -> None:
    namespace.make_secret()
    namespace.apply(MANIFESTS / "zones")
    namespace.wait_ready()
    namespace.start_client()
    zones = {}
    for pod in (name for name in namespace.pods() if "router" not in name):
        node = ("redis-cli", "-h", f"{pod}.grapevine", "-p", "7000")
        _, zone = namespace.client(*node, "config", "get", "zone").split()
        machine = namespace.kubectl("get", "pod", pod, "-o", "jsonpath={.spec.nodeName}")
        label = "jsonpath={.metadata.labels['topology\\.kubernetes\\.io/zone']}"
        assert zone == namespace.kubectl("get", "node", machine, "-o", label)
        zones[namespace.client(*node, "cluster", "myid").strip()] = zone
    for line in namespace.client(*CLIENT, "cluster", "nodes").splitlines():
        member, _, _, primary, *_ = line.split()
        if primary != "-":
            assert zones[member] != zones[primary]


def test_what_is_missing_is_said_and_then_mended(namespace: Namespace) -> None:
    namespace.apply()
    namespace.said("grapevine-0", "kubectl create secret generic grapevine-gossip")
    namespace.kubectl("scale", "statefulset/grapevine", "--replicas=4")
    namespace.make_secret()
    namespace.said(
        "grapevine-3", "3 shards with 1 replica each need 6 nodes, and 4 have joined", within_s=180
    )
    namespace.kubectl("scale", "statefulset/grapevine", "--replicas=6")
    namespace.wait_ready()


def test_everything_can_be_deleted_and_the_volumes_keep_the_data(namespace: Namespace) -> None:
    namespace.make_secret()
    overlay = namespace.overlay(MANIFESTS / "scaling")

    def install() -> None:
        namespace.kubectl("apply", "-k", str(overlay))
        namespace.wait_ready()

    def uninstall() -> None:
        namespace.kubectl("delete", "-k", str(overlay), within_s=120)
        wait_until(lambda: not namespace.pods(), "no pods", within_s=60, describe=namespace.troubles)

    install()
    namespace.start_client()
    whole = namespace.keys(*CLIENT)
    uninstall()

    install()
    assert whole()

    uninstall()
    namespace.kubectl("delete", "pvc", "-l", "app.kubernetes.io/name=grapevine")
    assert namespace.kubectl("get", "pvc", "-o", "name") == ""
