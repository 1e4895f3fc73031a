"""What an operator does with the certificates and gossip keys of a cluster that `up` has started."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from client.tls import speak_tls, trusting
from deploy.local.access.certificates import write_certificate
from deploy.local.access.tls_files import ca_file, tls_directory

MISHAP_S: Final = 11  # every member looks at its files in that time


def obeying_modes(program: Sequence[str]) -> list[str]:
    """The words that start the program without root's right to read any file, unless it needs that right."""
    if Path(__file__).stat().st_uid != os.geteuid():
        return list(program)
    return ["setpriv", "--bounding-set=-dac_override,-dac_read_search", *program]


class TlsFiles:
    """The operator has a client certificate, so that the look goes on under `tls-auth-clients yes`."""

    def __init__(self, cluster: Path) -> None:
        self._cluster, self._files, self._own = cluster, tls_directory(cluster), cluster.parent / "operator"
        self._old_gossip_key = ""

    def speak(self) -> None:
        """From now on this process uses TLS, if the cluster does."""
        if ca_file(self._cluster).exists():
            self._own.mkdir()
            write_certificate(self._cluster, self._own, ["operator"])
            ca, certificate, key = self.options()[1::2]
            speak_tls(trusting(ca, cert_file=certificate, key_file=key))

    def options(self) -> list[str]:
        """For a command that names the cluster by an address."""
        if not self._own.exists():
            return []
        ca, own = self._files / "ca.crt", self._own / "node"
        return ["--cacert", str(ca), "--cert", f"{own}.crt", "--key", f"{own}.key"]

    async def replace_certificate(self, mishap: str = "") -> None:
        """`mishap`: `unreadable` or `key-first`; it is corrected after MISHAP_S."""
        new = self._own / "new"
        new.mkdir(exist_ok=True)
        write_certificate(self._cluster, new, ["localhost", "127.0.0.1"])
        if mishap == "unreadable":
            (new / "node.key").chmod(0)
        key = (new / "node.key").replace(self._files / "node.key")
        if mishap == "key-first":
            await trio.sleep(MISHAP_S)
        (new / "node.crt").replace(self._files / "node.crt")
        if mishap == "unreadable":
            await trio.sleep(MISHAP_S)
            key.chmod(0o600)

    def write_gossip_keys(self, lines: Sequence[str]) -> None:
        """OLD stands for the key that the file had when it last had only one."""
        file = self._files / "gossip.keys"
        if len(present := file.read_text().split()) == 1:
            (self._old_gossip_key,) = present
        file.write_text("".join(f"{self._old_gossip_key if each == 'OLD' else each}\n" for each in lines))
