"""Which copy of a cluster's file may change the cluster."""

from random import Random

import pytest

from deploy.apply.generations import Generation, Standing, following, is_majority, newest, standing

FIRST, SECOND, RIVAL = Generation("c", 1, "a"), Generation("c", 2, "b"), Generation("c", 2, "z")
OTHER = Generation("other", 9, "x")


@pytest.mark.parametrize(
    ("own", "held", "expected"),
    [
        (None, [], Standing.CURRENT),
        (SECOND, [], Standing.CURRENT),
        (SECOND, [FIRST, SECOND], Standing.CURRENT),
        (SECOND, [FIRST, FIRST], Standing.CURRENT),
        (SECOND, [SECOND, OTHER], Standing.CURRENT),
        (FIRST, [Generation("c", 3, "a")], Standing.CURRENT),
        (FIRST, [FIRST, FIRST, SECOND], Standing.OLDER),
        (RIVAL, [RIVAL, SECOND, SECOND], Standing.OLDER),
        (None, [FIRST], Standing.OLDER),
        (OTHER, [FIRST], Standing.FOREIGN),
        (None, [FIRST, OTHER], Standing.FOREIGN),
    ],
)
def test_a_copy_stands_against_the_newest_generation_of_its_cluster(own, held, expected):
    assert standing(own, held) is expected


def test_a_workstation_without_a_directory_fetches_one_if_there_is_one():
    assert standing(None, [FIRST], has_directory=False) is Standing.ABSENT
    assert standing(None, [], has_directory=False) is Standing.CURRENT


def test_only_other_content_begins_a_generation():
    assert following(None, [], 0, "a", "c") == FIRST
    assert following(FIRST, [FIRST], 1, "a", "unused") == FIRST
    assert following(FIRST, [FIRST], 1, "b", "unused") == SECOND
    assert following(SECOND, [FIRST], 2, "b", "unused") == SECOND


def test_a_run_outbids_an_interrupted_one_whose_state_it_cannot_see():
    for digest in ("a", "z"):
        later = following(FIRST, [FIRST, FIRST], SECOND.number, digest, "unused")
        assert standing(SECOND, [SECOND, later]) is Standing.OLDER


def test_only_the_voting_hosts_make_a_majority():
    assert is_majority(["a", "b"], ["a", "b", "c"])
    assert not is_majority(["a", "app"], ["a", "b", "c"])
    assert not is_majority(["a", "b"], ["a", "b", "c", "d"])


@pytest.mark.parametrize("seed", range(50))
def test_no_run_undoes_a_change_that_its_workstation_has_not_seen(seed):
    """A copy is the set of its edits. A run reaches two or three hosts, and may end before any write."""
    random = Random(seed)
    hosts, reserved = dict.fromkeys(range(3), FIRST), dict.fromkeys(range(3), FIRST.number)
    contents = {FIRST.digest: frozenset()}
    stations = dict.fromkeys(range(3), FIRST)
    applied = frozenset()

    for edit in range(200):
        station, reached = random.randrange(3), random.sample(range(3), random.choice((2, 2, 3)))
        own, held = stations[station], [hosts[each] for each in reached]
        if standing(own, held) is Standing.OLDER:
            stations[station] = newest(own, held)
            continue

        contents[str(edit)] = contents[own.digest] | {edit}
        digest = random.choice((own.digest, str(edit)))
        generation = following(own, held, max(reserved[each] for each in reached), digest, "unused")
        writes = [
            *((reserved, each, generation.number) for each in reached),
            (stations, station, generation),
            *((hosts, each, generation) for each in reached),
        ]
        done = random.choice((len(writes), random.randrange(len(writes))))
        for place, key, value in writes[:done]:
            place[key] = value

        if done == len(writes):
            assert applied <= contents[digest]
            applied = contents[digest]
        assert standing(stations[station], [hosts[each] for each in reached]) is Standing.CURRENT
    assert applied
