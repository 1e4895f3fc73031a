"""Routine work on a release with well-filled shards, under the application. The run ends with a table.

    make kubernetes ARGS="tests/kubernetes/test_routines.py -k 'one_zone and drains'"

Each routine ends with the values that it began with, so the next one gets the same release, unless it failed.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from node.version import GRAPEVINE_VERSION
from tests.kubernetes.filled_release import MEMORY, WAIT_MAX_S, FilledRelease, Layout
from tests.kubernetes.images import RELEASED, RELEASED_TAG
from tests.kubernetes.local_cluster import ZONES
from tests.kubernetes.machines import machines_of
from tests.kubernetes.namespace import Namespace

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

ONE_ZONE = Layout("one_zone", "aaa", shards=2)
THREE_ZONES = Layout("three_zones", "abc", shards=2)
GROUP = Layout("group", "aaa", shards=1, is_secured=True)
DROP_IN = Layout("drop_in", "abc", shards=1, is_drop_in=True)
TIERING_BYTES = ("redis-cli", "-p", "7000", "config", "get", "tiering-max-bytes")


def shards(release: FilledRelease) -> None:
    release.change(f"shards={release.layout.shards + 1}", f"shards={release.layout.shards}")


def replicas(release: FilledRelease) -> None:
    release.change(*(f"replicasPerShard={count}" for count in (2, 1, 0, 1)))


def same_pods(release: FilledRelease) -> None:
    """The number of pods says nothing about these steps."""
    release.change("shards=4,replicasPerShard=0", "shards=2,replicasPerShard=1")


def routers(release: FilledRelease) -> None:
    release.change(*(f"router.replicaCount={count}" for count in (5, 2, 1, 2)))


def memory(release: FilledRelease) -> None:
    def other_sizes(size_mib: int) -> str:
        sizes = {shard["bytes_max"] for shard in release.status()["shards"]}
        return "" if sizes == {size_mib << 20} else f"the shards have {sizes} bytes"

    for values, size_mib in (
        ("resources.limits.memory=300Mi,memoryPercent=20", 60),
        ("maxmemory=40mb", 40),
        (MEMORY, 32),
    ):
        release.change(values)
        release.wait_out(partial(other_sizes, size_mib))  # Helm does not wait for a live change


def volumes(release: FilledRelease) -> None:
    """The guide's way. The volumes stay larger."""
    space = release.space
    larger = json.dumps({"spec": {"resources": {"requests": {"storage": "4Gi"}}}})
    with release.operation("larger volumes, more memory"):
        space.kubectl("patch", "pvc", "state-grapevine-0", "state-grapevine-1", "-p", larger)
        space.kubectl("delete", "statefulset", "grapevine", "--cascade=orphan")
        space.upgrade("persistence.size=4Gi,resources.limits.memory=300Mi")
    release.change(MEMORY)


def too_small(release: FilledRelease) -> None:
    with release.operation("steps that do not fit"):
        for values in ("shards=1", "memoryPercent=8") if release.layout.shards > 1 else ("maxmemory=16mb",):
            assert "do not fit" in release.space.upgrade(values, fails=True)
        release.space.upgrade(MEMORY)  # a refusal leaves nothing behind that stops the next upgrade


def too_small_by_kubectl(release: FilledRelease) -> None:
    """No hook runs, so the pods hold the step back until it is undone."""
    space, nodes = release.space, "statefulset/grapevine"

    def wait_held() -> None:
        warnings = ("events", "--field-selector=reason=DataDoesNotFit")
        release.wait_out(lambda: "" if "Holds the" in space.kubectl("get", *warnings) else "no pod warns")
        time.sleep(WAIT_MAX_S)  # long enough to evict
        space.kubectl("delete", *warnings)

    def state(**settings: str) -> None:
        space.kubectl("patch", "configmap/grapevine", "-p", json.dumps({"data": settings}))

    with release.operation("steps that do not fit, by kubectl"):
        if release.layout.shards > 1:
            state(SHARDS="1")
            space.kubectl("scale", nodes, "--replicas=2")
            wait_held()
            state(SHARDS="2")
            space.kubectl("scale", nodes, "--replicas=4")
            release.settle()
        space.kubectl("set", "resources", nodes, "--limits=memory=110Mi", "--requests=memory=110Mi")
        wait_held()
        space.kubectl("rollout", "undo", nodes)


