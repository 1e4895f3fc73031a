"""The processes of this machine."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass

from client.topology import Address


@dataclass(frozen=True, slots=True)
class ThisMachine:
    """A `Place`."""

    title: str = "from this machine"
    remedy: str = "For a cluster that runs elsewhere, give -f cluster.toml or --kubernetes NAME"

    async def name_of(self, member: Address) -> str:
        return str(member)

    async def python_beside(self, _member: Address, words: Sequence[str], /) -> list[str]:
        return [sys.executable, *words]
