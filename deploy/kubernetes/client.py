"""The client of the Kubernetes API, for pods and for `grapevine manage`.

service_account.py and kubeconfig.py supply the credentials and the connection. Every pod loads this module
and the former, so they use no library.
"""

from __future__ import annotations

import json
import math
import ssl
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import trio

from deploy.kubernetes.retry import DENIED, NO_RESPONSE, ApiError, with_retries


class Response(NamedTuple):
    status: int
    reason: str
    retry_after: str
    content: bytes


@dataclass(frozen=True, slots=True)
class Credentials:
    """What a request needs besides the server's URL.

    Attributes:
        server_name: the name that the server's certificate must have; '': the host of its URL.
        proxy: its URL; '': none; None: as the environment says.
        expires_s: Unix time.
    """

    tls: ssl.SSLContext
    headers: Sequence[tuple[str, str]] = field(default=(), repr=False)
    server_name: str = ""
    proxy: str | None = field(default="", repr=False)
    expires_s: float = math.inf

    @property
    def extensions(self) -> dict[str, str]:
        """For a request of httpx."""
        return {"sni_hostname": self.server_name} if self.server_name else {}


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

    @abstractmethod
    def _exchange(
        self, credentials: Credentials, method: str, path: str, text: str | None, content_type: str
    ) -> Response:
        """Sends one request, and blocks. Raises OSError or ValueError."""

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
        credentials, text = await self.credentials(), None if body is None else json.dumps(body)
        try:
            response = await trio.to_thread.run_sync(
                self._exchange, credentials, method, path, text, content_type, abandon_on_cancel=True
            )
            if response.status < 300:
                found: dict[str, Any] = json.loads(response.content)
                return found
        except (OSError, ValueError) as error:
            if isinstance(error, ssl.SSLError):  # a certificate may have been replaced
                await self.credentials(renew=True)
            raise ApiError(NO_RESPONSE, f"Kubernetes does not answer at {self.server}: {error}") from error
        if response.status in DENIED:
            await self.credentials(renew=True)
        why = f"Kubernetes refuses ({response.status} {response.reason}) {method} {path.partition('?')[0]}"
        with suppress(ValueError, KeyError, TypeError):  # a proxy answers with a page
            why += f": {json.loads(response.content)['message']}"
        raise ApiError(response.status, why, response.retry_after)
