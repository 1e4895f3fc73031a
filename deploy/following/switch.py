"""Runs the switch (switch_core.py) over real connections."""

from __future__ import annotations

import math
from random import Random

import trio

from client.errors import Failed
from client.resp import Reply
from deploy.following.actions import (
    Action,
    Choose,
    Compare,
    Core,
    Done,
    Expired,
    Inspect,
    Request,
    Send,
    Sleep,
    Survey,
)
from deploy.following.check import before_switch
from deploy.following.sample import choose, differences
from deploy.following.side import Side, for_each, survey
from deploy.following.switch_core import SwitchCore, Switched, SwitchOptions


async def switch(source: Side, follower: Side, options: SwitchOptions) -> Switched:
    """Makes `follower` take the writes, and leaves `source` fenced. See SwitchCore."""
    return await run(SwitchCore(source, follower, options, Random()))


async def run[T](core: Core[T]) -> T:
    """Performs a core's actions. On cancellation, the core gets one Failed and then runs to its end.

    Raises:
        Failed: the core's.
    """
    outcome: object = None
    cancelled: trio.Cancelled | None = None
    try:
        while not isinstance(action := core.step(outcome, int(trio.current_time() * 1000)), Done):
            outcome = Expired("the time is up")
            deadline = math.inf if core.deadline_ms is None else core.deadline_ms / 1000
            try:
                with trio.CancelScope(deadline=deadline, shield=cancelled is not None):
                    outcome = await _perform(action)
            except Failed as error:
                outcome = error
            except trio.Cancelled as error:
                cancelled, outcome = error, Failed("it was interrupted")
        return action.result
    finally:
        if cancelled is not None:
            raise cancelled


async def _perform(action: Action) -> object:
    match action:
        case Survey(side, ascend):
            return await survey(side, ascend=ascend)
        case Send(side, requests):
            return await for_each(requests, lambda request: _exchange(side, request))
        case Sleep(duration_ms):
            await trio.sleep(duration_ms / 1000)
            return None
        case Inspect(old, new):
            return await before_switch(old, new)
        case Choose(old, count):
            return await choose(old, count)
        case Compare(old, new, keys):
            return await differences(old, new, keys)


async def _exchange(side: Side, request: Request) -> list[Reply] | Failed:
    try:
        return await side.pipeline(request.address, request.commands, request.then)
    except Failed as error:
        return error
