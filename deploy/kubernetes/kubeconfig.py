"""Logs in to the Kubernetes API with one context of a kubeconfig, as kubectl does.

Requests go through httpx, which knows every kind of proxy.
"""

from __future__ import annotations

import base64
import math
import os
import ssl
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx

from deploy.kubernetes.client import Credentials, KubernetesClient, Response
from deploy.kubernetes.kubeconfig_files import Context, User, read_context
from deploy.kubernetes.login_program import run_login_program
from deploy.kubernetes.retry import ATTEMPT_S
from node.lifecycle.system_calls import memfd_create


def httpx_options(credentials: Credentials) -> dict[str, Any]:
    """For a client of httpx. Each of its requests also needs `credentials.extensions`."""
    return {
        "verify": credentials.tls, "headers": httpx.Headers(credentials.headers, "utf-8"),
        "proxy": credentials.proxy or None, "trust_env": credentials.proxy is None,
        "timeout": ATTEMPT_S, "follow_redirects": True,
    }  # fmt: skip


class Kubeconfig(KubernetesClient):
    """Keeps to the context and the server that it began with. Later it reads only their credentials again.

    The constructor logs in, which blocks: on trio, call it in a thread.

    Args:
        context: '': the current one.

    Raises:
        ValueError: the files cannot be read or lack the context, or the login program fails.
    """

    def __init__(self, files: Sequence[Path], context: str = "") -> None:
        self._files = files
        self._lock = threading.Lock()  # a login program may ask its user, so only one runs
        self._kept: Credentials | None
        first, self._kept = self._log_in(context, "")
        self.context = first.name
        super().__init__(first.cluster.server, first.namespace)

    def _credentials(self, *, renew: bool) -> Credentials:
        with self._lock:
            if renew or self._kept is None or self._kept.expires_s <= time.time():
                self._kept = None
                _, self._kept = self._log_in(self.context, self.server)
            return self._kept

    def _log_in(self, name: str, server: str) -> tuple[Context, Credentials]:
        """`server`: the one that the context must name; '': any."""
        try:
            context = read_context(self._files, name)
            if server and context.cluster.server.rstrip("/") != server:
                raise ValueError(f"the context {name} names {context.cluster.server} now")
            credentials = _credentials_of(context)
            httpx.Client(**httpx_options(credentials)).close()  # it checks the proxy
        except (OSError, ValueError, ImportError, httpx.InvalidURL) as error:
            names = os.pathsep.join(map(str, self._files))
            raise ValueError(f"cannot use the kubeconfig {names}: {error}") from None
        return context, credentials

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


def _credentials_of(context: Context) -> Credentials:
    cluster = context.cluster
    user = context.user
    if not cluster.server.lower().startswith(("https://", "http://")):
        raise ValueError(f"the server of the context {context.name} is not a URL: {cluster.server!r}")
    authority = _pem(
        cluster.certificate_authority_data, cluster.certificate_authority, context.cluster_directory
    )
    tls = _trusting(authority, skips_check=cluster.insecure_skip_tls_verify)
    headers = _impersonation(user)
    expires_s = math.inf

    if cluster.server.lower().startswith("https://"):  # no secret travels in plain text
        authorization = _authorization(user, context.user_directory)
        certificate = _pem(user.client_certificate_data, user.client_certificate, context.user_directory)
        key = _pem(user.client_key_data, user.client_key, context.user_directory)
        if user.exec is not None and not (authorization or certificate):
            login = run_login_program(user.exec, context, authority)
            authorization = login.token and f"Bearer {login.token}"
            certificate = login.client_certificate_data.encode()
            key = login.client_key_data.encode()
            expires_s = login.expiration_timestamp.timestamp() if login.expiration_timestamp else math.inf

        if certificate:
            _present(tls, certificate, key)
        if authorization:
            headers.append(("Authorization", authorization))

    headers = [(name, _header_value(name, value)) for name, value in headers]
    return Credentials(tls, headers, cluster.tls_server_name, cluster.proxy_url or None, expires_s)


def _header_value(name: str, text: str) -> str:
    """httpx would refuse a malformed value with an error that quotes it, and it may be a secret."""
    if not text.strip().isprintable():
        raise ValueError(f"the user's {name} has a line break or a control character")
    return text.strip()


def _pem(data: str, path: str, directory: Path) -> bytes:
    """`data` is base64, which may have line breaks."""
    if data and path:
        raise ValueError(f"an entry has both the file {path} and its data: remove one")
    return (directory / path).read_bytes() if path else base64.b64decode(data)


def _trusting(authority: bytes, *, skips_check: bool) -> ssl.SSLContext:
    if authority and skips_check:
        raise ValueError(
            "a cluster has both a certificate authority and insecure-skip-tls-verify: remove one"
        )
    if not authority:
        return httpx.create_ssl_context(verify=not skips_check)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # see service_account.py
    tls.load_verify_locations(cadata=authority.decode("ascii", "ignore"))
    return tls


def _present(tls: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """OpenSSL reads a private key only from a path, and no file on disk should have it."""
    with open(memfd_create("kubeconfig"), "wb", buffering=0) as file:
        file.write(certificate + b"\n" + key)
        tls.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")


def _authorization(user: User, directory: Path) -> str:
    """The header's value; '' if the user has neither a token nor a password."""
    token = user.token
    if user.token_file and (not token or (directory / user.token_file).exists()):
        token = (directory / user.token_file).read_text("utf-8").strip() or token
    if token and (user.username or user.password):
        raise ValueError("a user has both a token and a password: remove one")

    if not token and user.auth_provider is not None:
        token = user.auth_provider.config.get("id-token", "")
        if user.auth_provider.name != "oidc" or not token:
            raise ValueError(
                f"the auth-provider {user.auth_provider.name} has no id-token: use a login program"
            )

    if user.username:
        return f"Basic {base64.b64encode(f'{user.username}:{user.password}'.encode()).decode()}"
    return token and f"Bearer {token}"


def _impersonation(user: User) -> list[tuple[str, str]]:
    headers = [("Impersonate-User", user.as_user), ("Impersonate-Uid", user.as_uid)]
    headers += [("Impersonate-Group", group) for group in user.as_groups]
    for name, values in user.as_user_extra.items():
        headers += [(f"Impersonate-Extra-{quote(name, safe='')}", value) for value in values]
    return [(name, value) for name, value in headers if value]
