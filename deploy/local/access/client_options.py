"""The password and TLS options that clients of a local cluster need, formatted for the printed examples."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, Self

from deploy.local.access.password import password_file
from deploy.local.access.tls_files import ca_file, read_drop_in_tls


class ClientOptions(NamedTuple):
    """Whether clients need a password, and whether they need TLS.

    Attributes:
        is_owners: the certificates are those of a redis.conf, so the generated CA is of no use.
        certificate: clients must show one.
    """

    password: bool = False
    tls: bool = False
    is_owners: bool = False
    certificate: bool = False

    @classmethod
    def of(cls, directory: Path) -> Self:
        """The options for the cluster in this directory."""
        is_owners = read_drop_in_tls(directory) is not None
        return cls(password_file(directory).exists(), ca_file(directory).exists(), is_owners)

    def exports(self, directory: Path) -> Iterator[str]:
        """Shell commands that give client programs the password and the CA."""
        if self.password:
            yield f"password export REDISCLI_AUTH=$(cat {password_file(directory)})"
        if self.tls and not self.is_owners:
            yield f"TLS      export SSL_CERT_FILE={ca_file(directory).absolute()}"

    @property
    def shell(self) -> str:
        """Options of redis-cli."""
        return " --tls" * self.tls + " --cert CLIENT.crt --key CLIENT.key" * self.certificate

    @property
    def python(self) -> str:
        """Arguments of redis-py's clients."""
        password = ', password=os.environ["REDISCLI_AUTH"]' if self.password else ""
        certificate = ', ssl_certfile="CLIENT.crt", ssl_keyfile="CLIENT.key"' * self.certificate
        return password + ", ssl=True" * self.tls + certificate

    @property
    def imports(self) -> str:
        return "import os; " if self.password else ""
