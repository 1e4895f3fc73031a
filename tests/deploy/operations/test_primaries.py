"""Spreading primaries finds the best assignment, as trying all of them does."""

from collections import Counter
from itertools import product
from random import Random

from deploy.operations.primaries import spread
from tests.support.seeds import seeds


def loads(machines):
    return sorted(Counter(machines).values(), reverse=True)


def test_the_result_is_the_most_even_one_and_stays():
    for seed in seeds(300):
        rng = Random(seed)
        machines = "abcde"[: rng.randint(3, 5)]
        choices = {str(shard): rng.sample(machines, rng.randint(1, 3)) for shard in range(rng.randint(1, 7))}
        after = spread({shard: min(each) for shard, each in choices.items()}, choices)
        assert all(after[shard] in choices[shard] for shard in choices), seed
        assert loads(after.values()) == min(map(loads, product(*choices.values()))), seed
        assert spread(after, choices) == after, seed
