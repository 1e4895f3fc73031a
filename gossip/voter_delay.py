"""How long the voters take to answer us at present. No I/O.

A request that is repeated while it still waits at a busy voter only adds to that voter's backlog. If hundreds
of members do so, the voters never catch up. So in a large cluster no request to them is repeated sooner than
their answers take. Each member then has about one request waiting, and the load falls as the delay rises.

An answer echoes the time of its own request, so a lost packet does not look like a slow voter.
"""

from typing import Final

from gossip.votes import VoterSet

LEASES_MAX: Final = 2
"""An answer counts for this many leases, and as taking no longer than that."""


class VoterDelay:
    """The newest round trip to each voter.

    Args:
        lease_ms: as in GossipConfig.
    """

    def __init__(self, lease_ms: int) -> None:
        self._limit_ms = LEASES_MAX * lease_ms
        self._answers: dict[str, tuple[int, int]] = {}  # by voter: when its answer came, and what it took

    def note_answer(self, voter: str, sent_ms: int, now_ms: int) -> None:
        """Notes the answer to a lease request or pre-vote that we sent at `sent_ms`."""
        self._answers[voter] = now_ms, min(now_ms - sent_ms, self._limit_ms)

    def majority_ms(self, voters: VoterSet, now_ms: int) -> int:
        """The time within which a majority has answered lately; 0 if no majority has answered."""
        oldest_ms = now_ms - self._limit_ms
        self._answers = {voter: answer for voter, answer in self._answers.items() if answer[0] >= oldest_ms}

        # `reached_ms` finds the largest value that a majority has, and we need the smallest.
        negated_ms = voters.reached_ms({voter: -took_ms for voter, (_, took_ms) in self._answers.items()})
        return 0 if negated_ms is None else max(0, -negated_ms)
