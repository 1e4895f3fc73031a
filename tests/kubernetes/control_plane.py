"""The control plane of a real Kubernetes: etcd, the API server, its controllers and the scheduler.

Certificates, keys and tokens are made on the spot, so it is as good as any cluster for whoever has its
kubeconfig, and gone with its directory. It takes no root: on 127.0.0.1 it accepts, checks and stores
everything, and makes the pods of a StatefulSet, but runs none of them.
"""

from __future__ import annotations

import json
import secrets
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from chaos.launching import ServerProcess
from client.ports import free_ports
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl")
SERVICES = "10.96.0.0/16"
API_SERVICE = "10.96.0.1"  # the first address of them: where pods find the API server
IPV6_SERVICES, IPV6_API_SERVICE = "fd00:96::/112", "fd00:96::1"  # for one that listens on IPv6
USERS = {  # and their groups
    "admin": "system:masters",
    "system:kube-controller-manager": "system:masters",  # else each controller needs an account of its own
    "system:kube-scheduler": "",
    "system:kube-proxy": "",
}
END_S = 10.0


def missing(*programs: str) -> list[str]:
    return [name for name in programs if shutil.which(name) is None]


class Programs:
    """Processes with a log each, ended by `close`, the last one first."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.running: dict[str, ServerProcess] = {}
        directory.mkdir(parents=True, exist_ok=True)

    def start(self, name: str, *words: str) -> ServerProcess:
        argv = ["setpriv", "--pdeathsig=KILL", *words]
        started = ServerProcess(name, argv, self.directory / f"{name}.log", start_new_session=True)
        self.running[name] = started
        return started

    def ends(self) -> str:
        """The last lines of each log."""
        found = []
        for name, process in self.running.items():
            lines = (self.directory / f"{name}.log").read_text(errors="replace").splitlines()[-5:]
            found += [f"--- {name} ({process.poll()})", *lines]
        return "\n".join(found)

    def check(self) -> None:
        """Raises AssertionError if one has ended by itself."""
        assert all(process.poll() is None for process in self.running.values()), self.ends()

    def close(self) -> None:
        for process in reversed(self.running.values()):
            process.stop(END_S)
        self.running.clear()


class ControlPlane:
    """Args:
    address: where it listens; other than on loopback, nodes can join.
    enter: command that runs another where that address is.
    nodes: names of those that may join.

    Attributes:
        url: of the API server. admin: the kubeconfig of somebody who may do everything.
    """

    def __init__(
        self,
        directory: Path,
        address: str = "127.0.0.1",
        enter: Sequence[str] = (),
        nodes: Sequence[str] = (),
    ) -> None:
        self.directory, self.address, self.enter = directory, address, enter
        directory.mkdir(parents=True, exist_ok=True)
        self.authority = authority = Authority(directory, "ca")
        self.ca = authority.file
        is_ipv6 = ":" in address
        self._host, self._services = (f"[{address}]", IPV6_SERVICES) if is_ipv6 else (address, SERVICES)
        self.certificate, self.key = authority.vouch(
            "api", address=IPV6_API_SERVICE if is_ipv6 else API_SERVICE
        )
        self.accounts, self.accounts_key = authority.vouch("accounts")
        self.tokens = {name: secrets.token_hex(16) for name in USERS}
        groups = dict(USERS)
        for name in nodes:
            self.tokens[f"system:node:{name}"] = secrets.token_hex(16)
            groups[f"system:node:{name}"] = "system:nodes"
        lines = [f'{token},{name},{name},"{groups[name]}"' for name, token in self.tokens.items()]
        (directory / "tokens").write_text("\n".join(lines) + "\n")
        self.port, *self._etcd = free_ports(3)
        self.url = f"https://{self._host}:{self.port}"
        self.admin = self.kubeconfig("admin")
        self.programs = Programs(directory / "logs")

    def kubeconfig(self, user: str, url: str = "") -> Path:
        """A file with which a program comes as that user; `url` if it reaches the API server elsewhere."""
        path = self.directory / f"{user.replace(':', '-')}{'-outside' if url else ''}.kubeconfig"
        cluster = {
            "server": url or self.url,
            "certificate-authority": self.ca,
            "tls-server-name": "localhost",
        }
        config = {
            "apiVersion": "v1", "kind": "Config", "current-context": "made",
            "clusters": [{"name": "made", "cluster": cluster}],
            "users": [{"name": "made", "user": {"token": self.tokens[user]}}],
            "contexts": [{"name": "made", "context": {"cluster": "made", "user": "made"}}],
        }  # fmt: skip
        path.write_text(json.dumps(config, indent=1))
        path.chmod(0o600)
        return path

    def start(self, controllers: str = "", *, schedules: bool = False) -> None:
        """Until the API server is ready. `controllers`: only these, and a scheduler if `schedules`."""
        client, peer = (f"http://{self._host}:{port}" for port in self._etcd)
        self._run(
            "etcd", f"--data-dir={self.directory}/etcd", "--name=one", "--unsafe-no-fsync",
            f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=one={peer}",
        )  # fmt: skip
        loopback = self.address.startswith("127.")
        self._run(
            "kube-apiserver", f"--etcd-servers={client}", f"--secure-port={self.port}",
            f"--bind-address={self.address}", f"--advertise-address={self.address}",
            # No Service may lead to loopback.
            *(["--endpoint-reconciler-type=none"] if loopback else []),
            f"--tls-cert-file={self.certificate}", f"--tls-private-key-file={self.key}",
            f"--client-ca-file={self.ca}",
            f"--token-auth-file={self.directory}/tokens", "--authorization-mode=Node,RBAC",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-signing-key-file={self.accounts_key}",
            f"--service-account-key-file={self.accounts}",
            f"--service-cluster-ip-range={self._services}", "--allow-privileged", "--profiling=false",
            "--kubelet-preferred-address-types=InternalIP",
            "--feature-gates=PodTopologyLabelsAdmission=true",  # as Kubernetes has it from 1.35 on
        )  # fmt: skip
        wait_until(self._ready, "the API server", within_s=60, describe=self.programs.ends)
        self._run(
            "kube-controller-manager", f"--kubeconfig={self.kubeconfig('system:kube-controller-manager')}",
            f"--service-account-private-key-file={self.accounts_key}", f"--root-ca-file={self.ca}",
            "--leader-elect=false", "--secure-port=0", f"--controllers={controllers or '*'}",
        )  # fmt: skip
        if controllers and not schedules:
            return
        self._run(
            "kube-scheduler", f"--kubeconfig={self.kubeconfig('system:kube-scheduler')}",
            "--leader-elect=false", "--secure-port=0",
        )  # fmt: skip

    def _run(self, *words: str) -> None:
        self.programs.start(words[0], *self.enter, *words)

    def _ready(self) -> bool:
        self.programs.check()
        return self.kubectl("get", "--raw=/readyz").returncode == 0

    def kubectl(self, *words: str, text: str = "") -> subprocess.CompletedProcess[str]:
        """Runs kubectl as somebody who may do everything."""
        asked = [*self.enter, "kubectl", f"--kubeconfig={self.admin}", f"--cache-dir={self.directory}/cache"]
        return subprocess.run(
            [*asked, *words], input=text, capture_output=True, text=True, timeout=60, check=False
        )

    def close(self) -> None:
        self.programs.close()


@contextmanager
def control_plane(
    directory: Path, controllers: str = "", *, schedules: bool = False
) -> Iterator[ControlPlane]:
    """One on loopback, ended with the block."""
    made = ControlPlane(directory)
    try:
        made.start(controllers, schedules=schedules)
        yield made
    finally:
        made.close()
