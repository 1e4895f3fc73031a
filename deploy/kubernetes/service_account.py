"""Logs in to the Kubernetes API with the pod's service account."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from deploy.kubernetes.client import ClusterTls, Credentials, KubernetesClient

ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")


class NoAccount(Exception):
    """This process cannot use the API at all."""


class ServiceAccount(KubernetesClient):
    """The credentials in a directory, for the API server that the environment names.

    Raises:
        NoAccount: this is not a pod, or no account is mounted.
    """

    def __init__(self, directory: Path = ACCOUNT) -> None:
        self._directory = directory
        host = os.environ.get("KUBERNETES_SERVICE_HOST", "")
        if not host:
            raise NoAccount("this process is not running in a Kubernetes pod")
        port = os.environ.get("KUBERNETES_SERVICE_PORT") or 443
        try:
            namespace = (directory / "namespace").read_text().strip()
        except OSError as error:
            raise NoAccount(f"no service account is mounted ({error.filename})") from error
        super().__init__(f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}", namespace)

    def _credentials(self, *, renew: bool) -> Credentials:
        del renew  # they are read each time, because the kubelet replaces them
        tls = ClusterTls()
        tls.load_verify_locations(self._directory / "ca.crt")
        return Credentials(tls, (self._directory / "token").read_text().strip())
