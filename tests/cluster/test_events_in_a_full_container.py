"""In a well-filled container, no save, full sync or stop costs a write or a process, whatever clients do."""

import pytest

from tests.cluster.full_container.cases import Killed, draw_case, play
from tests.cluster.full_container.servers import PEER, DropIn, Peer
from tests.support.peers import needs
from tests.support.seeds import seeds

pytestmark = [pytest.mark.slow, pytest.mark.long, needs(PEER), pytest.mark.parametrize("seed", seeds(5))]


def test_a_drop_in_keeps_its_promises(seed):
    play(draw_case(seed), DropIn)


@pytest.mark.oracle
def test_redis_agrees_with_the_model_unless_it_is_killed(seed, record_property):
    try:
        play(draw_case(seed), Peer)
    except Killed as killed:
        record_property("killed", killed.__notes__[0])
        print("the kernel has killed", killed.__notes__[0])
