"""The manifests, applied with kubectl where processes in network namespaces are the pods.

For `make long`, and for volumes that are exchanged. The rest is in test_real.py and test_overlays.py.
"""

from __future__ import annotations

import itertools
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from deploy.kubernetes.own_name import CACHED_S
from tests.kubernetes.cluster import CLIENT, MANIFESTS, Kubernetes, has_shape, kubernetes
from tests.kubernetes.faults import TRANSIENT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubernetes]:
    """As the documentation makes it from an empty namespace."""
    with kubernetes(tmp_path_factory.mktemp("kubernetes")) as made:
        made.make_secret()
        made.apply()
        made.wait_ready()
        yield made


def primary_of(cluster: Kubernetes, key: str) -> str:
    """The name of the pod that leads the shard of a key."""
    slot = cluster.client(*CLIENT, "cluster", "keyslot", key).strip()
    for line in cluster.client(*CLIENT, "cluster", "nodes").splitlines():
        _, address, flags, *_ = line.split()
        for part in line.split()[8:]:
            first, _, last = part.partition("-")
            if "master" in flags and int(first) <= int(slot) <= int(last or first):
                return cluster.pod_at(address.partition(":")[0])
    raise AssertionError(f"nobody serves slot {slot}")


@pytest.mark.long
def test_a_deleted_pod_is_missed_by_nobody(cluster: Kubernetes) -> None:
    assert cluster.client(*CLIENT, "set", "greeting", "hello") == "OK\n"
    with cluster.writing() as felt:
        cluster.delete_pods(primary_of(cluster, "greeting"))
        cluster.wait_ready()
    (outage,) = felt
    assert outage.acknowledged > 0
    assert (outage.lost, outage.unread) == (0, "")
    assert cluster.client(*CLIENT, "get", "greeting") == "hello\n"


@pytest.mark.kubernetes
def test_all_pods_come_back_with_other_addresses(cluster: Kubernetes) -> None:
    def members() -> dict[str, str]:
        lines = cluster.client(*CLIENT, "cluster", "nodes").splitlines()
        return {line.split()[0]: line.split()[1] for line in lines if "myself" not in line}  # a router

    before = members()
    cluster.delete_pods(*cluster.pods())
    cluster.wait_ready()
    after = members()
    assert before.keys() == after.keys()
    assert not set(before.values()) & set(after.values())
    assert cluster.client(*CLIENT, "set", "greeting", "again") == "OK\n"


@pytest.mark.kubernetes
def test_a_pod_that_is_told_to_end_while_it_starts_does(cluster: Kubernetes) -> None:
    machine = cluster.machine
    assert machine is not None

    def started():
        """A deleted pod stays listed for a moment, and may never have had a process."""
        named = [each for each in list(machine.pods.values()) if each.name == "grapevine-1"]
        return next((each for each in named if each.process and not each.reported.is_set()), None)

    for wait_s in (0.0, 0.05, 0.1, 0.2, 0.3, 0.45, 0.6, 1.0):
        cluster.delete_pods("grapevine-1")
        new = wait_until(started, "the pod's successor starts")
        time.sleep(wait_s)
        cluster.delete_pods("grapevine-1")
        assert new.stopped_s < 3.0
    cluster.wait_ready()


def said(cluster: Kubernetes, pod: str, text: str) -> None:
    """Waits until a pod's log has it."""
    assert cluster.machine is not None
    log = cluster.machine.directory / f"{pod}.log"
    wait_until(lambda: log.exists() and text in log.read_text(), f"{pod}: {text}", describe=cluster.logs)


@pytest.mark.kubernetes
def test_a_volume_of_another_cluster(tmp_path: Path) -> None:
    """Two clusters in one namespace, and a volume that went from one to the other."""
    second = tmp_path / "second"
    second.mkdir()
    (second / "kustomization.yaml").write_text(SECOND.format(os.path.relpath(MANIFESTS / "base", second)))
    with kubernetes(tmp_path / "run") as made:
        made.make_secret()
        made.apply()
        made.apply(second)
        made.wait_ready()
        machine = made.machine
        assert machine is not None
        assert len(made.client(*CLIENT, "cluster", "nodes").splitlines()) == 6  # no node of the other
        made.resize("b-grapevine", 5)
        wait_until(lambda: "b-grapevine-5" not in made.pods())
        machine.swapped["grapevine-0"] = machine.directory / "state-b-grapevine-5"
        made.delete_pods("grapevine-0")
        said(made, "grapevine-0", "belongs to another cluster than this volume")
        assert made.client(*CLIENT, "set", "greeting", "hello") == "OK\n"


SECOND = """
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namePrefix: b-
resources: [{}]
labels:
  - pairs: {{app.kubernetes.io/instance: b}}
    includeSelectors: true
"""