def tiering(release: FilledRelease) -> None:
    rooms = []
    for size in ("256Mi", "128Mi", ""):
        release.change(f"tiering.size={size}")
        rooms.append(release.space.kubectl("exec", "grapevine-0", "--", *TIERING_BYTES).split()[1])
    assert rooms == [str((size_mib << 20) * 95 // 100) for size_mib in (256, 128, 0)]


def architecture(release: FilledRelease) -> None:
    release.change("architecture=proxy", "architecture=cluster")


def drains(release: FilledRelease) -> None:
    """As an upgrade of Kubernetes does it. Only the disruption budget sets the pace."""
    space = release.space
    members = "--pod-selector=app.kubernetes.io/name=grapevine"  # the application stays
    with release.operation("drain each machine"):
        for machine in machines_of(space.kubeconfig):
            try:
                space.kubectl("drain", machine.name, members, "--timeout=240s", within_s=250)
            finally:
                space.kubectl("uncordon", machine.name)


def wrong_image(release: FilledRelease) -> None:
    def not_stuck() -> str:
        stuck = [pod["metadata"]["name"] for pod in release.pods() if "ErrImage" in str(pod["status"])]
        return (
            "" if len(stuck) == 1 and "router" not in stuck[0] else f"{stuck} lack their image, not one node"
        )

    with release.operation("wrong image, rollback"):
        release.space.upgrade("image.tag=mistyped")
        release.wait_out(not_stuck)
        time.sleep(WAIT_MAX_S)  # an outage must last long enough to count
        assert not not_stuck()
        release.space.helm("rollback", "grapevine")


Routine = Callable[[FilledRelease], None]
OF_GROUPS: list[Routine] = [too_small, wrong_image, replicas, routers, drains, too_small_by_kubectl]
OF_CLUSTERS: list[Routine] = [shards, same_pods, memory, tiering, architecture, *OF_GROUPS]
OF_DROP_INS: list[Routine] = [shards, memory, volumes, tiering, *OF_GROUPS]
ROUTINES = {DROP_IN: OF_DROP_INS, ONE_ZONE: OF_CLUSTERS, THREE_ZONES: OF_CLUSTERS, GROUP: OF_GROUPS}


class Site:
    """The machines, with one release at a time."""

    def __init__(self, kubeconfig: Path, directory: Path) -> None:
        self._kubeconfig, self._directory = kubeconfig, directory
        self._ends = ExitStack()
        self._sound: FilledRelease | None = None

    def install(self, layout: Layout, **source: Any) -> FilledRelease:
        self.close()
        space = self._ends.enter_context(closing(Namespace(self._kubeconfig, self._directory)))
        self._ends.callback(self._set_zones, space, "".join(ZONES))
        self._set_zones(space, layout.zones)
        return FilledRelease(space, layout, **source)

    def _set_zones(self, space: Namespace, zones: str) -> None:
        for machine, zone in zip(machines_of(self._kubeconfig), zones, strict=True):
            space.kubectl("label", "--overwrite", "node", machine.name, f"topology.kubernetes.io/zone={zone}")

    def release(self, layout: Layout) -> FilledRelease:
        return self._sound if self._sound and self._sound.layout == layout else self.install(layout)

    def run(self, routine: Routine, release: FilledRelease, record_property: Any) -> None:
        self._sound, release.rows = None, []
        record_property("operations", release.rows)  # conftest.py prints them
        routine(release)
        if routine is not too_small_by_kubectl:  # Helm 4 refuses to change a field that kubectl has set
            self._sound = release

    def close(self) -> None:
        self._sound = None
        self._ends.close()


@pytest.fixture(scope="module")
def site(kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    if not machines_of(kubeconfig):
        pytest.skip("these tests drain and relabel machines, so they need the cluster of local_cluster.py")
    with closing(Site(kubeconfig, tmp_path_factory.mktemp("user"))) as made:
        yield made


@pytest.mark.parametrize(
    ("layout", "routine"),
    [
        pytest.param(layout, routine, id=f"{layout.name}-{routine.__name__}")
        for layout, routines in ROUTINES.items()
        for routine in routines
    ],
)
def test_the_application_is_served(
    site: Site, layout: Layout, routine: Routine, record_property: Any
) -> None:
    site.run(routine, site.release(layout), record_property)


def upgrade(release: FilledRelease) -> None:
    with release.operation("upgrade from the last release"):
        release.space.upgrade(f"image.tag={GRAPEVINE_VERSION}")
        release.space.wait_ready(within_s=400)
    assert len(release.space.kubectl("get", "poddisruptionbudgets", "-o", "name").split()) == 1


@pytest.mark.parametrize("layout", ROUTINES, ids=lambda layout: layout.name)
def test_upgrade_from_the_last_release(site: Site, layout: Layout, record_property: Any) -> None:
    if RELEASED is None:
        pytest.skip("GRAPEVINE_RELEASED is not set: `make kubernetes` builds the last release")
    release = site.install(
        layout, chart=RELEASED / "deploy/helm/grapevine", image=f"grapevine:{RELEASED_TAG}"
    )
    site.run(upgrade, release, record_property)
