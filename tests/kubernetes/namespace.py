"""A namespace of a real Kubernetes, as somebody has it who knows nothing but kubectl and our manifests.

GRAPEVINE_KUBECONFIG=FILE   the cluster to use: kind or any other; without it one is made here
GRAPEVINE_IMAGE=NAME:TAG    our image where that cluster finds it
"""

from __future__ import annotations

import base64
import io
import json
import os
import secrets
import subprocess
import time
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib import metadata
from pathlib import Path

import pytest

from deploy.helm.export import CHART
from node.version import GRAPEVINE_VERSION
from tests.kubernetes.cluster import CLIENTS, MANIFESTS
from tests.kubernetes.local_cluster import lacks, local_cluster
from tests.kubernetes.writers import Outage
from tests.support.waiting import wait_until

IMAGE = os.environ.get("GRAPEVINE_IMAGE", f"grapevine:{GRAPEVINE_VERSION}")
WRITERS = Path(__file__).with_name("writers.py")
SMALL_PODS = "resources.requests.cpu=100m,resources.limits.memory=256Mi"
# What `restricted` asks of every pod, which ours keep to as well.
UNPRIVILEGED = {
    "runAsNonRoot": True, "runAsUser": 10001, "seccompProfile": {"type": "RuntimeDefault"},
    "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]},
}  # fmt: skip


@contextmanager
def any_cluster(directory: Path) -> Iterator[Path]:
    """The kubeconfig of the cluster to test with."""
    if named := os.environ.get("GRAPEVINE_KUBECONFIG"):
        yield Path(named)
        return
    if reason := lacks(workers=3):
        pytest.skip(f"GRAPEVINE_KUBECONFIG names no cluster, and none can run here: {reason}")
    with local_cluster(directory) as kubeconfig:
        yield kubeconfig


