"""Nodes of a real Kubernetes on one machine, each with its containerd, kubelet, kube-proxy, network and zone.

    hub (network namespace, 10.79.0.1)        the control plane and the cluster's DNS
        br0 --- eth0 of each node (10.79.0.x)
                    its pods (10.78.x.0/24)   routed by their node

Nothing of it can reach, or be reached from, anywhere else. Needs root.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from chaos.launching import ServerProcess
from tests.kubernetes.control_plane import ControlPlane
from tests.kubernetes.machines import ALLOCATABLE_BYTES, Machine
from tests.kubernetes.pods import run
from tests.support.waiting import wait_until

PROGRAMS = ("containerd", "ctr", "runc", "kubelet", "kube-proxy", "coredns", "nft", "ip")
PLUGINS = (Path("/opt/cni/bin"), Path("/usr/lib/cni"))
HUB = "10.79.0.1"
DOMAIN = "cluster.local"
VOLUMES = {"local": 100, "network": 30}  # of each node, by storage class; none is used twice
MEMORY_BYTES = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
CONTROLLERS = ("cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids", "systemd")


def plugins() -> Path | None:
    """Where the network plugins of containers are."""
    return next((path for path in PLUGINS if (path / "ptp").exists()), None)


def make_hub(name: str, workers: int) -> None:
    """The network that nodes are connected to, and the ways to their pods."""
    run(
        f"ip netns add {name} && ip -n {name} link set lo up && ip -n {name} link add br0 type bridge &&"
        f" ip -n {name} addr add {HUB}/24 dev br0 && ip -n {name} link set br0 up"
    )
    connect_pods(name, range(1, workers + 1))


def connect_pods(namespace: str, workers: Iterable[int]) -> None:
    """Tells a network namespace the ways to the pods of these nodes."""
    for number in workers:
        run(f"ip -n {namespace} route add 10.78.{number}.0/24 via 10.79.0.{number + 1}")


def own_groups(name: str) -> dict[str, Path]:
    """Control groups below this process's own, so that its limits hold for them; by their controller."""
    found = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controller, path = line.replace("name=", "").split(":", 2)
        if controller in CONTROLLERS:
            found[controller] = Path("/sys/fs/cgroup", controller, path.strip("/"), name)
    return found


