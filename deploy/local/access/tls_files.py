"""The files that `grapevine up --tls` generates, and the parameters that refer to them.

    DIR/tls/ca.crt           clients verify the cluster with it
    DIR/tls/ca.key           signs certificates; anyone who can read it can impersonate a member
    DIR/tls/node.crt, .key   the certificate that all processes share
    DIR/tls/gossip.keys      encrypts the cluster bus

If these files exist, every process accepts only TLS on its usual port.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from client.tls import speak_tls, trusting

if TYPE_CHECKING:
    from node.config.config import Config


def tls_directory(directory: Path) -> Path:
    return directory / "tls"


def ca_file(directory: Path) -> Path:
    """The CA certificate of the cluster in this directory. It exists only if the cluster uses TLS."""
    return tls_directory(directory) / "ca.crt"


def speak_as_in(directory: Path, config: Config) -> None:
    """Makes this process use TLS for its connections if the cluster in this directory does.

    It shows the certificate that the members show each other. Otherwise `tls-auth-clients yes` would lock out
    the launcher, and the command that takes this setting back.

    Args:
        config: the cluster's parameters, which may name other files than the generated ones.
    Raises:
        ValueError: the file of the CA cannot be used.
    """
    if not ca_file(directory).exists():
        return

    files = tls_directory(directory)
    ca = config.text("tls-ca-cert-file") or str(ca_file(directory))
    kind = "tls-client" if config.text("tls-client-cert-file") else "tls"
    try:
        context = trusting(
            ca,
            cert_file=config.text(f"{kind}-cert-file") or str(files / "node.crt"),
            key_file=config.text(f"{kind}-key-file") or str(files / "node.key"),
            key_password=config.text(f"{kind}-key-file-pass"),
        )
    except ValueError:  # the key is another user's, or is being replaced; most clusters do not ask for it
        context = trusting(ca)
    speak_tls(context)


def process_settings(directory: Path, port: int) -> tuple[str, ...]:
    """A process's TLS settings as `name=value`; empty if the cluster does not use TLS."""
    if not ca_file(directory).exists():
        return ()
    files = tls_directory(directory).absolute()
    return (
        "port=0",
        f"tls-port={port}",
        f"tls-cert-file={files / 'node.crt'}",
        f"tls-key-file={files / 'node.key'}",
        f"tls-ca-cert-file={files / 'ca.crt'}",
        "tls-auth-clients=no",
        f"gossip-key-file={files / 'gossip.keys'}",
        "tls-replication=yes",
        "tls-cluster=yes",
    )
