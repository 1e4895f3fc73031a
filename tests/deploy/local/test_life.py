"""deploy/local/life.py: the rules that hold for every order of events."""

from itertools import accumulate, pairwise, product

import pytest

from deploy.local.life import LifeEvent, Stage, next_stage


@pytest.mark.parametrize("origin", [Stage.CREATING, Stage.STARTING, Stage.ADOPTING])
def test_only_a_second_ctrl_c_kills_and_no_stage_returns(origin):
    for events in product(set(LifeEvent) - {LifeEvent.REFUSED}, repeat=5):
        stages = list(accumulate(events, next_stage, initial=origin))
        is_insisted = events.count(LifeEvent.INTERRUPT) > 1 and Stage.LEAVING not in stages
        assert (stages[-1] is Stage.KILLING) == is_insisted, events
        assert stages[-1].is_ending == (LifeEvent.STOP in events or LifeEvent.INTERRUPT in events), events

        entered = [origin, *(after for before, after in pairwise(stages) if after is not before)]
        assert len(entered) == len(set(entered)), events
        assert Stage.CREATING not in entered[1:]


@pytest.mark.parametrize("stage", Stage)
def test_a_refusal_undoes_only_a_stop_that_does_not_kill(stage):
    is_undone = stage in (Stage.STOPPING, Stage.INTERRUPTED)
    assert next_stage(stage, LifeEvent.REFUSED) is (Stage.SERVING if is_undone else stage)
