"""The throttle beside a model of writers and one reader, a millisecond at a time."""

from __future__ import annotations

import random
from dataclasses import dataclass, field

import pytest

from node.replication.write_throttle import STALL_MS, WAIT_MS_MAX, Lag, WriteThrottle
from tests.support.seeds import seeds

LIMIT_BYTES = 256 << 20


@dataclass
class Model:
    """Rates are in bytes per ms. The throttle is asked only when it has said so."""

    write_rate: int
    read_rate: int
    snapshot_ms: int
    settle_ms: int = 0
    must_finish: bool = False
    throttle: WriteThrottle = field(default_factory=WriteThrottle)
    now_ms: int = 0
    offset: int = 0
    read_bytes: int = 0
    worked_ms: int = 0
    wait_ms: int = 0
    longest_wait_ms: int = 0

    @property
    def streams(self) -> bool:
        return self.worked_ms >= self.snapshot_ms + self.settle_ms

    @property
    def behind_bytes(self) -> int:
        return self.offset - self.read_bytes

    def step(self, *, frozen: bool = False) -> None:
        throttle, streamed = self.throttle, self.streams
        self.now_ms += 1
        self.wait_ms = self.wait_ms + 1 if throttle.holds else 0
        self.longest_wait_ms = max(self.longest_wait_ms, self.wait_ms)
        self.offset += 0 if throttle.holds else self.write_rate
        if not frozen:
            self.worked_ms += 1
            self.read_bytes += min(self.read_rate, self.behind_bytes) if streamed else 0
        if throttle.holds or self.offset >= throttle.check_offset or streamed != self.streams:
            copied = None if self.streams else min(1.0, self.worked_ms / self.snapshot_ms)
            taken_bytes = self.read_bytes if self.streams else self.worked_ms
            lag = Lag("the reader", self.behind_bytes, taken_bytes, copied, self.must_finish)
            throttle.decide({1: lag}, limit_bytes=LIMIT_BYTES, offset=self.offset, now_ms=self.now_ms)


@pytest.mark.parametrize("seed", seeds(8))
def test_a_reader_that_makes_progress_catches_up(seed: int) -> None:
    rng = random.Random(seed)
    model = Model(
        write_rate=rng.choice([130_000, 400_000, 2_000_000]),
        read_rate=rng.choice([60_000, 130_000, 500_000]),
        snapshot_ms=rng.choice([3_000, 10_000]),
        settle_ms=rng.choice([0, 4_000]),
        must_finish=rng.random() < 0.5,
    )
    while not (model.streams and model.behind_bytes <= LIMIT_BYTES // 1024):
        model.step()
        assert model.behind_bytes <= LIMIT_BYTES
        assert model.now_ms < 30_000
    assert 0 < model.longest_wait_ms <= WAIT_MS_MAX
    assert model.offset > LIMIT_BYTES * 3 // 4, "writers got the room that there was"
    assert model.throttle.activation_count == 1


@pytest.mark.parametrize("must_finish", [False, True])
def test_light_writers_never_wait(must_finish: bool) -> None:
    model = Model(write_rate=20_000, read_rate=100_000, snapshot_ms=4_000, must_finish=must_finish)
    for _ in range(10_000):
        model.step()
    assert (model.throttle.waited_ms, model.behind_bytes) == (0, 0)


def test_a_slot_move_does_not_keep_a_steady_lag() -> None:
    model = Model(write_rate=100_000, read_rate=100_000, snapshot_ms=500, must_finish=True)
    for _ in range(3_000):
        model.step()
    assert model.behind_bytes <= LIMIT_BYTES // 512


@pytest.mark.parametrize("frozen_from_ms", [0, 1_500, 3_500])
def test_a_frozen_reader_slows_nobody_for_a_second(frozen_from_ms: int) -> None:
    model = Model(write_rate=400_000, read_rate=50_000, snapshot_ms=3_000)
    for _ in range(frozen_from_ms):
        model.step()
    while model.behind_bytes <= LIMIT_BYTES:
        model.step(frozen=True)
        assert not model.throttle.holds or model.now_ms <= frozen_from_ms + STALL_MS + 50


def test_a_reader_that_only_trickles_does_not_stop_the_writers() -> None:
    model = Model(write_rate=1_000_000, read_rate=1, snapshot_ms=1)
    for _ in range(5_000):
        model.step()
    assert model.longest_wait_ms == WAIT_MS_MAX


@pytest.mark.parametrize(
    ("good", "slow", "holds"),
    [
        ({}, {}, False),
        ({"is_member": True}, {"is_member": True, "copied": 0.5}, False),
        ({"is_member": True}, {}, False),
        ({}, {"is_member": True}, True),
        ({"copied": 0.5}, {}, True),
        ({}, {"must_finish": True}, True),
        ({"must_finish": True}, {}, True),
    ],
)
def test_writers_wait_only_for_a_reader_that_no_other_stands_in_for(good, slow, holds) -> None:
    throttle = WriteThrottle()
    lags = {1: Lag("good", 0, 1, **good), 2: Lag("slow", LIMIT_BYTES - 1, 1, **slow)}
    throttle.decide(lags, limit_bytes=LIMIT_BYTES, offset=5, now_ms=10)
    assert throttle.holds == throttle.is_near == holds


def test_a_replica_gets_a_tenth_of_the_time_however_often_it_reconnects() -> None:
    throttle, waited_ms = WriteThrottle(), []
    for now_ms in range(0, 30_000, 10):
        lags = {now_ms // 700: Lag("slow", LIMIT_BYTES - 1, now_ms)}
        throttle.decide(lags, limit_bytes=LIMIT_BYTES, offset=now_ms, now_ms=now_ms, patience_ms=1_000)
        waited_ms.append(throttle.waited_ms)
    assert waited_ms[400::500] == [1_000, 1_000, 2_000, 2_000, 3_000, 3_000]


def test_the_slowest_needed_reader_decides_until_it_is_gone() -> None:
    throttle = WriteThrottle()
    fast, slow = Lag("fast", 0, 1), Lag("slow", LIMIT_BYTES - 1, 1)
    throttle.decide({1: fast, 2: slow}, limit_bytes=LIMIT_BYTES, offset=5, now_ms=10, replicas_needed=2)
    assert (throttle.holds, throttle.waits_for(10)) == (True, "slow")
    throttle.decide({1: fast}, limit_bytes=LIMIT_BYTES, offset=5, now_ms=17)
    assert (throttle.holds, throttle.waited_ms, throttle.waits_for(2_000)) == (False, 7, "")
    assert throttle.check_offset == 5 + LIMIT_BYTES // 32 + 1
    throttle.decide({}, limit_bytes=LIMIT_BYTES, offset=5, now_ms=18)
    assert throttle.check_offset == 0
