"""Logs in to the Kubernetes API with one context of a kubeconfig, as kubectl does."""

from __future__ import annotations

import base64
import json
import os
import ssl
import subprocess
import threading
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import yaml

from deploy.kubernetes.client import ClusterTls, Credentials, KubernetesClient
from node.lifecycle.system_calls import memfd_create

LOGIN_S: Final = 60.0  # for a login program


class _Entry(NamedTuple):
    """A context, cluster or user. Its paths are relative to `folder`, that of its file."""

    fields: Mapping[str, Any]
    folder: Path

    def pem(self, name: str) -> bytes:
        """The field NAME-data, or the content of the file that NAME names; empty without either."""
        if data := self.fields.get(f"{name}-data"):
            return str(data).encode() if "-----" in data else base64.b64decode(data)
        return (self.folder / self.fields[name]).read_bytes() if self.fields.get(name) else b""


def kubeconfig_files() -> list[Path]:
    """Those that exist, of KUBECONFIG or else ~/.kube/config."""
    names = (os.environ.get("KUBECONFIG") or "~/.kube/config").split(os.pathsep)
    return [Path(path).absolute() for path in map(os.path.expanduser, names) if os.path.isfile(path)]


class Kubeconfig(KubernetesClient):
    """Keeps to the context and the server that it began with. Later it reads only their credentials again.

    Args:
        files: of each name, the first entry counts.
        context: '': the current one.

    Raises:
        OSError, ValueError: the files cannot be read, or lack the context.
    """

    def __init__(self, files: Sequence[Path], context: str = "") -> None:
        self._files, self.context = files, context
        self._lock = threading.Lock()  # a login program may ask its user, so only one runs
        self._kept: Credentials | None = None
        chosen, cluster, _ = self._read()
        super().__init__(cluster.fields["server"], chosen.fields.get("namespace") or "default")

    def _read(self) -> tuple[_Entry, _Entry, _Entry]:
        """The context, its cluster and its user."""
        entries: dict[tuple[str, str], _Entry] = {}
        for file in self._files:
            try:
                content = yaml.safe_load(file.read_bytes()) or {}
                self.context = self.context or content.get("current-context") or ""
                for kind in ("context", "cluster", "user"):
                    for each in content.get(f"{kind}s") or ():
                        entries.setdefault(
                            (kind, each["name"]), _Entry({**(each.get(kind) or {})}, file.parent)
                        )
            except (yaml.YAMLError, AttributeError, KeyError, TypeError):  # their texts may quote a secret
                raise ValueError(f"{file} is not a kubeconfig") from None
        self.context = self.context or next((name for kind, name in entries if kind == "context"), "")
        context = entries.get(("context", self.context))
        if context is None:
            raise ValueError(f"the kubeconfig has no context {self.context!r}: name one with --context")
        cluster = entries.get(("cluster", context.fields.get("cluster", "")))
        if cluster is None or not cluster.fields.get("server"):
            raise ValueError(f"the context {self.context} of the kubeconfig has no server")
        return context, cluster, entries.get(("user", context.fields.get("user", "")), _Entry({}, Path()))

    def _credentials(self, *, renew: bool) -> Credentials:
        with self._lock:
            if renew or self._kept is None:
                self._kept = None
                _, cluster, user = self._read()
                if cluster.fields["server"].rstrip("/") != self.server:
                    raise ValueError(f"the context {self.context} names {cluster.fields['server']} now")
                self._kept = _log_in(cluster, user)
            return self._kept


def _log_in(cluster: _Entry, user: _Entry) -> Credentials:
    token = user.fields.get("token") or ""
    certificate, key = user.pem("client-certificate"), user.pem("client-key")
    if user.fields.get("tokenFile"):
        token = (user.folder / user.fields["tokenFile"]).read_text().strip()
    if provider := user.fields.get("auth-provider"):
        token = (provider.get("config") or {}).get("id-token", "")
    if user.fields.get("exec"):
        given = _run_login(user, cluster)
        token = given.get("token", "")
        if given.get("clientKeyData"):
            certificate, key = (
                given.get("clientCertificateData", "").encode(),
                given["clientKeyData"].encode(),
            )
    tls = ClusterTls()
    tls.server_name = cluster.fields.get("tls-server-name") or ""
    if cluster.fields.get("insecure-skip-tls-verify"):
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    elif authority := cluster.pem("certificate-authority"):
        tls.load_verify_locations(cadata=authority.decode("ascii", "ignore"))
    else:
        tls.load_default_certs()
    if certificate and key:
        # OpenSSL reads a key only from a path. This one leads to memory, so no copy can stay behind.
        with open(memfd_create("client-key"), "wb", buffering=0) as file:
            file.write(certificate + b"\n" + key)
            tls.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")
    return Credentials(tls, token, _proxy_of(cluster))


def _proxy_of(cluster: _Entry) -> str:
    if cluster.fields["server"].startswith("http://"):  # `kubectl proxy`, which is reached directly
        return ""
    proxy: str = cluster.fields.get("proxy-url") or ""
    if not proxy and not urllib.request.proxy_bypass(urlsplit(cluster.fields["server"]).netloc):
        proxy = urllib.request.getproxies().get("https", "")
    if "://" in proxy and not proxy.startswith("http://"):
        raise ValueError("its proxy must be an http:// one")
    return proxy if not proxy or "://" in proxy else f"http://{proxy}"


def _run_login(user: _Entry, cluster: _Entry) -> Mapping[str, str]:
    """The status of the ExecCredential that a user's program prints, such as `aws eks get-token`."""
    how = user.fields["exec"]
    try:
        command = str(user.folder / how["command"]) if "/" in how["command"] else how["command"]
        spec = {"interactive": False, "cluster": {"server": cluster.fields["server"]}}
        asked = {"apiVersion": how.get("apiVersion"), "kind": "ExecCredential", "spec": spec}
        variables = {each["name"]: each["value"] for each in how.get("env") or ()}
        printed = subprocess.check_output(
            [command, *(how.get("args") or ())],
            env={**os.environ, **variables, "KUBERNETES_EXEC_INFO": json.dumps(asked)},
            stdin=subprocess.DEVNULL,
            timeout=LOGIN_S,
        )
        return dict(json.loads(printed)["status"])
    except (subprocess.SubprocessError, KeyError, TypeError, ValueError) as error:
        raise ValueError(f"the login program of the kubeconfig has failed ({type(error).__name__})") from None