class Worker:
    """One node, from 1 on, of so many workers, until `close`.

    Args:
        hub: name of the network namespace.
        images: archives of images that it has.
    """

    def __init__(
        self, number: int, workers: int, hub: str, plane: ControlPlane, images: list[Path], zone: str,
    ) -> None:  # fmt: skip
        self.name = worker_name(number)
        self.directory = plane.directory / self.name
        self.directory.mkdir()
        self.net = f"{hub}-{number}"
        self.address = f"10.79.0.{number + 1}"
        run(
            f"ip netns add {self.net} && ip -n {self.net} link set lo up &&"
            f" ip -n {hub} link add v{number} type veth peer name eth0 netns {self.net} &&"
            f" ip -n {hub} link set v{number} master br0 up &&"
            f" ip -n {self.net} addr add {self.address}/24 dev eth0 &&"
            f" ip -n {self.net} link set eth0 up && ip -n {self.net} route add default via {HUB} &&"
            f" ip netns exec {self.net} sysctl -qw net.ipv4.ip_forward=1"
        )
        connect_pods(self.net, (each for each in range(1, workers + 1) if each != number))
        self._configure(number, plane)
        self.groups = own_groups(self.net)
        self.machine = Machine(self.name, hub, f"v{number}", str(self.groups["memory"]))
        for controller, path in self.groups.items():
            path.mkdir()
            if controller == "cpuset":
                for each in ("cpuset.cpus", "cpuset.mems"):
                    (path / each).write_text((path.parent / each).read_text())
        environment = {
            **os.environ, "NAME": self.name, "DIR": str(self.directory), "NETNS": self.net,
            "ADDRESS": self.address, "ZONE": zone, "IMAGES": " ".join(map(str, images)),
            "GROUPS": " ".join(map(str, self.groups.values())), "CONTROLLERS": " ".join(self.groups),
        }  # fmt: skip
        argv = ["setpriv", "--pdeathsig=KILL", "sh", str(Path(__file__).with_name("worker.sh"))]
        log = self.directory / "worker.log"
        self.process = ServerProcess(self.name, argv, log, env=environment, start_new_session=True)

    def _configure(self, number: int, plane: ControlPlane) -> None:
        here = self.directory
        specification = json.loads(
            subprocess.run(["ctr", "oci", "spec"], capture_output=True, text=True, check=True).stdout
        )
        specification["process"].pop("rlimits", None)
        (here / "specification.json").write_text(json.dumps(specification))
        (here / "containerd.toml").write_text(
            CONTAINERD.format(here=here, plugins=plugins(), runc=shutil.which("runc"))
        )
        network = {
            "cniVersion": "0.4.0", "name": "pods",
            "plugins": [
                {
                    "type": "ptp",
                    "ipam": {
                        "type": "host-local", "ranges": [[{"subnet": f"10.78.{number}.0/24"}]],
                        "routes": [{"dst": "0.0.0.0/0"}],
                    },
                }
            ],
        }  # fmt: skip
        (here / "network").mkdir()
        (here / "network/10-pods.conflist").write_text(json.dumps(network))
        shutil.copy(plane.kubeconfig(f"system:node:{self.name}"), here / "kubelet.kubeconfig")
        (here / "kubelet.json").write_text(json.dumps(KUBELET))
        proxy = {
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration",
            "mode": "nftables", "clusterCIDR": "10.78.0.0/16", "hostnameOverride": self.name,
            "clientConnection": {"kubeconfig": str(plane.kubeconfig("system:kube-proxy"))},
            # The machine's own settings stay.
            "conntrack": {
                "maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s",
            },
        }  # fmt: skip
        (here / "kube-proxy.json").write_text(json.dumps(proxy))

    def volumes(self) -> list[dict[str, Any]]:
        """Directories for claims. Those of the class `network` can follow their pod to any node."""
        found = []
        reach = {"local": {"operator": "In", "values": [self.name]}, "network": {"operator": "Exists"}}
        for kind, count in VOLUMES.items():
            terms = [{"matchExpressions": [{"key": "kubernetes.io/hostname", **reach[kind]}]}]
            for number in range(count):
                path = self.directory / f"volumes/{kind}-{number}"
                path.mkdir(parents=True)
                found.append(
                    {
                        "apiVersion": "v1", "kind": "PersistentVolume",
                        "metadata": {"name": f"{self.name}-{path.name}"},
                        "spec": {
                            "capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"],
                            "storageClassName": kind, "local": {"path": str(path)},
                            "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
                        },
                    }
                )  # fmt: skip
        return found

    def ends(self) -> str:
        found = []
        for name in ("worker", "containerd", "kubelet", "kube-proxy"):
            path = self.directory / f"{name}.log"
            if path.exists():
                found += [f"--- {self.name}: {name}", *path.read_text(errors="replace").splitlines()[-5:]]
        return "\n".join(found)

    def close(self) -> None:
        """Its processes end with the first one of their namespace, pods and all."""
        self.process.kill()
        self.process.wait()
        for path in self.groups.values():
            wait_until(lambda path=path: _removed(path), f"the end of all in {path}")
        run(f"ip netns del {self.net}")


def _removed(group: Path) -> bool:
    """Tries to remove a control group with those below it, which it takes their processes to end for."""
    try:
        for each in sorted((each for each in group.rglob("*") if each.is_dir()), reverse=True):
            each.rmdir()
        group.rmdir()
    except OSError:
        return False
    return True


def worker_name(number: int) -> str:
    return f"worker-{number}"


CONTAINERD = """
version = 2
disabled_plugins = ["io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs",
  "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.devmapper"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "docker.io/library/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  tolerate_missing_hugetlb_controller = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{plugins}"
    conf_dir = "{here}/network"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    base_runtime_spec = "{here}/specification.json"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      BinaryName = "{runc}"
"""

KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "cgroupDriver": "cgroupfs", "enforceNodeAllocatable": [], "failSwapOn": False,
    "clusterDNS": [HUB], "clusterDomain": DOMAIN, "resolvConf": "",
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
    "makeIPTablesUtilChains": False,
    "evictionHard": {
        "nodefs.available": "0%", "imagefs.available": "0%",  # however full the machine's disk is
        # Each kubelet takes the whole machine's memory for its own.
        "memory.available": str(max(1, MEMORY_BYTES - ALLOCATABLE_BYTES)),
    },
    "evictionPressureTransitionPeriod": "5s",
    "imageGCHighThresholdPercent": 100, "imageGCLowThresholdPercent": 99,
}  # fmt: skip

STORAGE = {
    "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer",
}  # fmt: skip
# Its claims accept a larger size. No driver follows, and each volume has room enough.
NETWORK_STORAGE = {**STORAGE, "metadata": {"name": "network"}, "allowVolumeExpansion": True}
