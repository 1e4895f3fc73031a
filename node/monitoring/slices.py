"""Runs the steps of a report in a trio task."""

import trio

from node.engine.requests.steps import Steps, in_slices


async def run_in_slices[T](steps: Steps[T]) -> T:
    """Returns the result of the steps. Clients are served between the slices."""
    slices = in_slices(steps)
    try:
        while True:
            await trio.lowlevel.checkpoint()  # first, because the caller has used some of this turn
            next(slices)
    except StopIteration as end:
        result: T = end.value
        return result
    finally:
        steps.close()  # at once after a cancellation, and not when the collector finds them
