"""deploy/local/supervision.py: the pauses between the runs of a process."""

from deploy.local.supervision import BACKOFF_FIRST_MS, BACKOFF_MOST_MS, LONG_LIFE_MS, Backoff


def test_backoff_doubles_up_to_its_limit_and_forgives_after_a_long_life() -> None:
    backoff = Backoff()
    waits = [backoff.pause_ms(LONG_LIFE_MS - 1) for _ in range(7)]

    assert waits == [BACKOFF_FIRST_MS * 2**n for n in range(5)] + [BACKOFF_MOST_MS] * 2
    assert backoff.pause_ms(LONG_LIFE_MS) == BACKOFF_FIRST_MS


def test_hurrying_skips_only_the_first_pause() -> None:
    backoff = Backoff()
    waits = [backoff.pause_ms(life_ms, hurries=True) for life_ms in (100, 100, LONG_LIFE_MS)]

    assert waits == [0, 2 * BACKOFF_FIRST_MS, 0]
