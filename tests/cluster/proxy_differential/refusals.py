"""What a whole database refuses, unlike a stand-alone node. docs/reference/databases.md has this list."""

from __future__ import annotations

import re
from typing import NamedTuple

from tests.cluster.proxy_differential.table import is_among

ALONE, IN_MULTI, IN_SCRIPT, AFTER_WATCH = "alone", "in MULTI", "in a script", "after WATCH"
ANYWHERE = (ALONE, IN_MULTI, IN_SCRIPT, AFTER_WATCH)


class Refusal(NamedTuple):
    """
    Attributes:
        request: the first column of the manual's list.
        rows: patterns for the names of the command table's rows.
        error: a regular expression for a part of the error.
        needs_shards: one shard runs the request.
    """

    request: str
    rows: str
    places: tuple[str, ...]
    error: str
    needs_shards: bool = False


NOT_IN_MULTI = "inside MULTI does not work through a router"
REFUSALS = (
    Refusal("`SWAPDB`", "swapdb", ANYWHERE, "SWAPDB is not allowed|does not work through a router"),
    Refusal("`MOVE`, and `COPY` to another database", "move copy", ANYWHERE, "out of a whole database"),
    Refusal(
        "`SELECT` of another database in `MULTI`, in a script, or between `WATCH` and `EXEC`",
        "select",
        (IN_MULTI, IN_SCRIPT, AFTER_WATCH),
        "SELECT first|SELECT cannot leave",
    ),
    Refusal(
        "in `MULTI`: [commands for the connection or the router](proxy.md#inside-multi)",
        "auth hello monitor *subscribe asking readonly readwrite replconf debug config|set client|capa"
        " client|import-source client|kill client|list client|no-* client|*pause client|prefix client|reply"
        " client|set* client|tracking client|unblock",
        (IN_MULTI,),
        NOT_IN_MULTI,
    ),
    Refusal(
        "in `MULTI`: changes of users and namespaces",
        "acl|setuser acl|deluser acl|load namespace|set namespace|del",
        (IN_MULTI,),
        "cannot run inside a transaction",
    ),
    Refusal(
        "`REPLICAOF`, `FAILOVER`, `PSYNC`, `BACKUP`, `FOLLOW`, `PFSELFTEST`, `CLIENT PREFIX`,"
        " `DEBUG` about data",
        "replicaof slaveof failover psync backup|* follow|* pfselftest client|prefix debug",
        ANYWHERE,
        "does not work through a router|this is a router",
    ),
    Refusal("`LASTSAVE` in a script", "lastsave", (IN_SCRIPT,), "does not work through a router"),
    Refusal(
        "with several shards: `FLUSHALL` in a script or in `MULTI`",
        "flushall",
        (IN_SCRIPT, IN_MULTI),
        f"one shard only|{NOT_IN_MULTI}",
        needs_shards=True,
    ),
    Refusal(
        "with several shards: `CLUSTER` commands about a slot's keys in `MULTI`",
        "cluster|*keysinslot cluster|flushslot",
        (IN_MULTI,),
        NOT_IN_MULTI,
        needs_shards=True,
    ),
)


class Refusals:
    """
    Attributes:
        met: each refused request with its place and its entry, in order.
    """

    def __init__(self, shards: int) -> None:
        self._entries = [each for each in REFUSALS if shards > 1 or not each.needs_shards]
        self.met: list[tuple[list[bytes], str, Refusal]] = []

    def explain(self, name: str, words: list[bytes], place: str, replies: list[bytes]) -> bool:
        """Whether the proxy has refused this request of the row `name`, as the list allows."""
        for entry in self._entries:
            if place in entry.places and is_among(name, entry.rows):
                error = re.compile(rb"^-.*(?:%b)" % entry.error.encode(), re.MULTILINE)
                if any(map(error.search, replies)):
                    self.met.append((words, place, entry))
                    return True
        return False
