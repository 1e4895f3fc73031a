"""The steps of a plan. The text of each is its line in the plan. No I/O."""

from __future__ import annotations

from dataclasses import dataclass

from client.topology import Address
from gossip.shape import Shape


@dataclass(frozen=True, slots=True)
class Provision:
    host: str
    differences: tuple[str, ...]

    def __str__(self) -> str:
        return f"provision {self.host}: {', '.join(self.differences)}"


@dataclass(frozen=True, slots=True)
class Restart:
    """Of those that are still stale by then."""

    addresses: tuple[Address, ...]

    def __str__(self) -> str:
        return f"restart, one at a time: {', '.join(map(str, self.addresses))}"


@dataclass(frozen=True, slots=True)
class RemoveHost:
    address: str
    is_lost: bool

    def __str__(self) -> str:
        line = f"remove {self.address} from the cluster"
        return f"{line}: it does not answer" if self.is_lost else line


@dataclass(frozen=True, slots=True)
class RemoveNodes:
    addresses: tuple[Address, ...]

    def __str__(self) -> str:
        return f"remove the nodes {', '.join(map(str, self.addresses))} from the cluster"


@dataclass(frozen=True, slots=True)
class ForgetRouters:
    def __str__(self) -> str:
        return "remove the stopped routers from the cluster"


@dataclass(frozen=True, slots=True)
class Clear:
    """Deletes processes that are no members."""

    host: str
    units: tuple[str, ...]

    def __str__(self) -> str:
        names = ", ".join(each.removesuffix(".service") for each in self.units)
        return f"clear {self.host}: stop {names}, and delete their files"


@dataclass(frozen=True, slots=True)
class DropFolder:
    host: str

    def __str__(self) -> str:
        return f"delete the files for {self.host} from the cluster's directory"


@dataclass(frozen=True, slots=True)
class Scale:
    shape: Shape
    forms: bool

    def __str__(self) -> str:
        return f"{'form' if self.forms else 'scale to'} {self.shape}"


@dataclass(frozen=True, slots=True)
class Follow:
    def __str__(self) -> str:
        return "copy the source, and follow its changes"


@dataclass(frozen=True, slots=True)
class Switch:
    """`host`: the application's host of the source, which then stops; or ''."""

    host: str

    def __str__(self) -> str:
        line = "move the writes from the source to the cluster"
        return f"{line}, and {StopSource(self.host)}" if self.host else line


@dataclass(frozen=True, slots=True)
class StopSource:
    """After a switch that has left it running."""

    host: str

    def __str__(self) -> str:
        return f"stop the source for good, so that the router on {self.host} takes its port"


type Step = (
    Provision | Restart | RemoveHost | RemoveNodes | ForgetRouters | Clear | DropFolder | Scale
    | Follow | Switch | StopSource
)  # fmt: skip
