"""The commands of docs/operate/kubernetes.md, word for word, on the cluster of local_cluster.py."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from deploy.helm.export import CHART
from tests.kubernetes.local_cluster import Door
from tests.kubernetes.machines import machines_of
from tests.kubernetes.namespace import Namespace
from tests.kubernetes.pods import enter
from tests.kubernetes.quick_image import ROOT
from tests.kubernetes.shape import CLIENT, has_shape
from tests.kubernetes.worker import HUB
from tests.machines.recipes import PAGES, blocks, commands
from tests.support.s3_store import KEY, SECRET, needs_store, seaweedfs
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

REGISTRY = "docker.io/library"  # the machines have the image under this name, so nothing is pulled
PLAIN = ("redis-cli", "-h", "cache-grapevine-client", "-p", "6378", "-n", "1")
IN_POD = "kubectl exec cache-grapevine-0 -- "


class Reader(Namespace):
    """Somebody with a shell in a checkout, whose context is an empty namespace."""

    def __init__(self, kubeconfig: Path, directory: Path) -> None:
        if not machines_of(kubeconfig):
            pytest.skip("the guide's names of images need the cluster of local_cluster.py")
        super().__init__(kubeconfig, directory)
        config = json.loads(kubeconfig.read_text())
        config["contexts"][0]["context"]["namespace"] = self.name
        (directory / "kubeconfig").write_text(json.dumps(config))
        (directory / "deploy").symlink_to(ROOT / "deploy")
        (directory / "values.yaml").write_text(f"image: {{registry: {REGISTRY}}}\n")
        self.start_client()

    def types(self, *lines: str) -> str:
        """Each must succeed. Returns their output."""
        own = {"HOME": str(self.directory), "KUBECONFIG": str(self.directory / "kubeconfig")}
        done = subprocess.run(
            ["sh", "-exc", "\n".join(lines)], cwd=self.directory, env={"PATH": os.environ["PATH"], **own},
            input="", capture_output=True, text=True, timeout=600, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{done.stderr}{done.stdout}{self.troubles()}"
        return done.stdout

    def awaits_shards(self, shards: int) -> None:
        self.wait_ready(within_s=400)
        wait_until(lambda: has_shape(self, shards), within_s=180, describe=self.troubles)


def in_text(part: str) -> str:
    """The command within a sentence that has this part."""
    found = re.findall(r"`((?:kubectl|helm) [^`\n]+)`", (PAGES / "kubernetes.md").read_text())
    return str(next(each for each in found if part in each))


@pytest.fixture
def store(kubeconfig: Path, tmp_path: Path) -> Iterator[str]:
    """The URL of an S3-compatible store in the machines' network."""
    hub = machines_of(kubeconfig)[0].hub
    with ThreadPoolExecutor(1, initializer=enter, initargs=(hub,)) as inside, ExitStack() as ends:
        port = inside.submit(ends.enter_context, seaweedfs(tmp_path)).result()
        with closing(inside.submit(Door, hub, ("127.0.0.1", port), HUB).result()) as door:
            yield f"http://{HUB}:{door.port}"


class TestHelm:
    @pytest.fixture(scope="class")
    @classmethod
    def reader(cls, kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
        with closing(Reader(kubeconfig, tmp_path_factory.mktemp("reader"))) as made:
            lines = commands("kubernetes", "From an empty namespace to the first SET", {"REGISTRY": REGISTRY})
            # test_image.py builds the image.
            made.types(*(line for line in lines if not line.startswith(("make ", "docker "))))
            assert made.client(*PLAIN, "-n", "0", "get", "greeting") == "hello\n"
            yield made
            made.types(*commands("kubernetes", "Uninstalling"))
            assert "grapevine" not in made.kubectl("get", "all,pvc,secrets,pdb", "-o", "name")

    def test_first_looks(self, reader: Reader) -> None:
        assert "Succeeded" in reader.types(in_text("helm test"))
        assert "replicasPerShard" in reader.types(in_text("helm show"))
        assert "can I lose a machine? yes: any one of 3" in reader.types(in_text("grapevine status"))

    def test_asking_whether_the_data_fits(self, reader: Reader) -> None:
        reader.types(*commands("kubernetes", "With kubectl, kustomize or Argo CD"))
        assert "cluster_shape_shards:3" in reader.types(f"{IN_POD}redis-cli -p 7000 cluster info")

    def test_resizing(self, reader: Reader) -> None:
        reader.types(*commands("kubernetes", "Resizing a pod in place"))
        ask = ("exec", "cache-grapevine-0", "--", "redis-cli", "-p", "7000", "config", "get", "maxmemory")
        wait_until(lambda: str(1536 << 20) in reader.kubectl(*ask), describe=reader.troubles)

    def test_restart(self, reader: Reader) -> None:
        whole = reader.keys(*PLAIN)
        reader.types(in_text("rollout restart"))
        reader.wait_ready(within_s=400)
        assert whole()

    @needs_store
    def test_backups(self, reader: Reader, store: str) -> None:
        whole = reader.keys(*PLAIN)
        own = {"ID=...": f"ID={KEY}", "KEY=...": f"KEY={SECRET}", "https://s3.example.com": store}
        setting_up, restoring = blocks("kubernetes", "Backups", own)
        reader.types(setting_up, f"{IN_POD}grapevine backup --to s3://backups/cache/NAME")
        assert reader.client(*PLAIN, "flushall") == "OK\n"
        reader.types(restoring)
        assert whole()


def test_kustomize(kubeconfig: Path, tmp_path: Path) -> None:
    with closing(Reader(kubeconfig, tmp_path)) as reader:
        reader.types(*commands("kubernetes", "Kustomize"))
        reader.awaits_shards(3)
        whole = reader.keys(*CLIENT)
        by_count, by_hand = blocks("kubernetes", "Scaling")
        for step, shards in zip([by_hand, *by_count.splitlines()], (2, 3, 4, 2), strict=True):
            reader.types(step)
            reader.awaits_shards(shards)
            assert whole()
        reader.types(in_text("kubectl delete -k"))


@pytest.mark.parametrize("replicas", [1, 0])
def test_a_lost_volume(kubeconfig: Path, tmp_path: Path, replicas: int) -> None:
    ask = ("exec", "cache-grapevine-1", "--", "redis-cli", "-p", "7000", "cluster")
    with closing(Reader(kubeconfig, tmp_path)) as reader:
        reader.helm("install", "cache", str(CHART), f"--set=shards=2,replicasPerShard={replicas}", "--wait")
        whole = reader.keys(*PLAIN, "-n", "0")
        member = reader.kubectl(*ask, "myid").strip()
        lines = commands("kubernetes", "Recovery", {"-N": "-1", " ID": f" {member}"})
        delete_claim, delete_pod, look, forget, *give_up = lines
        reader.types(delete_claim, delete_pod)
        wait_until(
            lambda: re.search(rf"{member} \S+ \S*fail ", reader.types("sleep 2", "set +e", look, "true")),
            within_s=120,
            describe=reader.troubles,
        )
        if not replicas:
            assert "ERR" in reader.types(forget)
            assert reader.types(*give_up) == "OK\nOK\n"
        assert reader.types(forget) == "OK\n"
        reader.wait_ready()
        assert whole() == bool(replicas)
        reader.types(in_text("helm test"))
