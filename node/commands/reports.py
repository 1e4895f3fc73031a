"""Runs the handlers of reports, which monitoring asks for while applications wait."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.engine.memory.checkpoints import is_halted
from node.engine.requests.reply import ROUTER_NAME, Reply
from node.engine.requests.steps import Steps, at_once, in_slices

if TYPE_CHECKING:
    from node.engine.requests.session import Session


def report(session: Session, steps: Steps[Reply], *, may_be_long: bool = False) -> Reply:
    """A handler's result: the reply of these steps, between which other clients are served.

    A halt has few turns for steps. On a router's shared connection, they would only make the requests behind
    the report wait longer.

    Args:
        may_be_long: clients decide its length. At once, without a checkpoint, it could outlast the lease.
    """
    if is_halted() or (session.name == ROUTER_NAME and not may_be_long):
        return at_once(steps)
    return session.reply_in_steps(in_slices(steps))
