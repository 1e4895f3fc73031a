"""Decides whether a workstation's copy of a cluster's file and directory may change the cluster. No I/O.

A run that applies other content begins the next generation:

1. It reserves a number on a majority of the hosts, higher than any that they know.
2. It notes the generation in its own directory, so that an interrupted run leaves that current or ahead.
3. It stores the generation on a majority, and only then takes a step.

Any two majorities share a host. So a later run has a higher number than whatever an interrupted one has left
on a few hosts, even if it cannot reach those.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from enum import Enum, auto


@dataclass(frozen=True, slots=True, order=True)
class Generation:
    """One applied state.

    Attributes:
        cluster: chosen for the first generation, so that the numbers of two clusters are never compared.
        digest: of the file and the directory.
    """

    cluster: str
    number: int
    digest: str


class Standing(Enum):
    CURRENT = auto()  # it may go on. So may any copy while the hosts hold no state, as after 0.13
    ABSENT = auto()  # the workstation has no directory, and the hosts have one to fetch
    OLDER = auto()  # another workstation has applied something since
    FOREIGN = auto()  # the hosts hold the state of another cluster, or of several


def newest(own: Generation | None, held: Collection[Generation]) -> Generation | None:
    """The one that counts. Two have the same number only if hosts were replaced, and then most hosts decide.

    Args:
        held: one for each host that answers and has a state.
    """
    counts = Counter(each for each in held if own is None or each.cluster == own.cluster)
    return max(counts, key=lambda each: (each.number, counts[each], each), default=None)


def standing(own: Generation | None, held: Collection[Generation], *, has_directory: bool = True) -> Standing:
    """`own`: what this workstation has last applied or fetched. A directory of 0.13 has none."""
    if not held:
        return Standing.CURRENT

    latest = newest(own, held)
    if latest is None or (own is None and len({each.cluster for each in held}) > 1):
        return Standing.FOREIGN
    if own is None:
        return Standing.OLDER if has_directory else Standing.ABSENT
    return Standing.CURRENT if own.digest == latest.digest or own.number > latest.number else Standing.OLDER


def following(
    own: Generation | None, held: Collection[Generation], reserved: int, digest: str, name: str
) -> Generation:
    """The generation under which a current copy applies the content with this digest.

    Args:
        reserved: the highest number that one of the hosts has reserved.
        name: of the cluster, in case this is its first generation.
    """
    known = [each for each in (newest(own, held), own) if each is not None]
    last = max(known, key=lambda each: each.number, default=Generation(name, 0, ""))
    if last.digest == digest and last.number >= reserved:
        return last
    return Generation(last.cluster, max(last.number, reserved) + 1, digest)


def is_majority(locked: Collection[str], voting: Collection[str]) -> bool:
    """Whether a run that has locked these hosts is the only one."""
    return 2 * len(set(locked) & set(voting)) > len(voting)
