"""The sequences of `make suite NAME=sequences`. GRAPEVINE_EXAMPLES sets their number."""

from hypothesis import Phase

from tests.manage.sequences.machine import ApiSequences, RealSequences, run


def test_the_decision_core():
    run(ApiSequences, examples=300, steps=12)


def test_real_groups():
    run(RealSequences, examples=4, steps=5, phases=[Phase.generate])
