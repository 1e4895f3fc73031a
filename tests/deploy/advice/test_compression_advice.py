"""The sentences of `advise` about compression."""

import pytest

from deploy.advice.compression import forecast
from deploy.advice.hit_ratio import Measured, Point


def measured(*hit_ratios):
    curve = [Point(part, part, each) for part, each in zip((25, 50, 100, 200, 400), hit_ratios, strict=True)]
    return Measured(10_000, 1_000, 0, 600, hit_ratios[2], curve, {}, 100, 0, None)


RISING, FLAT = measured(0.5, 0.6, 0.7, 0.8, 0.9), measured(0.7, 0.7, 0.7, 0.7, 0.7)


@pytest.mark.parametrize(("factor", "hits"), [(2**0.5, 0.75), (2, 0.8), (2**1.5, 0.85), (4, 0.9)])
def test_the_hits_lie_on_the_curve(factor, hits):
    assert forecast(factor, RISING).hit_ratio == pytest.approx(hits)


def test_it_promises_no_more_than_is_known():
    assert forecast(1.05, RISING).sentence == "Compression would not pay for these values."
    assert forecast(2.3, None).sentence == "Compression would hold 2.3 times the keys."
    assert forecast(2.3, FLAT).sentence == "Compression would hold 2.3 times the keys, but hit no more often."
