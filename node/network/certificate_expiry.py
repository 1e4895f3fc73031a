"""Checks certificate expiry: refuses an expired certificate, and warns a month ahead.

OpenSSL loads an expired certificate without complaint. Only the clients would notice.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import trio
lazy from cryptography import x509  # several MB that a node without TLS does not need

from client.inspection.member_health import CERTIFICATE_FIELDS, DAY_S, WARN_AHEAD_S
from node.config.tls_parameters import TLS_PARAMETERS, asks_members_for_tls, member_file_of
from node.engine.reports.kept import keep_until_changed, live

if TYPE_CHECKING:
    from node.config.config import Config

log = logging.getLogger("grapevine.node")


@dataclass(frozen=True, slots=True)
class _Expiry:
    parameter: str
    path: str
    unix_s: int

    @property
    def left_s(self) -> int:
        return self.unix_s - int(time.time())

    def __str__(self) -> str:
        when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(self.unix_s))
        verb = "expires" if self.left_s > 0 else "expired"
        return f"the certificate in {self.path} ({self.parameter}) {verb} on {when}: renew it"


class CertificateExpiry:
    """Checks the configured certificates for expiry.

    Create it before anything that loads them, so that it can refuse a change before the change is applied.

    Raises:
        StartError: TLS is on, and a certificate has expired.
    """

    def __init__(self, config: Config) -> None:
        self._config = config
        self._in_use: list[_Expiry] = []
        names = [each.name for each in TLS_PARAMETERS]  # each of them reloads the files
        config.require(names, self._check)
        for name in names:
            config.after_change(name, self._note)
        self._note()

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """For the section `server` of INFO. The seconds are negative after the expiry."""
        keep_until_changed(self)
        for each in self._in_use:
            yield CERTIFICATE_FIELDS[each.parameter], live(getattr, each, "left_s")

    async def run(self) -> None:
        """Repeats the warnings once a day, until cancelled."""
        while True:
            await trio.sleep(DAY_S)
            self._warn()

    def _warn(self) -> None:
        for each in self._in_use:
            if each.left_s < WARN_AHEAD_S:
                log.warning("%s", each)

    def _check(self) -> None:
        if member_file_of(self._config):  # replication and a plain port must outlast the clients' certificate
            return
        for each in self._read():
            if each.left_s <= 0:
                raise ValueError(str(each))

    def _note(self) -> None:
        if (found := list(self._read())) != self._in_use:
            self._in_use = found
            self._warn()

    def _read(self) -> Iterator[_Expiry]:
        config = self._config
        ports = config.integer("tls-port") or config.integer("memcached-tls-port")
        dials = any(asks_members_for_tls(config, name) for name in ("tls-replication", "tls-cluster"))
        if not (ports or dials):
            return
        for parameter in CERTIFICATE_FIELDS:
            if not (path := config.text(parameter)):
                continue
            try:
                found = x509.load_pem_x509_certificates(Path(path).read_bytes())
            except (OSError, ValueError) as error:  # OpenSSL reads the file next, and reports a bad one
                log.debug("%s %s: cannot read its expiry: %s", parameter, path, error)
                continue
            ends_s = [int(each.not_valid_after_utc.timestamp()) for each in found]
            # A bundle may keep retired CAs, and a chain an outdated cross-signature: clients skip those.
            yield _Expiry(parameter, path, max(ends_s) if parameter == "tls-ca-cert-file" else ends_s[0])