class Namespace:
    """Gone with `close`, with all that is in it.

    Attributes:
        name: of the namespace.
    """

    def __init__(self, kubeconfig: Path, directory: Path) -> None:
        self.kubeconfig, self.directory = kubeconfig, directory
        self.name = f"grapevine-{secrets.token_hex(4)}"
        directory.mkdir(parents=True, exist_ok=True)
        label = {"pod-security.kubernetes.io/warn": "restricted"}
        self._apply_object("Namespace", {"name": self.name, "labels": label})

    def kubectl(self, *words: str, text: str = "", fails: bool = False, within_s: float = 60) -> str:
        """What it prints. `fails`: it is to refuse. What is applied keeps to `restricted`."""
        done = self._run(words, text, within_s)
        assert bool(done.returncode) == fails, done.stderr + done.stdout
        assert words[0] != "apply" or "PodSecurity" not in done.stderr, done.stderr
        return done.stderr if fails else done.stdout

    def succeeds(self, *words: str, text: str = "") -> bool:
        return self._run(words, text, 60).returncode == 0

    def _run(self, words: tuple[str, ...], text: str, within_s: float) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self.command(), *words],
            input=text, capture_output=True, text=True, timeout=within_s, check=False,
        )  # fmt: skip

    def command(self) -> list[str]:
        """kubectl, for this cluster and namespace."""
        return [
            "kubectl", f"--kubeconfig={self.kubeconfig}", f"--cache-dir={self.directory}/cache",
            f"--namespace={self.name}",
        ]  # fmt: skip

    def _apply_object(self, kind: str, metadata: dict[str, object], **more: object) -> None:
        item = {"apiVersion": "v1", "kind": kind, "metadata": metadata, **more}
        self.kubectl("apply", "-f", "-", text=json.dumps(item))

    def overlay(self, path: Path = MANIFESTS, more: str = "") -> Path:
        """One of the user's own over one of ours: with the namespace, the image, and `more` lines."""
        made = self.directory / f"overlay-{path.name}"
        made.mkdir(exist_ok=True)
        name, _, tag = IMAGE.rpartition(":")
        (made / "kustomization.yaml").write_text(
            "apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\n"
            f"namespace: {self.name}\nresources: [{os.path.relpath(path, made)}]\n"
            f"images: [{{name: grapevine, newName: {name}, newTag: {tag}}}]\n{more}"
        )
        return made

    def make_secret(self, *more: str) -> None:
        """The documented command."""
        key = f"--from-literal=gossip.keys={os.urandom(32).hex()}"
        self.kubectl("create", "secret", "generic", "grapevine-gossip", key, *more)

    def apply(self, path: Path = MANIFESTS, more: str = "") -> str:
        return self.kubectl("apply", "-k", str(self.overlay(path, more)))

    def helm(self, *words: str, fails: bool = False) -> str:
        """Runs Helm and returns its output. `fails`: it must refuse."""
        done = self._run_helm(words, fails)
        return done.stderr if fails else done.stdout

    def helm_test(self) -> str:
        """All that a successful `helm test` prints."""
        done = self._run_helm(("test", "grapevine"), fails=False)
        return done.stderr + done.stdout

    def _run_helm(self, words: tuple[str, ...], fails: bool) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            ["helm", f"--kubeconfig={self.kubeconfig}", f"--namespace={self.name}", *words],
            env={**os.environ, "KUBECACHEDIR": f"{self.directory}/cache"},
            capture_output=True, text=True, timeout=330, check=False,
        )  # fmt: skip
        assert bool(done.returncode) == fails, f"{done.stderr}{done.stdout}{self.troubles()}"
        assert "PodSecurity" not in done.stderr, done.stderr
        return done

    def install(
        self, *values: str, chart: Path = CHART, image: str = IMAGE, options: tuple[str, ...] = ()
    ) -> str:
        """Installs the chart as the release `grapevine`, with kustomize's names. Returns the notes."""
        name, _, tag = image.rpartition(":")
        chosen = f"--set-string=image.repository={name},image.tag={tag}"
        given = f"--set={','.join([SMALL_PODS, *values])}"
        return self.helm("install", "grapevine", str(chart), chosen, given, *options)

    def upgrade(self, values: str, fails: bool = False) -> str:
        """Changes these values of the release and keeps the others."""
        return self.helm("upgrade", "grapevine", str(CHART), "--reuse-values", f"--set={values}", fails=fails)

    def wait_ready(self, within_s: float = 400) -> None:
        """Until each pod that is wanted is there, of the newest kind, and ready."""
        for name in self.kubectl("get", "statefulsets", "-o", "name").split():
            done = self._run(("rollout", "status", name, f"--timeout={within_s:g}s"), "", within_s + 10)
            assert done.returncode == 0, f"{done.stderr}\n{self.troubles()}"

    def troubles(self) -> str:
        """What a user would look at next."""
        found = [self.kubectl("get", "pods", "-o", "wide"), self.kubectl("get", "events")[-3000:]]
        for pod in self.kubectl("get", "pods", "-o", "name").split():
            log = self._run(("logs", "--all-containers", "--tail=5", pod), "", 30)
            found.append(f"--- {pod}\n{log.stdout}{log.stderr}")
        return "\n".join(found)

    def pods(self) -> list[str]:
        """Names of those of the cluster."""
        label = "--selector=app.kubernetes.io/name=grapevine"
        found = self.kubectl("get", "pods", label, "-o", "jsonpath={.items[*].metadata.name}")
        return sorted(found.split())

    def replace_pods(self, *names: str, within_s: float = 60) -> None:
        """Deletes pods, and waits for their end. kubectl's own wait can hang once a name is used again."""

        def uids(*of: str) -> set[str]:
            return set(self.kubectl("get", "pods", *of, "-o", "jsonpath={..metadata.uid}").split())

        old = uids(*names)
        self.kubectl("delete", "pod", "--wait=false", *names)
        wait_until(lambda: not old & uids(), f"the end of {', '.join(names)}", within_s=within_s)

    def pod_at(self, address: str) -> str:
        listed = json.loads(self.kubectl("get", "pods", "-o", "json"))["items"]
        return str(
            next(each["metadata"]["name"] for each in listed if each["status"].get("podIP") == address)
        )

    def start_client(self, machine: str = "") -> None:
        """A pod with redis-cli and Python, as an application would be beside the cluster."""
        containers = [
            {
                "name": name, "image": image, "imagePullPolicy": "IfNotPresent",
                "command": ["sleep", "infinity"], "securityContext": UNPRIVILEGED,
                "resources": {"requests": {"cpu": "100m"}},  # or it stands still whenever another pod starts
            }
            for name, image in (("redis", "redis:8"), ("python", IMAGE))
        ]  # fmt: skip
        spec = {"containers": containers, "terminationGracePeriodSeconds": 0, "nodeName": machine}
        self._apply_object("Pod", {"name": "client"}, spec=spec)
        self.kubectl("wait", "--for=condition=Ready", "pod/client", "--timeout=120s", within_s=130)

    def occupy(self, machine: str, **requests: str) -> None:
        """Puts another tenant's pod on a machine. It requests these resources, and uses none."""
        container = {
            "name": "other", "image": "redis:8", "command": ["sleep", "infinity"],
            "securityContext": UNPRIVILEGED, "resources": {"requests": requests},
        }  # fmt: skip
        spec = {"nodeName": machine, "containers": [container], "terminationGracePeriodSeconds": 0}
        self._apply_object("Pod", {"name": f"other-{machine}"}, spec=spec)

    def client(self, *words: str, within_s: float = 60) -> str:
        """What a program answers that runs in a pod beside the cluster."""
        return self.kubectl("exec", "client", "--container=redis", "--", *words, within_s=within_s)

    def in_python_container(self, *words: str, text: str = "") -> None:
        self.kubectl("exec", "-i", "client", "--container=python", "--", *words, text=text)

    def copy_program(self, module: Path) -> str:
        """Gives the client's pod a module and redis-py, which the image lacks. Returns the path to run."""
        packed = io.BytesIO()
        with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
            start = f"import grapevine, runpy; runpy.run_module({module.stem!r}, run_name='__main__')"
            archive.writestr("__main__.py", start)
            archive.write(module, module.name)
            for file in metadata.files("redis"):
                archive.write(file.locate(), str(file))

        path, text = f"/tmp/{module.stem}.zip", base64.b64encode(packed.getvalue()).decode()
        self.in_python_container("sh", "-c", f"base64 -d >{path}", text=text)
        return path

    def keys(self, *entry: str) -> Callable[[], bool]:
        """Writes some through that client, and says whether they are all there."""
        names = [f"key:{number}" for number in range(30)]

        def each(command: str) -> list[str]:
            line = f"for each in {' '.join(names)}; do {' '.join(entry)} {command}; done"
            return self.client("sh", "-c", line).splitlines()

        assert each("set $each $each") == ["OK"] * len(names)
        return lambda: each("get $each") == names

    @contextmanager
    def writing(self, entry: str = CLIENTS, shards: int = 3, rate: int = 100) -> Iterator[list[Outage]]:
        """Writes to every shard during the block; what clients felt is in the list afterwards. For the
        arguments see writers.py."""
        # In the image, only `import grapevine` makes our packages importable.
        words = ("-c", f"import grapevine; exec({WRITERS.read_text()!r})", entry, str(shards), str(rate))
        found: list[Outage] = []
        with self.running_python(words, "writing") as finish:
            yield found
            found.append(Outage(**json.loads(finish())))

    @contextmanager
    def running_python(self, words: tuple[str, ...], greeting: str) -> Iterator[Callable[[], str]]:
        """Runs Python in the client's pod. The block begins when it has printed `greeting`, and gets a
        function that closes its input and returns the rest of its output."""
        command = [*self.command(), "exec", "-i", "client", "--container=python", "--", "python", *words]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            try:
                assert process.stdout.readline() == f"{greeting}\n"
                yield lambda: process.communicate(timeout=400)[0]
            finally:
                process.kill()

    def said(self, pod: str, text: str, within_s: float = 60) -> None:
        """Waits until a pod's log has it."""

        def poll() -> bool:
            time.sleep(0.3)
            return text in self._run(("logs", pod), "", 30).stdout

        wait_until(poll, f"{pod}: {text}", within_s=within_s, describe=self.troubles)

    def close(self) -> None:
        # Kubernetes looks again at a namespace with pods only after half of their longest grace period.
        # Pods that may not read the API know of the removal by their Service.
        self.kubectl("delete", "statefulsets,services", "--all")
        self.kubectl("delete", "pods", "--all", "--timeout=120s", within_s=130)
        self.kubectl("delete", "namespace", self.name, "--wait=false")
