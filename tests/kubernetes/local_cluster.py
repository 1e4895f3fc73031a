"""A real Kubernetes on this machine, for as long as it is needed: a control plane and nodes that run pods.

    python -m tests.kubernetes.local_cluster DIR [WORKERS]

says where its kubeconfig is, and ends it with Ctrl-C. With 0 workers there is the control plane alone, which
takes no root. The programs are found on PATH:

    conda-forge   kubernetes-server kubernetes-client kubernetes-helm etcd,
                  and for nodes kubernetes-node runc coredns
    Debian        for nodes containerd containernetworking-plugins nftables iproute2,
                  and for their images buildah debootstrap
"""

from __future__ import annotations

import itertools
import json
import os
import signal
import socket
import socketserver
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict
from pathlib import Path

from tests.kubernetes import control_plane, images, machines, worker
from tests.kubernetes.control_plane import ControlPlane, missing
from tests.kubernetes.pods import enter, possible, run
from tests.kubernetes.worker import HUB, NETWORK_STORAGE, STORAGE, Worker, make_hub, plugins, worker_name
from tests.support.waiting import wait_until

CLUSTERS = itertools.count()
ZONES = ("a", "b", "c")
COREFILE = """
.:53 {{
    bind {address}
    errors
    kubernetes cluster.local {{
        kubeconfig {kubeconfig} made
        ttl 30
    }}
    cache 30
}}
"""


def lacks(workers: int) -> str:
    """Why there can be none here; '' if there can."""
    gone = missing(*control_plane.PROGRAMS, *(worker.PROGRAMS + images.PROGRAMS if workers else ()))
    if gone:
        return f"{', '.join(gone)} not on PATH: {__file__} says what to install"
    if not workers:
        return ""
    if plugins() is None:
        return "the network plugins of containers are not installed"
    if not worker.own_groups("any"):
        return "control groups of version 1 are needed"
    return "" if possible() else "it takes root, and the right to make network namespaces"


class Door(socketserver.ThreadingTCPServer):
    """Leads from a port of `host` to an address that only a network namespace has."""

    daemon_threads = True
    allow_reuse_address = True

    def __init__(self, namespace: str, target: tuple[str, int], host: str = "127.0.0.1") -> None:
        super().__init__((host, 0), _Passage)
        self.target = target
        self.inside = ThreadPoolExecutor(4, initializer=enter, initargs=(namespace,))
        self.port = self.server_address[1]
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()
        self.inside.shutdown()


class _Passage(socketserver.BaseRequestHandler):
    server: Door

    def handle(self) -> None:
        with self.server.inside.submit(socket.create_connection, self.server.target, 10).result() as there:
            there.settimeout(None)
            back = threading.Thread(target=_carry, args=(there, self.request), daemon=True)
            back.start()
            _carry(self.request, there)
            back.join()


def _carry(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):  # whoever has enough closes
        while data := source.recv(65_536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)


@contextmanager
def local_cluster(directory: Path, workers: int = 3) -> Iterator[Path]:
    """Its kubeconfig, that of somebody who may do everything. Nodes are in zones a, b and c in turn."""
    directory.mkdir(parents=True, exist_ok=True)
    with ExitStack() as ends:
        if not workers:
            plane = ControlPlane(directory)
            ends.callback(plane.close)
            plane.start()
            yield plane.admin
            return

        archives = images.images().archives
        hub = f"kube{os.getpid()}x{next(CLUSTERS)}"
        ends.callback(run, f"ip netns del {hub}")
        make_hub(hub, workers)
        numbers = range(1, workers + 1)
        inside = ("nsenter", f"--net=/run/netns/{hub}")
        plane = ControlPlane(directory, HUB, inside, list(map(worker_name, numbers)))
        ends.callback(plane.close)
        plane.start()
        (directory / "Corefile").write_text(COREFILE.format(address=HUB, kubeconfig=plane.admin))
        plane.programs.start("coredns", *inside, "coredns", "-conf", f"{directory}/Corefile")
        nodes = []
        for number in numbers:
            zone = ZONES[(number - 1) % len(ZONES)]
            nodes.append(Worker(number, workers, hub, plane, archives, zone))
            ends.callback(nodes[-1].close)
        (directory / machines.FILE).write_text(json.dumps([asdict(node.machine) for node in nodes]))
        ends.callback((directory / machines.FILE).unlink)
        storage = [STORAGE, NETWORK_STORAGE, *(volume for node in nodes for volume in node.volumes())]
        applied = plane.kubectl(
            "create", "-f", "-", text=json.dumps({"kind": "List", "apiVersion": "v1", "items": storage})
        )
        assert applied.returncode == 0, applied.stderr

        def ready() -> bool:
            words = (
                "wait",
                "--for=condition=Ready",
                "--timeout=1s",
                *(f"node/{each.name}" for each in nodes),
            )
            if plane.kubectl(*words).returncode:
                return False
            # A node keeps its taint a little longer, and all pods would go to the first one without.
            return not plane.kubectl("get", "nodes", "-o", "jsonpath={.items[*].spec.taints}").stdout.strip()

        # Each node first unpacks the images.
        wait_until(
            ready, "all nodes ready", within_s=300,
            describe=lambda: "\n".join([plane.programs.ends(), *(each.ends() for each in nodes)]),
        )  # fmt: skip
        door = Door(hub, (HUB, plane.port))
        ends.callback(door.close)
        yield plane.kubeconfig("admin", f"https://127.0.0.1:{door.port}")


def main(directory: str, workers: int) -> int:
    if reason := lacks(workers):
        print(f"no Kubernetes can run here: {reason}", file=sys.stderr)
        return 1
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # as Ctrl-C
    with local_cluster(Path(directory).absolute(), workers) as kubeconfig:
        print(f"export KUBECONFIG={kubeconfig}", flush=True)
        with suppress(KeyboardInterrupt):
            threading.Event().wait()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], int(sys.argv[2]) if len(sys.argv) > 2 else 3))
