"""Tracks refused connections, which are evidence that a process has ended.

Silence is ambiguous, and so is a refused connection: a firewall refuses for a living process. The kernel of
one machine knows of its own processes (kernel.py), so a member that finds one ended tells the voters, each of
which looks for itself and tells the others only what it found itself. A majority of the voters, ourselves
among those who looked, is death without suspicion: about two round trips after the first report. Between
machines nobody finds anything, and silence has to do.

Rejected: believing the first report. One member of an older version, or behind a wrong firewall rule, would
kill whom it pleases.

Evidence belongs to one incarnation, and it is void as soon as the member says anything: a process that was
started again may ask for a lease before everybody knows its new incarnation, and a voter that granted one
must not hold the death of the former life against it.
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
    """Open cases by member. Bounded: the oldest case gives way."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._cases: dict[str, _Case] = {}

    def __len__(self) -> int:
        return len(self._cases)

    def found(self, member: str, incarnation: int, now_ms: int) -> None:
        """We found its process ended."""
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
        """We found this incarnation ended ourselves."""
        case = self._cases.get(member)
        return case is not None and case.found and case.incarnation >= incarnation

    def majority(self, member: str, incarnation: int, voters: tuple[str, ...]) -> bool:
        """More than half of `voters` found this incarnation ended, and so did we."""
        if not self.evidence(member, incarnation):
            return False
        witnesses = self._cases[member].witnesses
        return 2 * sum(1 for voter in voters if voter in witnesses) > len(voters) > 0

    def due(self, now_ms: int, resend_ms: int) -> list[tuple[str, int]]:
        """The cases with our own evidence that must be reported to the voters again: (member,
        incarnation)."""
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
