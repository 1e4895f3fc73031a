"""deploy/local/supervision.py: lives of a process as its launcher sees them, by a model that knows no
table."""

import random

import pytest

from deploy.local.supervision import (
    BACKOFF_FIRST_MS,
    BACKOFF_MOST_MS,
    LONG_LIFE_MS,
    TERMINATE_MS,
    ImpossibleEvent,
    Order,
    ProcessAction,
    ProcessEvent,
    ProcessState,
    Supervision,
)
from tests.support.seeds import seeds


def in_state(state: ProcessState) -> Supervision:
    core = Supervision(restart=True)
    core.formed()
    core.state = state
    return core


ALIVE = {ProcessState.STARTING, ProcessState.RUNNING, ProcessState.STOPPING, ProcessState.KILLING}


class World:
    """A process and its launcher, without the core's table: what may happen to them, and what must never."""

    def __init__(self, seed: int, *, restart: bool) -> None:
        self.random = random.Random(seed)
        self.core = Supervision(restart=restart)
        self.restart = restart
        self.now_ms = 0
        self.alive = self.asked = self.killed = False
        self.timer_ms: int | None = None
        self.stopped = False

    def carry_out(self, orders: list[Order]) -> None:
        for order in orders:
            if order.action is ProcessAction.SPAWN:
                assert not self.alive, "two processes at once"
                assert not self.stopped, "started again after it was told to stop"
                self.alive, self.asked, self.killed = True, False, False
            elif order.action is ProcessAction.TERMINATE:
                assert self.alive
                assert self.stopped
                self.asked = True
            elif order.action is ProcessAction.KILL:
                assert self.alive
                assert self.asked, "killed without having been asked"
                self.killed = True
            elif order.action is ProcessAction.GIVE_UP:
                assert not self.alive
            elif order.action is ProcessAction.DISARM:
                self.timer_ms = None
            else:
                assert order.timer_ms > 0
                self.timer_ms = self.now_ms + order.timer_ms

    def step(self) -> None:
        """Something that can happen now."""
        can = ["stop"] if self.random.random() < 0.1 else []
        can += ["exit"] if self.alive else []
        can += ["ready"] if self.alive else []
        can += ["timer"] if self.timer_ms is not None else []
        self.happen(self.random.choice([*can, "nothing"]))

    def happen(self, what: str) -> None:
        self.now_ms += self.random.randrange(1, 3_000)
        if what == "stop":
            self.stopped = True
            self.carry_out(self.core.handle(ProcessEvent.STOP, self.now_ms))
            assert self.asked or not self.alive
            assert self.killed or not self.alive or self.timer_ms is not None, "it may take no notice"
        elif what == "exit":
            self.alive = False
            self.carry_out(self.core.exited(self.now_ms))
            mourned = self.restart and self.core.is_formed and not self.stopped
            assert (self.timer_ms is not None) == mourned, "started again exactly when it died by accident"
            assert (self.core.state is ProcessState.ENDED) != mourned, "the launcher waits for this"
        elif what == "ready":
            self.carry_out(self.core.handle(ProcessEvent.READY, self.now_ms))
        elif what == "timer":
            assert self.timer_ms is not None
            self.now_ms, self.timer_ms = max(self.now_ms, self.timer_ms), None
            self.carry_out(self.core.handle(ProcessEvent.TIMER, self.now_ms))

    def end(self) -> None:
        """It is told to stop, and takes no notice until it is killed."""
        self.happen("stop")
        if self.alive:
            self.happen("timer" if self.timer_ms is not None else "exit")
        if self.alive:
            self.happen("exit")
        assert self.timer_ms is None, "nobody would wait for this"
        assert self.core.state is ProcessState.ENDED


@pytest.mark.parametrize("restart", [True, False])
@pytest.mark.parametrize("seed", seeds(100))
def test_supervision_keeps_its_rules_for_any_event_sequence(seed: int, restart: bool) -> None:
    world = World(seed, restart=restart)
    world.carry_out(world.core.handle(ProcessEvent.START, 0))
    assert world.alive
    formed_at = world.random.randrange(3)
    for number in range(world.random.randrange(40)):
        if number == formed_at:
            world.core.formed()
        world.step()
    world.end()


