"""What a pod adds to the section `server` of INFO."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from urllib.parse import quote

from client.inspection.cluster_view import ABSENT_FIELD, POD_FIELD
from gossip.topology import MemberView
from node.engine.reports.kept import Part
from node.server import Node
from router.server import Router


class PodReport:
    """Create it before the process runs.

    Attributes:
        fields: for each further field, what returns its value.
    """

    def __init__(self, process: Node | Router, pod: str) -> None:
        self._process, self._pod = process, pod
        self.fields: dict[str, Callable[[], object]] = {}

        usual = process.info_sections["server"]
        assert isinstance(usual, Part)
        process.info_sections["server"] = Part(*usual.sources, self._pod_fields)

    def _pod_fields(self) -> Iterator[tuple[str, object]]:
        yield "grapevine_pod", 1  # so tools name the chart
        yield POD_FIELD, self._pod
        yield from ((name, value()) for name, value in self.fields.items())

        if (service := self._process.service) is not None:
            absent = (each for each in service.topology.members.values() if each.status == "dead")
            yield ABSENT_FIELD, ",".join(map(_place_of, absent))


def _place_of(member: MemberView) -> str:
    parts = (member.host, member.hostname.partition(".")[0], member.machine_name, member.zone)
    return "/".join(quote(each, safe="") for each in parts)
