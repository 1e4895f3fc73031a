"""The hosts of a file of `grapevine apply`, which the user's ssh reaches."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from chaos.faults.processes import Refused
from client.errors import Failed
from client.topology import Address
from deploy.apply.access import Access, access_in
from deploy.apply.cluster_file import read_outline
from deploy.apply.host_files import host_folders
from deploy.apply.hosts import reached
from deploy.apply.ssh import Ssh
from deploy.spec.plan import PlanError
from node.config.config import ConfigError

PYTHON: Final = "/opt/grapevine/bin/python"


@dataclass(frozen=True, slots=True)
class Machines:
    """A `Place`. `hosts`: their names for ssh, by address."""

    path: Path
    ssh: Ssh
    hosts: Mapping[str, str]
    access: Access
    remedy: str = "Check that ssh leads to that host, and that this machine reaches the members' ports"

    @property
    def title(self) -> str:
        return f"on the machines of {self.path}"

    async def name_of(self, member: Address) -> str:
        return str(Address(self._host_of(member), member.port))

    async def python_beside(self, member: Address, words: Sequence[str], /) -> list[str]:
        return self.ssh.command(self._host_of(member), PYTHON, *words)

    def _host_of(self, member: Address) -> str:
        if member.host not in self.hosts:
            raise Refused(f"{member} is on no host of {self.path}: run grapevine apply {self.path} --fetch")
        return self.hosts[member.host]


@contextmanager
def machines_of(path: Path, *, locks: bool) -> Iterator[Machines]:
    """Raises Refused.

    Args:
        locks: hold the lock of `grapevine apply`, so that no fault meets a rolling restart.
    """
    with ExitStack() as stack:
        try:
            file = read_outline(path)
            if (access := access_in(file.directory)) is None:
                raise Refused(
                    f"{file.directory} has no cluster's secrets: first run grapevine apply {path} --fetch"
                )
            hosts = {each.address: name for name, each in host_folders(file.directory).items()}
            if locks:
                stack.enter_context(reached(file, locks=True)).refuse_foreign()
        except (PlanError, ConfigError, Failed, OSError) as error:
            raise Refused(str(error)) from None
        yield Machines(path, Ssh(file.ssh_user, {}), hosts, access)
