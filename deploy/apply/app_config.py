"""The key `app-config`: gives an application's host the ports, certificate and socket of a redis.conf."""

from __future__ import annotations

import re
from collections.abc import Container
from pathlib import Path
from typing import Final

from deploy.apply.state import without_keys
from deploy.installed import INSTALLED
from deploy.local.access.tls_lines import check_lines
from deploy.machines.member_config import APP_CONFIG
from deploy.spec.plan import PlanError
from node.config.config import Config
from node.config.local_config import read_local_config

_COPIES: Final = {"tls-cert-file": "app.pem", "tls-key-file": "app.key", "tls-ca-cert-file": "app-ca.pem"}
_PLAIN_WORD: Final = re.compile(r"[\w./+-]*", re.ASCII)  # provision writes it into a unit, unquoted
_REHASHED: Final = f"{'[0-9a-f]' * 8}.[0-9]*"  # the only files of tls-ca-cert-dir that OpenSSL trusts


def app_files(redis_conf: Path, taken: Container[int]) -> dict[str, bytes]:
    """The files for /etc/grapevine, by name.

    Args:
        taken: the ports that the cluster has at the host's own address.
    Raises:
        PlanError, ConfigError, OSError: the router could not serve what the file describes.
    """
    config = read_local_config(redis_conf)
    _check(config, redis_conf, taken)

    contents = {name: Path(config.text(name)).read_bytes() for name in _COPIES if config.text(name)}
    if folder := config.text("tls-ca-cert-dir"):
        authorities = map(Path.read_bytes, sorted(Path(folder).glob(_REHASHED)))
        contents["tls-ca-cert-file"] = b"\n".join([contents.get("tls-ca-cert-file", b""), *authorities])

    lines = config.lines(config.given - {*_COPIES, "tls-ca-cert-dir"})
    lines += [f"{name} {INSTALLED}/{_COPIES[name]}" for name in contents]
    files = {
        _COPIES[name]: content if name == "tls-key-file" else without_keys(content)
        for name, content in contents.items()
    }
    return files | {APP_CONFIG: "".join(f"{line}\n" for line in lines).encode(errors="surrogateescape")}


def _check(config: Config, file: Path, taken: Container[int]) -> None:
    tls_port = config.integer("tls-port")
    if not (config.integer("port") or tls_port or config.text("unixsocket")):
        raise PlanError(f"app-config {file} has no port, tls-port or unixsocket")
    for name in ("unixsocket", "unixsocketgroup"):
        if not _PLAIN_WORD.fullmatch(config.text(name)):
            raise PlanError(f"app-config {file}: {name} may have only letters, digits and _ . / + -")
    if not tls_port:
        return

    check_lines(config)
    addresses = {word.removeprefix("-") for word in config.text("bind").split()}
    if tls_port in taken and addresses - {"127.0.0.1", "::1", "localhost"}:
        raise PlanError(
            f"app-config {file}: the cluster has port {tls_port} on that host. Limit the file's bind to"
            " 127.0.0.1, or create the cluster with another router-port or port"
        )
