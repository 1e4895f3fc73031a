"""The restarts with which a group turns to TLS."""

import pytest

from client.call import Refused
from manage.encryption import _wait_healthy
from manage.observed_group import ObservedGroup


async def test_no_process_restarts_while_a_replica_could_not_take_over(autojump_clock) -> None:
    async def observe() -> ObservedGroup:
        return ObservedGroup(running=True, troubles=(), unfit=("a replica cannot write its files",))

    with pytest.raises(Refused, match="cannot write its files"):
        await _wait_healthy(observe)
