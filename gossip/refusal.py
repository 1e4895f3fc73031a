"""Tracks refused connections, which are evidence that a process has ended.

Silence is ambiguous, and so is a refused connection, because a firewall can refuse it for a live process.
Only the local kernel has proof (kernel.py). A member that gets this proof reports it to the voters. Each
voter checks for itself, and reports only its own result. If a majority of the voters have proof, and we do
too, the member is dead without a suspicion. That takes about two round trips after the first report. Between
machines there is no proof, so only timeouts detect a failure.

Rejected: believing the first report. A single member with an older version, or behind a wrong firewall rule,
could then declare any member dead.

Evidence applies to one incarnation, and any later packet from the member cancels it. A restarted process may
request a lease before all members know its new incarnation. A voter that grants that lease must not ignore it
because the previous process ended.
"""

from dataclasses import dataclass, field


@dataclass(slots=True)
class _Case:
    incarnation: int
    found: bool = False
    reported_ms: int | None = None
    witnesses: dict[str, None] = field(default_factory=dict)


WITNESSES_MAX = 64
CASES_MAX = 256


class Refusals:
    """The evidence about each member. If there are too many cases, the oldest is dropped."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._cases: dict[str, _Case] = {}

    def __len__(self) -> int:
        return len(self._cases)

    def found(self, member: str, incarnation: int, now_ms: int) -> None:
        """Records that our own kernel reported the end of the member's process."""
        case = self._case(member, incarnation)
        case.found = True
        case.reported_ms = now_ms
        case.witnesses[self._me] = None

    def add_witness(self, member: str, incarnation: int, witness: str) -> None:
        """Records that `witness` reports a refused connection."""
        case = self._case(member, incarnation)
        if case.incarnation == incarnation and len(case.witnesses) < WITNESSES_MAX:
            case.witnesses[witness] = None

    def reported(self, member: str, now_ms: int) -> None:
        """Records that we have just notified the voters."""
        case = self._cases.get(member)
        if case is not None:
            case.reported_ms = now_ms

    def settled(self, member: str) -> None:
        """Stops the reports about a member that is known to be dead. The evidence is kept."""
        case = self._cases.get(member)
        if case is not None:
            case.reported_ms = None

    def contradicted(self, member: str) -> None:
        """Closes the case: the member answers, has restarted or has left permanently."""
        self._cases.pop(member, None)

    def evidence(self, member: str, incarnation: int) -> bool:
        """Whether we have our own proof that this incarnation has ended."""
        case = self._cases.get(member)
        return case is not None and case.found and case.incarnation >= incarnation

    def majority(self, member: str, incarnation: int, voters: tuple[str, ...]) -> bool:
        """Whether we and more than half of `voters` have proof that this incarnation has ended."""
        if not self.evidence(member, incarnation):
            return False
        witnesses = self._cases[member].witnesses
        return 2 * sum(1 for voter in voters if voter in witnesses) > len(voters) > 0

    def due(self, now_ms: int, resend_ms: int) -> list[tuple[str, int]]:
        """The cases with our own evidence that are due for another report: (member, incarnation)."""
        return [
            (member, case.incarnation)
            for member, case in self._cases.items()
            if case.found and case.reported_ms is not None and case.reported_ms + resend_ms <= now_ms
        ]

    def next_due_ms(self, resend_ms: int) -> int | None:
        if not self._cases:
            return None
        return min(
            (
                case.reported_ms + resend_ms
                for case in self._cases.values()
                if case.found and case.reported_ms is not None
            ),
            default=None,
        )

    def _case(self, member: str, incarnation: int) -> _Case:
        case = self._cases.get(member)
        if case is None or case.incarnation < incarnation:
            self._cases.pop(member, None)
            if len(self._cases) >= CASES_MAX:
                del self._cases[next(iter(self._cases))]
            case = _Case(incarnation)
            self._cases[member] = case
        return case
