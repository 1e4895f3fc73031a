"""How a command reaches the cluster of a file: the address, the login and TLS are in its directory."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from client.inspection.node_view import NodeView, observe_all
from client.login import Login
from client.tls import trusting
from client.topology import Address
from deploy.apply.host_files import host_folders
from deploy.following.side import Side
from deploy.local.access.tls_files import ca_file
from deploy.spec.plan import PlanError
from node.config.config import Config


@dataclass(frozen=True, slots=True)
class Access:
    """The members' own login, which outlasts a change of the clients' password.

    Attributes:
        routers: those of the machines.
        cert_file, key_file: a machine's, for `tls-auth-clients yes`.
        config: the file of a router.
    """

    routers: tuple[Address, ...]
    login: Login = field(repr=False)
    ca_file: str
    cert_file: str
    key_file: str
    config: Config

    def side(self) -> Side:
        """Raises PlanError if a certificate cannot be used."""
        try:
            tls = trusting(self.ca_file, cert_file=self.cert_file, key_file=self.key_file)
        except ValueError as error:
            raise PlanError(str(error)) from None
        return Side(self.routers, self.login, tls, self.ca_file)


def access_in(directory: Path) -> Access | None:
    """None if no run has written a machine's files. Raises ConfigError or OSError."""
    machines = [each for each in host_folders(directory).values() if each.has_nodes]
    if not machines:
        return None

    # The folder of a host that the file has lost may have older values.
    newest = max(machines, key=lambda each: (each.path / "units").stat().st_mtime_ns)
    etc = newest.path / "etc"
    config = Config.load(etc / f"router-{newest.router.port}.conf")
    login = Login(config.text("masteruser"), config.text("masterauth"))
    routers = tuple(each.router for each in machines)
    return Access(routers, login, str(ca_file(directory)), f"{etc}/node.crt", f"{etc}/node.key", config)


async def member_of(side: Side) -> Address:
    """The seed that knows the cluster best. If none answers it is the first, so that an error can name it."""
    with side.entered():
        views = [each for each in (await observe_all(side.seeds)).values() if isinstance(each, NodeView)]
    best = min(views, key=lambda each: (each.removed, not each.ranges, not each.serving), default=None)
    return best.address if best else side.seeds[0]
