"""A request waits for exactly those changes of state that its effect would reach."""

from itertools import product

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from router.proxy.state_changes import StateChanges

REQUESTS = {"set": True, "publish": False, "eval": True}  # whether each may write


class Client:
    """The part of the compiled client that StateChanges uses. All its requests have arrived in one piece."""

    def __init__(self):
        self.notes, self.closing, self.is_held = None, False, False
        self.command_count, self.taken_bytes, self.input_bytes = 0, 0, 100

    def go_on(self):
        self.is_held = False

    async def run(self, changes, names):
        for name in names:
            while changes.holds(self, name, REQUESTS[name]):
                self.is_held = True
                while self.is_held:  # noqa: ASYNC110
                    await trio.sleep(0.001)
            self.command_count += 1


@pytest.mark.parametrize("names", list(product(REQUESTS, repeat=2)), ids="-".join)
async def test_each_request_of_a_pipeline_waits_for_its_listeners(nursery, autojump_clock, names):
    changes = StateChanges(frozenset(), nursery.start_soon)
    of_events, of_messages, client = Client(), Client(), Client()
    changes.begin(of_events, hears_writes=True)
    changes.begin(of_messages, hears_writes=False)
    nursery.start_soon(client.run, changes, names)
    await wait_all_tasks_blocked()
    assert client.command_count == 0

    changes.forget(of_events)
    await trio.sleep(0.1)
    assert client.command_count == next((at for at, name in enumerate(names) if name != "set"), 2)

    changes.forget(of_messages)
    await trio.sleep(0.1)
    assert client.command_count == 2
