"""The files that `grapevine up --tls` generates, and the parameters that refer to them.

    DIR/tls/ca.crt           clients verify the cluster with it
    DIR/tls/ca.key           signs certificates; anyone who can read it can impersonate a member
    DIR/tls/node.crt, .key   the certificate that all processes share
    DIR/tls/gossip.keys      encrypts the cluster bus

If these files exist, every process accepts only TLS on its usual port. A drop-in that follows the TLS lines
of a redis.conf (owner_tls.py) shows its owner's certificate in place of node.crt, and has two more files:

    DIR/tls/member.pem       the certificate and key by which members and commands know each other
    DIR/tls/drop-in.json     see DropInTls; earlier versions would reject its fields in cluster.json
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.ports import BUS_OFFSET
from client.tls import as_member, speak_tls, trusting
from deploy.spec.facts import DropInTls
from node.config.json_record import read_json_record, write_json_record
from node.config.tls_parameters import MEMBER_FILE

if TYPE_CHECKING:
    from node.config.config import Config

DROP_IN_FORMAT: Final = 1


def tls_directory(directory: Path) -> Path:
    return directory / "tls"


def ca_file(directory: Path) -> Path:
    """The CA certificate of the cluster in this directory. It exists only if the cluster uses TLS."""
    return tls_directory(directory) / "ca.crt"


def member_file(directory: Path) -> Path:
    return tls_directory(directory).absolute() / "member.pem"


def member_file_in_use(directory: Path, config: Config, drop_in: DropInTls | None) -> str:
    """The processes' `tls-member-file`, given the cluster's configuration; '' for none."""
    if drop_in is None or MEMBER_FILE in config.given or not drop_in.has_member_file:
        return config.text(MEMBER_FILE)
    return str(member_file(directory))


def _drop_in_file(directory: Path) -> Path:
    return tls_directory(directory) / "drop-in.json"


def read_drop_in_tls(directory: Path) -> DropInTls | None:
    """None unless the cluster follows a file with a tls-port. Raises Failed."""
    return read_json_record(_drop_in_file(directory), DropInTls, DROP_IN_FORMAT, "start again with --config")


def write_drop_in_tls(directory: Path, tls: DropInTls | None) -> None:
    """None removes the file. Raises OSError."""
    if tls is None:
        _drop_in_file(directory).unlink(missing_ok=True)
    else:
        write_json_record(_drop_in_file(directory), tls, DROP_IN_FORMAT)


def speak_as_in(directory: Path, config: Config) -> None:
    """Makes this process use TLS for its connections if the cluster in this directory does.

    It shows the certificate that the members show each other. Otherwise `tls-auth-clients yes` would lock out
    the launcher, and the command that takes this setting back.

    Args:
        config: the cluster's parameters, which may name other files than the generated ones.
    Raises:
        ValueError, Failed: the file of the CA or of the members cannot be used.
    """
    if not ca_file(directory).exists():
        return

    if file := member_file_in_use(directory, config, read_drop_in_tls(directory)):
        is_yet_to_be_made = Path(file) == member_file(directory) and not Path(file).exists()
        speak_tls(trusting(str(ca_file(directory))) if is_yet_to_be_made else as_member(file))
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


def process_settings(directory: Path, port: int, *, is_router: bool = False) -> tuple[str, ...]:
    """A process's TLS settings as `name=value`; empty if the cluster does not use TLS."""
    if not ca_file(directory).exists():
        return ()
    files = tls_directory(directory).absolute()
    if (drop_in := read_drop_in_tls(directory)) is not None:
        plain_port = drop_in.plain_port if is_router else 0
        return (
            f"port={plain_port}",
            f"tls-port={port}",
            *([f"cluster-port={port + BUS_OFFSET}"] if plain_port else []),  # else it would follow `port`
            f"{MEMBER_FILE}={member_file(directory)}" if drop_in.has_member_file else "tls-replication=yes",
        )
    return (
        "port=0",
        f"tls-port={port}",
        f"tls-cert-file={files / 'node.crt'}",
        f"tls-key-file={files / 'node.key'}",
        f"tls-ca-cert-file={files / 'ca.crt'}",
        "tls-auth-clients=no",
        "tls-replication=yes",
        "tls-cluster=yes",
    )