@pytest.mark.parametrize(
    ("state", "event"),
    [
        (state, event)
        for state in ProcessState
        if state not in ALIVE
        for event in (ProcessEvent.EXIT_AGAIN, ProcessEvent.READY)
    ]
    + [(state, ProcessEvent.START) for state in ProcessState if state is not ProcessState.IDLE]
    + [
        (state, ProcessEvent.TIMER)
        for state in ProcessState
        if state not in {ProcessState.WAITING, ProcessState.STOPPING}
    ],
)
def test_an_impossible_event_is_rejected(state: ProcessState, event: ProcessEvent) -> None:
    core = in_state(state)
    with pytest.raises(ImpossibleEvent, match=state.value):
        core.handle(event, 0)
    assert core.state is state


@pytest.mark.parametrize("state", list(ProcessState))
def test_a_stop_always_leads_to_the_end(state: ProcessState) -> None:
    core = in_state(state)
    core.handle(ProcessEvent.STOP, 0)
    assert (core.state is ProcessState.ENDED) == (state not in ALIVE)
    if core.state is ProcessState.STOPPING:  # it has a process, and that takes no notice
        core.handle(ProcessEvent.TIMER, TERMINATE_MS)
        assert core.state is ProcessState.KILLING
    if core.state is ProcessState.KILLING:
        core.exited(TERMINATE_MS)
    assert core.state is ProcessState.ENDED


def live_and_die(core: Supervision, now_ms: int, life_ms: int) -> tuple[int, int]:
    """One life from its spawn at `now_ms` to the next spawn: that moment, and the back-off before it."""
    core.handle(ProcessEvent.READY, now_ms)
    (order,) = core.exited(now_ms + life_ms)
    assert order.action is ProcessAction.ARM_BACKOFF
    later_ms = now_ms + life_ms + order.timer_ms
    assert core.handle(ProcessEvent.TIMER, later_ms) == [Order(ProcessAction.SPAWN)]
    return later_ms, order.timer_ms


def test_backoff_doubles_up_to_its_limit_and_forgives_after_a_long_life() -> None:
    core = Supervision(restart=True)
    core.formed()
    assert core.handle(ProcessEvent.START, 0) == [Order(ProcessAction.SPAWN)]
    now_ms, waits = 0, []
    for _ in range(7):
        now_ms, wait_ms = live_and_die(core, now_ms, life_ms=100)
        waits.append(wait_ms)
    assert waits == [BACKOFF_FIRST_MS * 2**n for n in range(5)] + [BACKOFF_MOST_MS] * 2
    now_ms, wait_ms = live_and_die(core, now_ms, life_ms=LONG_LIFE_MS)
    assert wait_ms == BACKOFF_FIRST_MS
    assert core.lives == 9


def test_an_end_before_the_cluster_was_formed_is_final() -> None:
    core = Supervision(restart=True)
    core.handle(ProcessEvent.START, 0)
    assert core.exited(300) == [Order(ProcessAction.GIVE_UP)]
    assert core.state is ProcessState.ENDED


def test_without_restart_an_end_is_final() -> None:
    core = Supervision(restart=False)
    core.handle(ProcessEvent.START, 0)
    core.handle(ProcessEvent.READY, 100)
    core.formed()
    assert core.exited(300) == [Order(ProcessAction.GIVE_UP)]


def test_stopping_asks_first_and_kills_when_time_is_up() -> None:
    core = in_state(ProcessState.RUNNING)
    assert core.handle(ProcessEvent.STOP, 0) == [
        Order(ProcessAction.TERMINATE),
        Order(ProcessAction.ARM_KILL, TERMINATE_MS),
    ]
    assert core.handle(ProcessEvent.TIMER, TERMINATE_MS) == [Order(ProcessAction.KILL)]
    assert core.exited(TERMINATE_MS + 5) == []


def test_a_second_stop_request_kills_the_process() -> None:
    core = in_state(ProcessState.RUNNING)
    core.handle(ProcessEvent.STOP, 0)
    assert core.handle(ProcessEvent.STOP, 10) == [Order(ProcessAction.DISARM), Order(ProcessAction.KILL)]
