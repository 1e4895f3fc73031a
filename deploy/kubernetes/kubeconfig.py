"""Logs in to the Kubernetes API with one context of a kubeconfig.

kr8s reads the files and runs their login programs. Its own client is not used, because it follows the
current context to another cluster. Requests go through httpx, which knows every kind of proxy.
"""

from __future__ import annotations

import os
import ssl
import threading
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Final

import httpx
import kr8s._auth
import trio
import yaml

from deploy.kubernetes.client import Credentials, KubernetesClient, Response
from deploy.kubernetes.retry import ATTEMPT_S
from node.lifecycle.system_calls import memfd_create

LOGIN_S: Final = 60.0  # for a login program

_open_files: Final[ContextVar[ExitStack]] = ContextVar("open_files")


@asynccontextmanager
async def _file_in_memory(*, delete: bool) -> AsyncIterator[trio.Path]:
    """A path that is valid until the end of the login."""
    del delete
    descriptor = memfd_create("kubeconfig")
    _open_files.get().callback(os.close, descriptor)
    yield trio.Path(f"/proc/self/fd/{descriptor}")


# OpenSSL reads a private key only from a path. At each login, kr8s would leave a temporary file with it.
vars(kr8s._auth)["NamedTemporaryFile"] = _file_in_memory


def kubeconfig_files() -> list[Path]:
    """Those that exist, of KUBECONFIG or else ~/.kube/config."""
    names = os.environ.get("KUBECONFIG", "~/.kube/config").split(os.pathsep)
    return [Path(path).absolute() for path in map(os.path.expanduser, names) if os.path.exists(path)]


def httpx_options(credentials: Credentials) -> dict[str, Any]:
    """For a client of httpx. Each of its requests also needs `credentials.extensions`."""
    return {
        "verify": credentials.tls, "headers": credentials.headers, "timeout": ATTEMPT_S,
        "proxy": credentials.proxy or None, "trust_env": credentials.proxy is None, "follow_redirects": True,
    }  # fmt: skip


class Kubeconfig(KubernetesClient):
    """Keeps to the context and the server that it began with. Later it reads only their credentials again.

    The constructor logs in, which blocks: on trio, call it in a thread.

    Args:
        context: '': the current one.

    Raises:
        OSError, ValueError: the files cannot be read or lack the context, or the login program fails.
    """

    def __init__(self, files: Sequence[Path], context: str = "") -> None:
        self._files, self.context = os.pathsep.join(map(str, files)), context
        self._lock = threading.Lock()  # a login program may ask its user, so only one runs
        self._kept: Credentials | None
        server, namespace, self._kept = trio.run(self._log_in)
        super().__init__(server, namespace)

    def _credentials(self, *, renew: bool) -> Credentials:
        with self._lock:
            if renew or self._kept is None:
                self._kept = None
                server, _, credentials = trio.run(self._log_in)
                if server.rstrip("/") != self.server:
                    raise ValueError(f"the context {self.context} names {server} now")
                self._kept = credentials
            return self._kept

    async def _log_in(self) -> tuple[str, str, Credentials]:
        """The context's server, namespace and credentials."""
        # Without a namespace, kr8s looks for that of the current context, which need not exist.
        login = kr8s._auth.KubeAuth(self._files, namespace="default", context=self.context)
        try:
            with ExitStack() as files, trio.fail_after(LOGIN_S):
                _open_files.set(files)
                await login.reauthenticate()
                tls = await login.ssl_context()  # type: ignore[no-untyped-call]
            self.context = login.active_context
            namespace = login.kubeconfig.get_context(self.context).get("namespace") or "default"
            credentials = Credentials(
                tls if isinstance(tls, ssl.SSLContext) else httpx.create_ssl_context(),
                login.token or "", login.tls_server_name or "", login.proxy or None,
            )  # fmt: skip
            httpx.Client(**httpx_options(credentials)).close()  # it checks the proxy
        except trio.TooSlowError:
            raise ValueError(f"the login program of {self._files} takes over {LOGIN_S:.0f} s") from None
        except yaml.YAMLError:  # its text may quote a secret
            raise ValueError(f"{self._files} is not a kubeconfig") from None
        except (
            ValueError, LookupError, AttributeError, TypeError, RuntimeError, ImportError, httpx.InvalidURL
        ) as error:  # fmt: skip
            why = f"{error} is missing" if isinstance(error, KeyError) else error
            raise ValueError(f"cannot use the kubeconfig {self._files}: {why}") from None
        return login.server, namespace, credentials

    def _exchange(
        self, credentials: Credentials, method: str, path: str, text: str | None, content_type: str
    ) -> Response:
        try:
            with httpx.Client(**httpx_options(credentials)) as session:
                response = session.request(
                    method, self.server + path, content=text, headers={"Content-Type": content_type},
                    extensions=credentials.extensions,
                )  # fmt: skip
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            cause: BaseException | None = error
            while cause is not None and not isinstance(cause, OSError):  # it tells a bad certificate
                cause = cause.__cause__ or cause.__context__
            raise cause or OSError(str(error) or type(error).__name__) from None
        retry_after = response.headers.get("Retry-After", "")
        return Response(response.status_code, response.reason_phrase, retry_after, response.content)
