from collections.abc import Callable, Container, Mapping
from typing import final

from node.engine.data.database_layout import DatabaseLayout
from node.engine.requests.steps import Steps

type _Report = dict[str, bytes]
type _RuleOf = Callable[[str], str | None]

def sections_of(reply: bytes, names: tuple[str, ...]) -> _Report | None: ...
def run_id_in(sections: _Report) -> bytes | None: ...
def was_reset(before: _Report, now: _Report) -> bool: ...

QUICK_REPORTS_MAX: int

class SectionJoin:
    def __init__(self, rule_of: _RuleOf, added: tuple[str, ...] = (), *, is_summed: bool = True) -> None: ...

@final
class MemoryJoin(SectionJoin): ...

@final
class CompressionJoin(SectionJoin):
    def __init__(
        self, rule_of: _RuleOf, added: tuple[str, ...], ratio_text: Callable[[int, int], str]
    ) -> None: ...

def join_sections(
    sections: _Report,
    joins: dict[str, SectionJoin],
    present: list[_Report],
    former: list[_Report],
    known: dict[str, object],
) -> Steps[None]: ...
def with_values(own: bytes, values: Mapping[str, object]) -> bytes: ...
def client_keyspace(reports: list[_Report], layout: DatabaseLayout) -> bytes: ...
def stand_alone_cluster(own: bytes) -> bytes: ...
def summed_commandstats(own: bytes, reports: list[_Report], forwarded: Container[str]) -> Steps[bytes]: ...
