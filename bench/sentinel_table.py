"""The trials of `grapevine bench sentinel`, and their part of the page. This module needs no redis-py."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from statistics import median
from typing import Any, Final

from bench.harness.markdown import table

DROP_IN: Final = "drop-in"


class Fault(Enum):
    KILLED = "killed"
    FROZEN = "frozen"
    RESTARTED = "restarted"
    EMPTIED = "emptied"
    MOVED = "moved"
    DAMAGED = "damaged"

    @property
    def primary_stays_away(self) -> bool:
        return self in (Fault.KILLED, Fault.FROZEN)


TITLES: Final = {
    Fault.KILLED: "the primary is killed",
    Fault.FROZEN: "it freezes",
    Fault.RESTARTED: "it restarts at once",
    Fault.EMPTIED: "it restarts empty",
    Fault.MOVED: "both restart at new addresses",
    Fault.DAMAGED: "both restart, the primary with a damaged AOF",
}


@dataclass(frozen=True, slots=True)
class Trial:
    """One fault against one setup.

    Attributes:
        gap_s: the longest time without an acknowledged write. None if writes did not resume.
        failed: the writes that got an error or no reply.
        lost: the acknowledged writes that are gone. None if no primary served to read them back.
        is_healed: writes have resumed, and all copies that were started again replicate.
    """

    setup: str
    fault: str
    gap_s: float | None
    acknowledged: int
    failed: int
    lost: int | None
    is_healed: bool


def sentinel_name(down_after_ms: int) -> str:
    return f"Sentinel, {down_after_ms / 1000:g} s"


def cell(trials: Sequence[Trial]) -> str:
    """The median gap, and whatever went wrong in any round."""
    gaps_s = [each.gap_s for each in trials if each.gap_s is not None]
    if not gaps_s:
        return "down"

    notes = [f"{median(gaps_s):.1f}"]
    if len(gaps_s) < len(trials):
        notes.append(f"down in {len(trials) - len(gaps_s)} of {len(trials)}")
    if lost := max(each.lost or 0 for each in trials):
        notes.append(f"{lost:,} lost")
    if any(each.gap_s is not None and not each.is_healed for each in trials):
        notes.append("no replica")
    return "; ".join(notes)


def page_lines(data: Mapping[str, Any]) -> list[str]:
    trials: dict[tuple[str, str], list[Trial]] = {}
    for each in data["trials"]:
        trials.setdefault((each["setup"], each["fault"]), []).append(Trial(**each))

    setups = list(dict.fromkeys(setup for setup, _ in trials))
    rows = [[TITLES[fault], *(cell(trials[setup, fault.value]) for setup in setups)] for fault in Fault]
    return [
        f"Each setup has a primary and a replica with an AOF and {data['keys']:,} keys. Redis has three"
        " Sentinels, a quorum of two, and the column's `down-after-milliseconds`: 30 s is the default. The"
        " other columns also have a `failover-timeout` of 10 s. The Sentinels and the router keep running."
        f" {data['client']} writes a key every 20 ms, with a timeout of 1 s and no retries.",
        "",
        "A cell has the longest time without an acknowledged write, in seconds, and the acknowledged writes"
        f" that are *lost*. *Down* and *no replica* are the state after {data['within_s']:.0f} s."
        f" Times are medians, and losses the worst. Rounds: {data['rounds']}; load average:"
        f" {data['load']:.0f}.",
        "",
        *table(["", *setups], rows),
    ]
