"""The steps of a plan. The text of each is its line in the plan. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import groupby

from client.text import many
from client.topology import Address
from deploy.apply.facts import Change, UserChange
from gossip.shape import Shape


@dataclass(frozen=True, slots=True)
class Start:
    """All at once, and with the files that they have stopped with. `units`: each with its host."""

    units: tuple[tuple[str, str], ...]

    def __str__(self) -> str:
        hosts = dict.fromkeys(host for host, _ in self.units)
        return f"start what is stopped on {', '.join(hosts)}, and then compare again"


@dataclass(frozen=True, slots=True)
class Provision:
    host: str
    differences: tuple[str, ...]

    def __str__(self) -> str:
        return f"provision {self.host}: {', '.join(self.differences)}"


@dataclass(frozen=True, slots=True)
class SetUsers:
    changes: tuple[UserChange, ...]

    def __str__(self) -> str:
        return f"change users: {'; '.join(f'{each.name} {each.text}' for each in self.changes)}"


@dataclass(frozen=True, slots=True)
class Reload:
    """Running processes take these values from their files."""

    addresses: tuple[Address, ...]
    changes: frozenset[Change]

    def __str__(self) -> str:
        return f"reload {many(len(self.addresses), 'member')}: {describe(self.changes)}"


@dataclass(frozen=True, slots=True)
class Relieve:
    """Nodes that will restart or leave get these values beforehand, because both may need their health."""

    addresses: tuple[Address, ...]
    changes: frozenset[Change]

    def __str__(self) -> str:
        return f"set at once on {many(len(self.addresses), 'node')}: {describe(self.changes)}"


@dataclass(frozen=True, slots=True)
class RelieveSettings:
    """Settings get the file's values long before their reset, because the steps between may need health."""

    changes: tuple[Change, ...]

    def __str__(self) -> str:
        return f"change the cluster's settings at once: {describe(self.changes)}"


@dataclass(frozen=True, slots=True)
class Restart:
    """Of those that are still stale by then."""

    addresses: tuple[Address, ...]
    changes: frozenset[Change] = frozenset()

    def __str__(self) -> str:
        line = f"restart, one at a time: {', '.join(map(str, self.addresses))}"
        return f"{line}; {describe(self.changes)}" if self.changes else line


@dataclass(frozen=True, slots=True)
class ResetSettings:
    changes: tuple[Change, ...]

    def __str__(self) -> str:
        return f"reset the cluster's settings: {describe(self.changes)}"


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
    before: Shape | None = field(default=None, compare=False)

    def __str__(self) -> str:
        if self.forms:
            return f"form {self.shape}"
        origin = "" if self.before in (None, self.shape) else f" from {self.before}"
        return f"scale{origin} to {self.shape}"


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
    Provision | SetUsers | Relieve | Reload | Restart | ResetSettings | RemoveHost | RemoveNodes
    | ForgetRouters | Clear | DropFolder | Scale | Follow | Switch | StopSource | Start | RelieveSettings
)  # fmt: skip


def describe(changes: Iterable[Change]) -> str:
    """Each name once, with the values that members have and those that they get."""

    def either(values: Iterable[str]) -> str:
        return " or ".join(map(repr, dict.fromkeys(values)))

    parts = []
    for name, group in groupby(sorted(changes), key=lambda each: each.name):
        befores, afters = zip(*((each.before, each.after) for each in group), strict=True)
        parts.append(name if befores == afters else f"{name} {either(befores)} -> {either(afters)}")
    return "; ".join(parts)
