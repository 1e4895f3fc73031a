"""Hardware faults for the workers of local_cluster.py. No other Kubernetes is ever hurt this way."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tests.kubernetes.pods import run

FILE = "machines.json"  # beside the kubeconfig
ALLOCATABLE_BYTES = 4 << 30  # a worker that uses more memory evicts pods
_HOG = "import sys; size = int(input()); held = b'x' * size; sys.stdin.read()"


@dataclass(frozen=True)
class Machine:
    """One worker.

    Attributes:
        hub: the network namespace with the bridge. link: the worker's port on that bridge.
        memory_group: the directory of its memory control group.
    """

    name: str
    hub: str
    link: str
    memory_group: str

    @contextmanager
    def cut_off(self) -> Iterator[None]:
        """Drops all its packets during the block."""
        run(f"ip -n {self.hub} link set {self.link} nomaster")
        try:
            yield
        finally:
            run(f"ip -n {self.hub} link set {self.link} master br0")

    @contextmanager
    def down(self) -> Iterator[None]:
        """Also kills its containers, without notice to their peers."""
        with self.cut_off():
            for members in Path(self.memory_group, "kubepods").rglob("cgroup.procs"):
                with suppress(FileNotFoundError, ProcessLookupError):  # containers die with their sandbox
                    for pid in members.read_text().split():
                        os.kill(int(pid), signal.SIGKILL)
            yield

    @contextmanager
    def short_of_memory(self) -> Iterator[None]:
        """Runs a process outside of all pods that takes the worker's memory."""
        with subprocess.Popen([sys.executable, "-c", _HOG], stdin=subprocess.PIPE, bufsize=0) as hog:
            assert hog.stdin is not None
            Path(self.memory_group, "cgroup.procs").write_text(str(hog.pid))
            hog.stdin.write(b"%d\n" % ALLOCATABLE_BYTES)
            yield


def machines_of(kubeconfig: Path) -> list[Machine]:
    """Empty unless local_cluster.py made this cluster."""
    file = kubeconfig.with_name(FILE)
    return [Machine(**each) for each in json.loads(file.read_text())] if file.exists() else []
