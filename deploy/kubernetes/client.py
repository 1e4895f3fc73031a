"""The client of the Kubernetes API, for pods and for `grapevine manage`.

Every pod loads this module, so it uses no client library. service_account.py and kubeconfig.py supply the
credentials.
"""

from __future__ import annotations

import base64
import http.client
import json
import ssl
from abc import ABC, abstractmethod
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote, urlsplit

import trio

from deploy.kubernetes.retry import ATTEMPT_S, DENIED, NO_RESPONSE, ApiError, with_retries


class ClusterTls(ssl.SSLContext):
    """Verifies the chain and the host name.

    From Python 3.13, create_default_context also demands key identifiers, which older clusters lack.

    Attributes:
        server_name: the name that the server's certificate must have; '': the host of its URL.
    """

    server_name = ""

    def __new__(cls) -> ClusterTls:
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        if self.server_name:
            options["server_hostname"] = self.server_name
        return super().wrap_socket(*arguments, **options)


@dataclass(frozen=True, slots=True)
class Credentials:
    """What a request needs besides the server's URL. `proxy`: the URL of an HTTP proxy, or ''."""

    tls: ClusterTls
    token: str = field(default="", repr=False)
    proxy: str = field(default="", repr=False)

    @property
    def headers(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}


class KubernetesClient(ABC):
    """Sends requests to one API server. `with_retries` describes `limit_s` and the errors.

    Attributes:
        server: its URL, which never changes.
        namespace: the default one of these credentials.
    """

    def __init__(self, server: str, namespace: str) -> None:
        self.server, self.namespace = server.rstrip("/"), namespace

    @abstractmethod
    def _credentials(self, *, renew: bool) -> Credentials:
        """May block. `renew`: the last ones have failed. Raises OSError or ValueError."""

    async def credentials(self, *, renew: bool = False) -> Credentials:
        """Raises ApiError if they cannot be read."""
        try:
            return await trio.to_thread.run_sync(
                lambda: self._credentials(renew=renew), abandon_on_cancel=True
            )
        except (OSError, ValueError) as error:
            raise ApiError(NO_RESPONSE, f"cannot log in to Kubernetes at {self.server}: {error}") from error

    async def get(self, path: str, limit_s: float | None = None) -> dict[str, Any]:
        """Reads the object at a path."""
        return await with_retries(lambda: self.send("GET", path), limit_s)

    async def create(self, path: str, item: dict[str, Any], limit_s: float | None = None) -> None:
        """Adds an object to the collection at a path. Its name must be unique to this call."""

        async def attempt() -> None:
            try:
                await self.send("POST", path, item)
            except ApiError as error:
                if error.status != 409:  # an earlier attempt has created it
                    raise

        await with_retries(attempt, limit_s)

    async def send(
        self, method: str, path: str, body: object = None, content_type: str = "application/json"
    ) -> dict[str, Any]:
        """One attempt. Raises ApiError."""
        credentials = await self.credentials()
        try:
            return await trio.to_thread.run_sync(
                self._exchange, credentials, method, path, body, content_type, abandon_on_cancel=True
            )
        except ApiError as error:
            if error.status in DENIED:
                await self.credentials(renew=True)
            raise
        except (OSError, http.client.HTTPException, ValueError) as error:
            if isinstance(error, ssl.SSLError):  # a certificate may have been replaced
                await self.credentials(renew=True)
            raise ApiError(NO_RESPONSE, f"Kubernetes does not answer at {self.server}: {error}") from error

    def _exchange(
        self, credentials: Credentials, method: str, path: str, body: object, content_type: str
    ) -> dict[str, Any]:
        text = None if body is None else json.dumps(body)
        with closing(self._connect(credentials)) as connection:
            headers = {**credentials.headers, "Content-Type": content_type}
            connection.request(method, urlsplit(self.server).path + path, text, headers)
            with connection.getresponse() as response:
                content = response.read()
        if response.status >= 300:
            why = (
                f"Kubernetes refuses ({response.status} {response.reason}) {method} {path.partition('?')[0]}"
            )
            with suppress(ValueError, KeyError, TypeError):  # a proxy answers with a page
                why += f": {json.loads(content)['message']}"
            raise ApiError(response.status, why, response.getheader("Retry-After", ""))
        found: dict[str, Any] = json.loads(content)
        return found

    def _connect(self, credentials: Credentials) -> http.client.HTTPConnection:
        server, proxy = urlsplit(self.server), urlsplit(credentials.proxy)
        if server.scheme == "http":  # as `kubectl proxy` serves it
            return http.client.HTTPConnection(server.netloc, timeout=ATTEMPT_S)
        if not proxy.hostname:
            return http.client.HTTPSConnection(server.netloc, timeout=ATTEMPT_S, context=credentials.tls)
        connection = http.client.HTTPSConnection(
            proxy.hostname, proxy.port or 80, timeout=ATTEMPT_S, context=credentials.tls
        )
        login = base64.b64encode(unquote(f"{proxy.username}:{proxy.password or ''}").encode()).decode()
        headers = {"Proxy-Authorization": f"Basic {login}"} if proxy.username else {}
        connection.set_tunnel(server.netloc, headers=headers)
        return connection
