"""Reads kubeconfig files, and merges them as kubectl does.

The first file that sets `current-context`, or has an entry of some name, wins. A relative path begins at the
file that has the entry.

Source: https://kubernetes.io/docs/reference/config-api/kubeconfig.v1/
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import msgspec
import yaml


class _Section(msgspec.Struct, frozen=True, rename="kebab"):
    """Fields that we do not use are ignored."""


class NamedValue(_Section, frozen=True):
    name: str
    value: str = ""
    extension: Any = None


class Cluster(_Section, frozen=True):
    server: str = ""
    tls_server_name: str = ""
    insecure_skip_tls_verify: bool = False
    certificate_authority: str = ""
    certificate_authority_data: str = ""
    proxy_url: str = ""
    disable_compression: bool = False
    extensions: tuple[NamedValue, ...] = ()


class LoginProgram(msgspec.Struct, frozen=True, rename="camel"):
    api_version: Literal["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"]
    command: str
    args: tuple[str, ...] = ()
    env: tuple[NamedValue, ...] = ()
    install_hint: str = ""
    provide_cluster_info: bool = False
    interactive_mode: Literal["Never", "IfAvailable", "Always"] = "IfAvailable"


class AuthProvider(_Section, frozen=True):
    name: str
    config: dict[str, Any] = {}


class User(_Section, frozen=True):
    client_certificate: str = ""
    client_certificate_data: str = ""
    client_key: str = ""
    client_key_data: str = ""
    token: str = ""
    token_file: str = msgspec.field(default="", name="tokenFile")
    username: str = ""
    password: str = ""
    as_user: str = msgspec.field(default="", name="as")
    as_uid: str = ""
    as_groups: tuple[str, ...] = ()
    as_user_extra: dict[str, tuple[str, ...]] = {}
    auth_provider: AuthProvider | None = None
    exec: LoginProgram | None = None


class _Context(_Section, frozen=True):
    cluster: str = ""
    user: str = ""
    namespace: str = ""


class _Entry(_Section, frozen=True):
    """It has one of the three sections. Only those in use are checked, as others may be for other tools."""

    name: str = ""
    cluster: dict[str, Any] = {}
    user: dict[str, Any] = {}
    context: dict[str, Any] = {}


class _File(_Section, frozen=True):
    current_context: str = ""
    clusters: tuple[_Entry, ...] = ()
    users: tuple[_Entry, ...] = ()
    contexts: tuple[_Entry, ...] = ()


@dataclass(frozen=True, slots=True)
class Context:
    """A context with its entries, and the directories at which their paths begin."""

    name: str
    namespace: str
    cluster: Cluster
    cluster_directory: Path
    user: User
    user_directory: Path


def kubeconfig_files() -> list[Path]:
    """Those that exist, of KUBECONFIG or else ~/.kube/config."""
    names = (os.environ.get("KUBECONFIG") or "~/.kube/config").split(os.pathsep)
    return [Path(path).absolute() for path in map(os.path.expanduser, names) if os.path.exists(path)]


def read_context(paths: Sequence[Path], name: str = "") -> Context:
    """The context of this name, or the current one.

    Raises:
        OSError, ValueError: a file is unreadable or no kubeconfig, or an entry is missing.
    """
    files = {path: _read(path) for path in paths}

    def find[T](kind: str, wanted: str, form: type[T]) -> tuple[T, Path]:
        for path, file in files.items():
            for entry in getattr(file, f"{kind}s"):
                if entry.name == wanted:
                    return msgspec.convert(getattr(entry, kind), form), path.parent
        raise ValueError(f"there is no {kind} {wanted!r}")

    name = name or next((file.current_context for file in files.values() if file.current_context), "")
    if not name:
        raise ValueError("there is no current context: name one with --context")

    context, directory = find("context", name, _Context)
    cluster, cluster_directory = find("cluster", context.cluster, Cluster)
    user, user_directory = find("user", context.user, User) if context.user else (User(), directory)
    return Context(name, context.namespace or "default", cluster, cluster_directory, user, user_directory)


def _read(path: Path) -> _File:
    try:
        # kubectl has a port of libyaml. The loader in Python refuses tabs that these two accept.
        documents = yaml.load_all(path.read_bytes(), yaml.CSafeLoader)
        content = next(documents, None)  # kubectl ignores further ones
        return msgspec.convert({} if content is None else without_nulls(content), _File)
    except yaml.YAMLError:  # its text may quote a secret
        raise ValueError(f"{path} is not YAML") from None
    except msgspec.ValidationError as error:
        raise ValueError(f"{path}: {error}") from None


def without_nulls(value: Any) -> Any:
    """Go's programs write `null` for an empty list, and read it as a field that is not set."""
    if isinstance(value, dict):
        return {name: without_nulls(each) for name, each in value.items() if each is not None}
    return list(map(without_nulls, value)) if isinstance(value, list) else value
