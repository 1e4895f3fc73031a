"""Logs in to the Kubernetes API with the pod's service account."""

from __future__ import annotations

import http.client
import os
import ssl
from contextlib import closing
from pathlib import Path
from typing import Final

from deploy.kubernetes.client import Credentials, KubernetesClient, Response
from deploy.kubernetes.retry import ATTEMPT_S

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
        # This verifies the chain and the host name. From Python 3.13, create_default_context also demands
        # key identifiers, which the certificates of older clusters lack.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(self._directory / "ca.crt")
        token = (self._directory / "token").read_text().strip()
        return Credentials(tls, [("Authorization", f"Bearer {token}")])

    def _exchange(
        self, credentials: Credentials, method: str, path: str, text: str | None, content_type: str
    ) -> Response:
        place = self.server.removeprefix("https://")
        connection = http.client.HTTPSConnection(place, timeout=ATTEMPT_S, context=credentials.tls)
        try:
            with closing(connection):
                connection.request(
                    method, path, text, dict([*credentials.headers, ("Content-Type", content_type)])
                )
                with connection.getresponse() as response:
                    retry_after = response.getheader("Retry-After", "")
                    return Response(response.status, response.reason, retry_after, response.read())
        except http.client.HTTPException as error:
            raise OSError(str(error)) from error
