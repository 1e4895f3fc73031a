"""Asks the operator whether to go on, while the command's other tasks keep running."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING

import trio

from client.inspection.finding import Finding

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter


async def is_accepted(
    reporter: InteractiveReporter,
    findings: Sequence[Finding],
    stop: trio.Event,
    *,
    has_warned: bool = False,
    agreed: Collection[Finding] = (),
) -> bool:
    """`InteractiveReporter.accepts` for a command that handles Ctrl-C by `stop`, which then means no.

    Args:
        has_warned: the command has warned that the data may not fit, so it asks even without `findings`.
        agreed: what the user has accepted already, with the plan of a larger command.
    """
    findings = [each for each in findings if each not in agreed]
    if not findings and not has_warned:
        return True
    for each in findings:
        reporter.warn(str(each))

    answers: list[bool] = []
    goes_on = partial(reporter.goes_on, destroys=has_warned or any(each.destroys for each in findings))

    async def ask() -> None:
        answers.append(await trio.to_thread.run_sync(goes_on, abandon_on_cancel=True))
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        await stop.wait()
        nursery.cancel_scope.cancel()
    return any(answers)