@pytest.mark.kubernetes
def test_a_pod_with_an_old_disk(cluster: Kubernetes, tmp_path: Path) -> None:
    """A voter whose volume was put back to what it was: it says so and ends; a fresh one is the way out."""
    assert cluster.machine is not None
    lines = [line.split() for line in cluster.client(*CLIENT, "cluster", "nodes").splitlines()]
    found = re.findall(r"voters are now .*?(\w+) \(node ", cluster.logs(lines=1000))  # routers vote too
    name = cluster.pod_at(next(each[1].partition(":")[0] for each in lines if each[0] == found[-1]))
    copy = tmp_path / "copy"
    subprocess.run(["cp", "-a", str(cluster.machine.directory / f"state-{name}"), str(copy)], check=True)

    # Votes that it will have forgotten. They are in two shards, because OK comes before a handover has ended.
    replicas = [each[1].partition(":")[0] for each in lines if each[2] == "slave"]  # not the router
    for replica in replicas[:2]:
        ask = partial(cluster.client, "redis-cli", "-h", replica, "-p", "7000")
        assert ask("cluster", "failover") == "OK\n"
        wait_until(lambda ask=ask: ask("role").startswith("master"), "the replica leads")
    cluster.wait_ready()

    cluster.machine.swapped[name] = copy
    cluster.delete_pods(name)
    said(cluster, name, "is an old copy")
    assert cluster.client(*CLIENT, "set", "greeting", "still here") == "OK\n"
    cluster.machine.swapped[name] = None
    cluster.delete_pods(name)
    cluster.wait_ready()
    assert cluster.client(*CLIENT, "get", "greeting") == "still here\n"


def updated(made: Kubernetes, name: str) -> int:
    """How many pods have the newest template."""
    return int(made.store.objects["StatefulSet", "default", name]["status"]["updatedReplicas"])


GROWN = """
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [{}]
configMapGenerator:
  - {{name: grapevine, behavior: merge, literals: [SHARDS=4]}}
replicas:
  - {{name: grapevine, count: 8}}
"""


@pytest.mark.kubernetes
def test_the_config_map_grows_a_cluster_and_grapevine_scale_shrinks_it(tmp_path: Path) -> None:
    """Without the right to read its StatefulSet."""
    grown = tmp_path / "grown"
    grown.mkdir()
    (grown / "kustomization.yaml").write_text(GROWN.format(os.path.relpath(MANIFESTS / "base", grown)))
    with kubernetes(tmp_path / "run") as made:
        made.make_secret()
        made.apply()
        made.wait_ready()
        names = [f"key:{number}" for number in range(30)]
        for name in names:
            assert made.client(*CLIENT, "set", name, name) == "OK\n"
        made.apply(grown)
        made.resize("grapevine", 8)
        sets = ("grapevine-router", 2), ("grapevine", 8)
        wait_until(
            lambda: all(updated(made, name) == count for name, count in sets),
            within_s=150 + 6 * CACHED_S,  # each of the old nodes waits for the DNS caches
            describe=made.logs,
        )
        made.wait_ready()
        wait_until(lambda: has_shape(made, 4), within_s=90, describe=made.logs)
        scale = [sys.executable, "-m", "deploy.cli", "scale", "-u", "redis://grapevine-0.grapevine:7000"]
        assert "the cluster has 2 shards" in made.client(*scale, "--shards", "2")
        made.resize("grapevine", 4)
        wait_until(lambda: has_shape(made, 2), within_s=90, describe=made.logs)
        made.wait_ready()
        assert [made.client(*CLIENT, "get", name) for name in names] == [f"{name}\n" for name in names]


OBSERVED = """
resources: [{}]
configMapGenerator:
  - {{name: grapevine, behavior: merge, literals: [SHARDS=2]}}
replicas:
  - {{name: grapevine, count: 4}}
patches:
  - target: {{kind: StatefulSet}}
    patch: |
      - {{op: add, path: /spec/template/spec/containers/0/args/-, value: --set=log-format=json}}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {{name: POD_UID, valueFrom: {{fieldRef: {{fieldPath: metadata.uid}}}}}}
"""


@pytest.mark.kubernetes
def test_scaling_in_loses_no_key_while_the_api_fails(tmp_path: Path) -> None:
    overlay = tmp_path / "overlay"
    overlay.mkdir()
    (overlay / "kustomization.yaml").write_text(
        OBSERVED.format(os.path.relpath(MANIFESTS / "scaling", overlay))
    )
    with kubernetes(tmp_path / "run") as made:
        made.make_secret()
        made.apply(overlay)
        made.wait_ready()
        wait_until(lambda: has_shape(made, 2), describe=made.logs)
        names = [f"key:{number}" for number in range(30)]
        for name in names:
            assert made.client(*CLIENT, "set", name, name) == "OK\n"
        until_s = time.monotonic() + 20  # longer than the default limit for retries
        faults = itertools.cycle(TRANSIENT[each] for each in ("429 with Retry-After", "500", "truncate"))
        made.machine.api.faults = itertools.takewhile(lambda _: time.monotonic() < until_s, faults)
        made.resize("grapevine", 2)
        wait_until(lambda: len(made.pods()) == 4, within_s=150, describe=made.logs)
        wait_until(lambda: has_shape(made, 1), describe=made.logs)
        assert [made.client(*CLIENT, "get", name) for name in names] == [f"{name}\n" for name in names]

        first = next(each for each in made.machine.pods.values() if each.name == "grapevine-0")
        (first.directory / "upper/sys/fs/cgroup/memory.max").write_text("2000000000")
        info = ("redis-cli", "-h", first.address, "-p", "7000", "info", "memory")
        wait_until(lambda: "maxmemory:1500000000" in made.client(*info), describe=made.logs)

        def reasons() -> set[str]:
            return {each["reason"] for each in made.store.all("Event")}

        wanted = {"BecamePrimary", "BecameReplica", "ReplicaInSync", "Leaving", "MaxmemoryChanged"}
        wait_until(lambda: reasons() >= wanted, describe=reasons)
        for name in ("grapevine-3", "grapevine-router-0"):
            lines = (made.machine.directory / f"{name}.log").read_text().splitlines()
            assert "info" in {json.loads(line)["level"] for line in lines}
