"""A healed cut begins a timeout anew, but a link that keeps healing cannot hold a request for ever."""

from types import SimpleNamespace

import pytest

from router.proxy.wait_clock import WaitClock

TIMEOUT_MS, BEGAN_MS, TICK_MS = 10_000, 1_000, 100


@pytest.mark.parametrize(
    ("heals_ms", "limit_ms", "ends_ms"),
    [
        ([], None, 10_000),
        ([-500], None, 10_000),
        ([7_500], None, 17_500),
        (range(0, 99_000, 2_000), None, 20_000),
        ([25_000], 30_000, 55_000),
        (range(0, 99_000, 2_000), 30_000, 60_000),
    ],
)
def test_heals_at_most_double_a_wait(heals_ms, limit_ms, ends_ms):
    engine = SimpleNamespace(monotonic_now_ms=0, paused=False)
    clock = WaitClock(engine, lambda: TIMEOUT_MS)

    while clock.waited_ms(BEGAN_MS, limit_ms=limit_ms) < (limit_ms or TIMEOUT_MS):
        engine.monotonic_now_ms += TICK_MS
        if engine.monotonic_now_ms - BEGAN_MS in heals_ms:
            clock.note_heal()

    assert engine.monotonic_now_ms - BEGAN_MS == ends_ms
