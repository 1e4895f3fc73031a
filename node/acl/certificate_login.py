"""Logs a TLS client in as the user that its certificate names [tls-auth-clients-user]."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

lazy from cryptography import x509  # several MB that a node without TLS does not need

from node.network.boundary import boundary

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump

log = logging.getLogger("grapevine.acl")


def watch_certificate_logins(config: Config, certify: Callable[[Session, str], bool], pump: Pump) -> None:
    """Applies the parameter to the clients that connect from now on, and again at each change.

    Args:
        certify: see Users.certify.
    """

    def log_in(session: Session, certificate: bytes) -> None:
        with boundary("a login by certificate", partial(pump.close, session)):
            names = names_in(certificate, config.text("tls-auth-clients-user"))
            if not any(certify(session, name) for name in names):
                log.debug("the certificate of %s names no enabled user: %r", session.address, names)

    def apply(field: object) -> None:
        pump.on_certificate = None if field == "off" else log_in

    config.on_change("tls-auth-clients-user", apply)


def names_in(certificate: bytes, field: str) -> list[str]:
    """The names that may be a user's.

    Args:
        certificate: in DER format, verified by the handshake.
        field: `CN` for the first common name, `URI` for all URIs among the alternative names.
    """
    try:
        parsed = x509.load_der_x509_certificate(certificate)
        if field == "CN":
            return [
                str(each.value) for each in parsed.subject.get_attributes_for_oid(x509.OID_COMMON_NAME)[:1]
            ]
        alternatives = parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return alternatives.get_values_for_type(x509.UniformResourceIdentifier)
    except x509.ExtensionNotFound:
        return []
    except (
        ValueError,
        TypeError,
        x509.InvalidVersion,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ) as error:
        log.warning("cannot read the names in a client's certificate: %s", error)  # OpenSSL is less strict
        return []
