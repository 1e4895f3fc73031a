"""Parameters of encrypted connections."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.config.parameter_kinds import (
    INT64_MAX,
    LOCAL_FILE,
    OWN_VALUE,
    Choice,
    Integer,
    Kind,
    Parameter,
    YesNo,
)

if TYPE_CHECKING:
    from node.config.config import Config

MEMBER_FILE: Final = "tls-member-file"

_TEXT: Final = Kind()
_YES_NO: Final = YesNo()

TLS_PARAMETERS: Final = (
    Parameter(
        "tls-port", Integer(0, 65535), 0, not_shared=OWN_VALUE, per_process=True,
        doc="Port for TLS clients (docs/operate/security.md). With `port 0` the node accepts only TLS. 0:"
        " off.",
    ),
    Parameter(
        "tls-replication", _YES_NO, False,
        doc="Replicate over TLS, from the primary's `tls-port`. Always on in a cluster without plain ports.",
    ),
    Parameter(
        "tls-cluster", _YES_NO, False,
        doc="Use TLS and `tls-port` for all requests between members: PUBLISH, MIGRATE, backups and routers."
        " Always on without a plain port. Requires `gossip-key-file`.",
    ),
    Parameter(
        MEMBER_FILE, _TEXT, "", not_shared=LOCAL_FILE, runtime=False, grapevine_only=True,
        doc="A self-signed certificate and its key, in one PEM file that all members share. Members with a"
        " `tls-port` then always use TLS with each other, and trust only this certificate. The other"
        " certificates and rules are left to clients. Empty: members use those too.",
    ),
    Parameter(
        "tls-client-cert-file", _TEXT, "", not_shared=LOCAL_FILE,
        doc="Certificate that this process presents when it connects to other nodes. Set it if"
        " `tls-cert-file` is valid for servers only. Empty: `tls-cert-file`.",
    ),
    Parameter(
        "tls-client-key-file", _TEXT, "", not_shared=LOCAL_FILE,
        doc="Private key of `tls-client-cert-file`.",
    ),
    Parameter(
        "tls-client-key-file-pass", _TEXT, "", secret=True,
        doc="Passphrase of `tls-client-key-file`.",
    ),
    Parameter(
        "cluster-announce-tls-port", Integer(0, 65535), 0, not_shared=OWN_VALUE, per_process=True,
        doc="Port announced to TLS clients. 0: `tls-port`.",
    ),
    Parameter(
        "tls-cert-file", _TEXT, "", not_shared=LOCAL_FILE,
        doc="Server certificate and its intermediate certificates, in PEM format.",
    ),
    Parameter(
        "tls-key-file", _TEXT, "", not_shared=LOCAL_FILE,
        doc="Private key of `tls-cert-file`.",
    ),
    Parameter(
        "tls-key-file-pass", _TEXT, "", secret=True,
        doc="Passphrase of `tls-key-file`.",
    ),
    Parameter(
        "tls-ca-cert-file", _TEXT, "", not_shared=LOCAL_FILE,
        doc="CA certificates that verify clients and other nodes.",
    ),
    Parameter(
        "tls-ca-cert-dir", _TEXT, "", not_shared=LOCAL_FILE,
        doc="Directory of CA certificates that verify clients and other nodes, prepared with `openssl"
        " rehash`.",
    ),
    Parameter(
        "tls-auth-clients", Choice(("no", "yes", "optional")), "yes",
        doc="Require a client certificate. `optional` verifies a certificate only if the client presents"
        " one.",
    ),
    Parameter(
        "tls-auth-clients-user", Choice(("off", "CN", "URI"), {"cn": "CN", "uri": "URI"}), "off",
        doc="Log a client in as the enabled ACL user that its certificate names: by the common name (`CN`)"
        " or by a URI among the alternative names (`URI`). Without such a user the client is `default`."
        " Not with router-mode proxy.",
    ),
    Parameter(
        "tls-protocols", _TEXT, "",
        doc="Allowed TLS versions, separated by spaces. Empty: `TLSv1.2 TLSv1.3`.",
    ),
    Parameter(
        "tls-ciphers", _TEXT, "",
        doc="Ciphers for TLS 1.2, in OpenSSL's notation. Empty: OpenSSL's default.",
    ),
    Parameter(
        "tls-ciphersuites", _TEXT, "",
        doc="Cipher suites for TLS 1.3, in OpenSSL's notation. Empty: OpenSSL's default.",
    ),
    Parameter(
        "tls-prefer-server-ciphers", _YES_NO, False,
        doc="Choose the cipher by the server's order of preference instead of the client's.",
    ),
    Parameter(
        "tls-session-caching", _YES_NO, True, compared=False,
        doc="Let clients resume a TLS session.",
    ),
    Parameter(
        "tls-session-cache-size", Integer(0, INT64_MAX), 20480, unit="sessions", compared=False,
        doc="Maximum number of cached TLS sessions.",
    ),
    Parameter(
        "tls-session-cache-timeout", Integer(0, INT64_MAX), 300, unit="s", compared=False,
        doc="Lifetime of a cached TLS session.",
    ),
)  # fmt: skip


def member_file_of(config: Config) -> str:
    """The file by which this process and the other members know each other; '' if none is in use."""
    return config.text(MEMBER_FILE) if config.is_member and config.integer("tls-port") else ""


def asks_members_for_tls(config: Config, name: str) -> bool:
    """What `tls-replication` or `tls-cluster` comes to. A drop-in has them from a Redis without members."""
    is_drop_in = config.is_member and config.flag("router-hide-cluster")
    if is_drop_in and not config.integer("tls-port"):
        return False
    return config.flag(name) or bool(member_file_of(config))


def shown_as_client(config: Config) -> tuple[str, str, str]:
    """The certificate, key and key password that a process shows when it connects to a server."""
    kind = "tls-client" if config.text("tls-client-cert-file") else "tls"
    return (
        config.text(f"{kind}-cert-file"),
        config.text(f"{kind}-key-file"),
        config.text(f"{kind}-key-file-pass"),
    )
