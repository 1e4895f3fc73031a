"""The password and TLS options that clients of a local cluster need, formatted for the printed examples."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, Self

from deploy.local.access.password import password_file
from deploy.local.access.tls_files import ca_file


class ClientOptions(NamedTuple):
    """Whether clients need a password, and whether they need TLS."""

    password: bool = False
    tls: bool = False

    @classmethod
    def of(cls, directory: Path) -> Self:
        """The options for the cluster in this directory."""
        return cls(password_file(directory).exists(), ca_file(directory).exists())

    def exports(self, directory: Path) -> Iterator[str]:
        """Shell commands that give client programs the password and the CA."""
        if self.password:
            yield f"password export REDISCLI_AUTH=$(cat {password_file(directory)})"
        if self.tls:
            yield f"TLS      export SSL_CERT_FILE={ca_file(directory).absolute()}"

    @property
    def shell(self) -> str:
        """Options of redis-cli."""
        return " --tls" if self.tls else ""

    @property
    def python(self) -> str:
        """Arguments of redis-py's clients."""
        password = ', password=os.environ["REDISCLI_AUTH"]' if self.password else ""
        return password + (", ssl=True" if self.tls else "")

    @property
    def imports(self) -> str:
        return "import os; " if self.password else ""
