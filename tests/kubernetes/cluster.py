"""Everything together: the stand-in with its API server, and kubectl for it."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.kubernetes.api import Server
from tests.kubernetes.objects import Store, control, ready
from tests.kubernetes.pods import Machine, possible
from tests.kubernetes.writers import Outage
from tests.support.waiting import wait_until

ROOT = Path(__file__).parents[2]
MANIFESTS = ROOT / "deploy/kubernetes"
CLIENTS = "grapevine-client:6379"


class Kubernetes:
    """`machine` is None where nothing runs: manifests are only checked and stored."""

    def __init__(self, store: Store, server: Server, machine: Machine | None, directory: Path) -> None:
        self.store, self.server, self.machine, self.directory = store, server, machine, directory

    def kubectl(self, *words: str, fails: bool = False) -> str:
        environment = {**os.environ, "KUBECONFIG": "/dev/null", "HOME": str(self.directory)}
        done = subprocess.run(
            ["kubectl", f"--server={self.server.url}", f"--cache-dir={self.directory}/cache", *words],
            capture_output=True, text=True, env=environment, timeout=60, check=False,
        )  # fmt: skip
        assert bool(done.returncode) == fails, done.stderr + done.stdout
        return done.stdout + done.stderr

    def apply(self, path: Path = MANIFESTS) -> str:
        return self.kubectl("apply", "--validate=false", "-k", str(path))

    def resize(self, name: str, replicas: int) -> None:
        self.kubectl("scale", f"statefulset/{name}", f"--replicas={replicas}")

    def delete_pods(self, *names: str) -> None:
        """Until they have ended. They come back within moments here: `kubectl delete --wait` may miss it."""
        gone = {pod["metadata"]["uid"] for pod in self.store.all("Pod") if pod["metadata"]["name"] in names}
        self.kubectl("delete", "pod", "--wait=false", *names)
        wait_until(lambda: not gone & {pod["metadata"]["uid"] for pod in self.store.all("Pod")})

    def pod_at(self, address: str) -> str:
        assert self.machine is not None
        return next(pod.name for pod in self.machine.pods.values() if pod.address == address)

    def pods(self) -> list[str]:
        return sorted(pod["metadata"]["name"] for pod in self.store.all("Pod"))

    def client(self, *words: str) -> str:
        """What a program answers that runs beside the pods, as a client of the cluster."""
        assert self.machine is not None
        done = subprocess.run(
            self.machine.client(*words), capture_output=True, text=True, timeout=60, check=False, cwd=ROOT
        )
        assert done.returncode == 0, done.stderr + done.stdout
        return done.stdout

    @contextmanager
    def writing(self, entry: str = CLIENTS, shards: int = 3, rate: int = 100) -> Iterator[list[Outage]]:
        """Writes to every shard during the block; what clients felt is in the list afterwards. For the
        arguments see writers.py."""
        assert self.machine is not None
        words = [sys.executable, "-m", "tests.kubernetes.writers", entry, str(shards), str(rate)]
        found: list[Outage] = []
        with subprocess.Popen(
            self.machine.client(*words), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT
        ) as process:
            assert process.stdin is not None
            assert process.stdout is not None
            try:
                assert process.stdout.readline() == "writing\n"
                yield found
                process.stdin.close()
                found.append(Outage(**json.loads(process.stdout.read())))
            finally:
                process.kill()

    def wait_ready(self, *, within_s: float = 90.0) -> None:
        """Until each pod that is wanted is there and ready."""

        def whole() -> bool:
            pods = self.store.all("Pod")
            wanted = sum(each["spec"]["replicas"] for each in self.store.all("StatefulSet"))
            return len(pods) == wanted and all(map(ready, pods))

        wait_until(whole, "all pods ready", within_s=within_s, describe=self.logs)

    def logs(self, lines: int = 8) -> str:
        assert self.machine is not None
        ends = []
        for path in sorted(self.machine.directory.glob("*.log")):
            ends += [f"--- {path.stem}", *path.read_text().splitlines()[-lines:]]
        return "\n".join(ends)

    def make_secret(self, *more: str) -> None:
        """The documented command; kubectl would speak protobuf here, so what it makes is applied."""
        key = f"--from-literal=gossip.keys={os.urandom(32).hex()}"
        made = self.directory / "secret.yaml"
        words = ("create", "secret", "generic", "grapevine-gossip", key, *more)
        made.write_text(self.kubectl(*words, "--dry-run=client", "-o", "yaml"))
        self.kubectl("apply", "--validate=false", "-f", str(made))


@contextmanager
def kubernetes(
    directory: Path,
    *,
    version: str = "1.37",
    runs: bool = True,
    zones: tuple[str, ...] = ("a", "b", "c"),
) -> Iterator[Kubernetes]:
    """A stand-in for a cluster; gone afterwards, with all its pods. For the arguments see Machine."""
    if shutil.which("kubectl") is None:
        pytest.skip("kubectl is not installed")
    if runs and not possible():
        pytest.skip(
            "pods cannot be run here: it takes root, iproute2, and the right to make network namespaces"
        )
    store, ended = Store(version), threading.Event()
    controller = threading.Thread(target=control, args=(store, ended))
    server = Server(store)
    machine = Machine(store, directory / "pods", zones) if runs else None
    controller.start()
    try:
        yield Kubernetes(store, server, machine, directory)
    finally:
        ended.set()
        if machine is not None:
            machine.close()
        controller.join()
        server.shutdown()
        server.server_close()


CLIENT = ("redis-cli", "-c", "-h", "grapevine-client")


def has_shape(made: Kubernetes, shards: int) -> bool:
    """Whether there are so many shards and their pods, and nothing is left to do."""
    _, wanted, _, _, _, to_do, *_ = made.client(*CLIENT, "cluster", "shape").split("\n")
    size = f"cluster_size:{shards}\n" in made.client(*CLIENT, "cluster", "info")
    return (wanted, to_do, size, len(made.pods())) == (str(shards), "", True, 2 * shards + 2)
