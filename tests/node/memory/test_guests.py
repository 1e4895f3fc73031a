"""A command in the nodes' container lowers no ceiling, and fits even when they are full."""

import pytest

from node.memory.budget import Budget, Usage
from node.memory.guests import ROOM_BYTES

MB = 1 << 20


@pytest.mark.parametrize("limit_mb", [256, 512, 4096])
@pytest.mark.parametrize("has_maxmemory", [False, True])
def test_a_guest_fits_beside_a_full_node(limit_mb, has_maxmemory):
    budget = Budget(limit_mb * MB, has_maxmemory=has_maxmemory, guest_room_bytes=ROOM_BYTES)
    keys = budget.free_bytes(Usage(outside=80 * MB))

    for guest_bytes, lack_bytes in ((0, 0), (ROOM_BYTES, 0), (ROOM_BYTES + MB, MB)):
        budget.guest_bytes = guest_bytes
        usage = Usage(keys=keys, outside=80 * MB + guest_bytes)
        assert budget.limits(usage).data == keys - lack_bytes
        assert not budget.at_brink(usage)
