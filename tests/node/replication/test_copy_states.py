"""The tables of a copy's states, against the facts that the events leave behind.

`make suite NAME=mutants` does not change tables, so the last test plants those bugs itself.
"""

from typing import NamedTuple

from node.replication.copy_states import FROM_DISK, MODES, TRANSITIONS, CopyEvent, CopyState, Reads, Writer

E = CopyEvent


class Facts(NamedTuple):
    role: str = "none"  # or withheld, primary, replica
    data: str = "whole"  # or diverged, deleted
    work: CopyEvent | None = None  # the event that began it
    is_linked: bool = False
    misleads: bool = False

    def after(self, event: CopyEvent) -> Facts:
        if self.work:
            return self._during_work(event)
        data = "whole" if self.data == "whole" else "deleted"
        match event, self.role, self.data:
            case E.LEAD, _, _:
                return Facts("primary")
            case E.WITHHOLD, _, _:
                return Facts("withheld", data)
            case (E.LOAD, _, "whole") | (E.RELOAD | E.RESTORE, "primary", _):
                return Facts(work=event)
            case _, "replica", _:
                return self._as_replica(event)
            case E.STEP_DOWN, _, "whole":
                return Facts()
            case E.STEP_DOWN | E.FOLLOW, _, _:
                return Facts("replica", data)
        return self

    def _during_work(self, event: CopyEvent) -> Facts:
        match self.work, event:
            case E.LOAD, E.OVERFLOW:
                return Facts(work=event)
            case E.LOAD | E.OVERFLOW | E.RELOAD, E.LOADED:
                return Facts()
            case E.RESTORE, E.RESTORE_ENDED:
                return Facts("primary")
            case E.SYNC | E.KEEP, E.UNPACK:
                return Facts("replica", "deleted", work=event)
            case E.SYNC | E.KEEP | E.UNPACK, E.SYNCED:
                return Facts("replica")
            case E.SYNC | E.KEEP | E.UNPACK, E.SYNC_FAILED:
                return self._replace(work=None)
        return self

    def _as_replica(self, event: CopyEvent) -> Facts:
        match event:
            case E.FOLLOW | E.LINK_DOWN:
                return self._replace(is_linked=False)
            case E.HIDE if not self.is_linked:
                return self._replace(misleads=True)
            case E.LINK_UP if self.data == "whole":
                return Facts("replica", is_linked=True)
            case E.DIVERGE if self.is_linked:
                return Facts("replica", "diverged")
            case E.SYNC:
                return Facts("replica", "deleted", work=event)
            case E.KEEP if self.data == "whole":
                return self._replace(work=event, is_linked=False)
        return self

    def is_whole(self) -> bool:
        return self.data == "whole" and self.work is not E.RESTORE

    def reads(self) -> Reads:
        if self.work or self.role == "withheld":
            return Reads.LOADING
        if self.misleads or self.data == "deleted":
            return Reads.MASTERDOWN
        return Reads.STALE_DATA if self.role == "replica" and not self.is_linked else Reads.DATA

    def writer(self) -> Writer:
        if self.role == "primary" or self.work in (E.OVERFLOW, E.RELOAD, E.RESTORE):
            return Writer.NODE
        if self.work is E.LOAD:
            return Writer.FILES
        return Writer.STREAM if self.is_linked else Writer.NOBODY


def contradiction(transitions) -> tuple[CopyEvent, ...] | None:
    """The shortest history after which the state's modes do not fit the facts."""
    histories = {(CopyState.UNDECIDED, Facts()): ()}
    queue = list(histories)
    for state, facts in queue:
        if MODES[state] != (facts.is_whole(), facts.reads(), facts.writer()):
            return histories[state, facts]
        if (state in FROM_DISK) != (facts.work in (E.LOAD, E.OVERFLOW, E.RELOAD, E.UNPACK)):
            return histories[state, facts]
        for event in CopyEvent:
            reached = transitions[event].get(state, state), facts.after(event)
            if reached not in histories:
                histories[reached] = (*histories[state, facts], event)
                queue.append(reached)
    return None


def test_after_any_history_the_modes_fit_the_facts():
    assert contradiction(TRANSITIONS) is None


def test_every_missing_transition_would_be_noticed():
    for event, moves in TRANSITIONS.items():
        for old, new in moves.items():
            assert old is new or contradiction({**TRANSITIONS, event: {**moves, old: old}}), (event, old)
