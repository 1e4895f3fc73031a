"""A session without a socket."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from node.command_table import CommandSpec, command
from node.engine.requests.reply import (
    Reply,
)

OPEN = "loading stale fast"


def make(
    name: str, arity: int, handler: Callable[..., Reply] | None, flags: str = OPEN, **more: Any
) -> CommandSpec:
    return command(name, arity, flags, group="test", summary="-", since="1.0.0", handler=handler, **more)
