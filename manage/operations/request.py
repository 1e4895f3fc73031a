"""The request that an operation receives, and shared validation."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from manage.group_reconciler import GroupReconciler
from manage.settings import ACCOUNT
from manage.state import Group, ManagerState
from manage.wire.faults import Fault, bad_value
from manage.wire.model import Values

_ID: Final = re.compile(r"[a-z](-?[a-z0-9])*")


@dataclass(frozen=True, slots=True)
class Request:
    """One API request. `arguments` have been validated against the model.

    `region`: the one that the client called; '': the manager's own requests, which see all regions.
    """

    reconciler: GroupReconciler
    arguments: Values
    now_s: float
    region: str = ""

    @property
    def state(self) -> ManagerState:
        return self.reconciler.state

    @property
    def other_region(self) -> str:
        """As `Group.region` has it."""
        return "" if self.region == self.reconciler.settings.region else self.region

    def region_of(self, group: Group) -> str:
        return group.region or self.reconciler.settings.region

    def lists(self, group: Group) -> bool:
        """Whether the group belongs in the lists of the called region."""
        return self.region in ("", self.region_of(group))

    def text(self, name: str, default: str = "") -> str:
        return str(self.arguments.get(name, default))

    def name(self, field: str, default: str = "") -> str:
        """The name of a resource: AWS keeps them in lowercase."""
        return self.text(field, default).lower()

    def number(self, name: str, default: int) -> int:
        return int(self.arguments.get(name, default))

    def flag(self, name: str, *, default: bool = False) -> bool:
        return bool(self.arguments.get(name, default))

    def list(self, name: str) -> Sequence[Any]:
        return self.arguments.get(name) or ()

    def arn(self, kind: str, name: str, service: str = "elasticache", region: str = "") -> str:
        """`kind`: cluster, replicationgroup, parametergroup, ..."""
        return f"arn:aws:{service}:{region or self.reconciler.settings.region}:{ACCOUNT}:{kind}:{name}"

    def tagged(self, group: Group, tag: str) -> tuple[str, ...]:
        """The words of one of the group's tags. AWS's clients send no field that its API lacks."""
        tags = self.state.tags.get(f"{'cluster' if group.alone else 'replicationgroup'}:{group.id}", {})
        return tuple(tags.get(tag, "").replace(",", " ").split())

    def tag(self, kind: str, name: str) -> None:
        """Gives a thing the tags of the request."""
        tags = self.list("Tags")
        if tags:
            key = f"{kind}:{name}"
            self.state.tags[key] = self.state.tags.get(key, {}) | read_tags(tags)


type Handler = Callable[[Request], Values | None]
type Handlers = dict[str, Handler]


def check_available(group: Group, fault: str, subject: str = "", *, or_failed: bool = False) -> None:
    """Raises this Fault unless the group is available. `subject`: its name in the message, if not its id."""
    if group.status != "available" and not (or_failed and group.status == "create-failed"):
        why = f" ({group.failure})" if group.failure else ""
        raise Fault(fault, f"{subject or group.id} is {group.status}: wait until it is available{why}")


def check_changeable(request: Request, group: Group, fault: str, subject: str = "") -> None:
    """Like `check_available`, but a group that is stuck takes requests: they may be the cure."""
    if not (group.formed and request.reconciler.may_never_settle(group)):
        check_available(group, fault, subject)


def find_in[T](table: Mapping[str, T], name: str, fault: str, noun: str) -> T:
    """The resource of this name. Raises that Fault if there is none."""
    if name not in table:
        raise Fault(fault, f"{noun} {name} not found.")
    return table[name]


def new_id(text: str, parameter: str, longest: int) -> str:
    """A name as AWS keeps it: in lowercase. Raises a Fault if it cannot be one."""
    name = text.lower()
    if not _ID.fullmatch(name) or len(name) > longest:
        raise bad_value(
            f"{parameter} is {text!r}: use 1 to {longest} letters, digits and single hyphens, a letter"
            " first, no hyphen last"
        )
    return name


def read_tags(tags: Sequence[Any]) -> dict[str, str]:
    """Raises a Fault if one has no key, or a key comes twice."""
    if isinstance(tags, dict):  # as Application Auto Scaling writes them
        return dict(tags)
    found: dict[str, str] = {}
    for tag in tags:
        key = tag.get("Key", "")
        if not key or key in found:
            raise bad_value(f"Tags: the key {key!r} is {'duplicated' if key else 'empty'}")
        found[key] = tag.get("Value", "")
    return found


def moment(at_s: float) -> datetime | None:
    """Converts a timestamp; None if it is unset."""
    return datetime.fromtimestamp(at_s, UTC) if at_s else None


def tag_handlers(kind: str, find: Callable[[Request], str], *, as_map: bool = False) -> Handlers:
    """The three operations on tags that the services beside ElastiCache share.

    Args:
        find: the name of the resource that a request means; raises a Fault if there is none.
    """

    def untag(request: Request) -> None:
        tags = request.state.tags.get(f"{kind}:{find(request)}", {})
        for key in request.list("TagKeys"):
            tags.pop(key, None)

    def list_tags(request: Request) -> Values:
        tags = request.state.tags.get(f"{kind}:{find(request)}", {})
        return {"Tags": tags if as_map else [{"Key": key, "Value": value} for key, value in tags.items()]}

    return {
        "TagResource": lambda request: request.tag(kind, find(request)),
        "UntagResource": untag,
        "ListTagsForResource": list_tags,
    }
