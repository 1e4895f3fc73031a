"""The manager does what it has accepted: see sequences/machine.py.

`make suite NAME=sequences` runs more of them, also against real groups (sequences/long_runs.py).
"""

import pytest

from tests.manage.sequences.machine import ApiSequences, run


@pytest.mark.extended
def test_the_decision_core():
    run(ApiSequences, examples=12, steps=12)
