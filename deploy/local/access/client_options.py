"""The password and TLS options that clients of a local cluster need, formatted for the printed examples."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

from client.call import call_ok
from client.errors import Failed
from client.ports import LOCAL_HOST
from client.topology import Address
from deploy.local.access.password import password_file
from deploy.local.access.tls_files import ca_file, read_drop_in_tls


class ClientOptions(NamedTuple):
    """Whether clients need a password, and whether they need TLS.

    Attributes:
        is_owners: the certificates are those of a redis.conf, so the generated CA is of no use.
        certificate: clients must show one.
        user: the user `default` is off, so clients must name another.
    """

    password: bool = False
    tls: bool = False
    is_owners: bool = False
    certificate: bool = False
    user: bool = False

    @classmethod
    def of(cls, directory: Path) -> Self:
        """The options for the cluster in this directory."""
        is_owners = read_drop_in_tls(directory) is not None
        return cls(password_file(directory).exists(), ca_file(directory).exists(), is_owners)

    async def checked_at(self, node: Address) -> Self:
        """Corrected by what a node requires: a redis.conf, an aclfile or a command may have decided that."""
        found = self
        with suppress(Failed):  # the launcher's user may lack the permission, and then the files must do
            match await call_ok(node, "ACL", "GETUSER", "default"):
                case [b"flags", list(flags), *_]:
                    is_off = b"off" in flags
                    found = found._replace(user=is_off, password=is_off or b"nopass" not in flags)

            if self.tls and not self.is_owners:
                reply = await call_ok(node, "CONFIG", "GET", "tls-auth-clients")
                found = found._replace(certificate=reply == [b"tls-auth-clients", b"yes"])
        return found

    def url(self, address: Address) -> str:
        """For any client. Words in capitals are for the user to fill in."""
        login = f"{'USER' if self.user else 'default'}:PASSWORD@" * self.password
        return f"redis{'s' * self.tls}://{login}{address}"

    def exports(self, directory: Path) -> Iterator[str]:
        """Shell commands that give client programs the password and the CA."""
        if self.password:
            yield f"password export REDISCLI_AUTH=$(cat {shlex.quote(str(password_file(directory)))})"
        if self.tls and not self.is_owners:
            yield f"TLS      export SSL_CERT_FILE={shlex.quote(str(ca_file(directory).absolute()))}"

    @property
    def shell(self) -> str:
        """Options of redis-cli."""
        certificate = " --cert CLIENT.crt --key CLIENT.key" * self.certificate
        return " --user USER" * self.user + " --tls" * self.tls + certificate

    @property
    def python(self) -> str:
        """Arguments of redis-py's clients."""
        password = ', password=os.environ["REDISCLI_AUTH"]' if self.password else ""
        certificate = ', ssl_certfile="CLIENT.crt", ssl_keyfile="CLIENT.key"' * self.certificate
        return ', username="USER"' * self.user + password + ", ssl=True" * self.tls + certificate

    @property
    def imports(self) -> str:
        return "import os; " if self.password else ""


def at_host(host: str) -> str:
    """The -h option of redis-cli; empty for the default host."""
    return "" if host == LOCAL_HOST else f"-h {host} "
