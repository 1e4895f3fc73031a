"""node/lifecycle/signals.py: an error that a user can mend comes as one line, however deep it was wrapped."""

import pytest
import trio

from node.lifecycle.signals import run_to_end
from tests.node.persistence.parts import Lasting
from tests.support.processes import has_loaded
from tests.support.waiting import wait_until


class MendableError(Exception):
    pass


async def deep(error: Exception, depth: int) -> int:
    if depth == 0:
        raise error
    async with trio.open_nursery() as nursery:
        nursery.start_soon(deep, error, depth - 1)
    return 0


@pytest.mark.parametrize("depth", range(4))
def test_what_can_be_mended_comes_as_itself(depth: int) -> None:
    with pytest.raises(MendableError, match=r"^one line$") as found:
        run_to_end(deep, MendableError("one line"), depth, mendable=(MendableError,))
    assert found.value.__suppress_context__ or depth == 0


def test_anything_else_keeps_its_story() -> None:
    with pytest.raises(BaseExceptionGroup):
        run_to_end(deep, RuntimeError("a bug"), 2, mendable=(MendableError,))


@pytest.mark.slow
@pytest.mark.extended
def test_repeated_sigterms_do_not_change_the_exit_status(tmp_path):
    with Lasting(tmp_path) as node:
        process = node.spawn()
        process.wait_ready(lambda: has_loaded(node.port))
        wait_until(lambda: process.terminate() or process.poll() is not None)

        assert process.returncode == 0
