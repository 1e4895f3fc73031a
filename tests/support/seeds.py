"""The seeds of tests whose assertions hold for every seed. pytest's `--seed N` gives them new ones."""

offset = 0  # tests/plugins/seed.py sets it before any test file is imported


def seeds(count: int, first: int = 0) -> range:
    """`count` seeds in a row. Without `--seed`, they begin at `first`."""
    return range(offset + first, offset + first + count)


def one_seed(usual: int) -> int:
    """`usual` without `--seed`, and another seed with it."""
    return offset + usual


def timed_seeds(count: int) -> list[tuple[int, bool]]:
    """The usual seeds and the new ones, each with whether it is usual. Only those must keep a time bound."""
    return [(seed, seed < count) for seed in sorted({*range(count), *seeds(count)})]
