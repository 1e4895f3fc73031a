"""Which restarts fit into a container. The sizes are those of real drop-ins."""

from dataclasses import replace
from itertools import product

import pytest

from deploy.launch.footprint import Footprint
from deploy.local.orders import Forking
from deploy.operations.restart_memory import Situation
from node.version import GRAPEVINE_VERSION

MB = 1 << 20


def drop_in(limit_mb, data_mb, version="0.13.0", forking=Forking.OUTDATED, *, evicts=True):
    """With a replica, and the command in its container."""
    other_mb, forked_count = (180, 0) if forking is Forking.NONE else (140, 3)
    now = Footprint((data_mb * MB,) * 2, other_mb * MB, evicts)
    return Situation(limit_mb * MB, now, 40 * MB, [version] * 3, forked_count, forking, evicts)


@pytest.mark.parametrize(
    ("found", "rolling", "cold"),
    [
        (drop_in(320, 20), True, True),
        (drop_in(320, 42), False, True),
        (drop_in(320, 52), False, True),
        (drop_in(320, 60, evicts=False), False, True),
        (drop_in(320, 64, evicts=False), False, False),
        (drop_in(320, 52, GRAPEVINE_VERSION), False, True),  # a library was upgraded
        (drop_in(256, 1), True, True),
        (drop_in(200, 1), False, True),  # the kernel would kill a process
    ],
)
def test_the_ways_that_fit(found, rolling, cold):
    assert (found.fits_rolling(), found.fits_cold()) == (rolling, cold)


def test_a_restart_that_adds_nothing_passes_in_an_overfull_container():
    assert drop_in(256, 60, GRAPEVINE_VERSION, Forking.CURRENT).fits_rolling()
    assert drop_in(256, 60, forking=Forking.CURRENT).fits_rolling()
    assert replace(drop_in(256, 60, GRAPEVINE_VERSION), forked_count=0).fits_rolling()


def test_the_advised_limit_is_enough():
    for data_mb, version, forking, evicts in product(
        (0, 10, 60, 900, 50_000), ("0.13.0", GRAPEVINE_VERSION), Forking, (False, True)
    ):
        found = drop_in(200, data_mb, version, forking, evicts=evicts)
        assert replace(found, limit_bytes=found.enough_bytes()).fits_rolling(), found
