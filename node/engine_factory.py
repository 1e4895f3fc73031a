"""Builds an engine with its commands, in the same way for every kind of process.

Nodes, routers, their Sentinel ports, the simulator's nodes and the tests differ only in the command table and
in their sources of time and randomness.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from node.config.config import Config
from node.engine.compiled_commands import install_compiled
from node.engine.requests.engine import Engine
from node.recorders.meter import Meter
from node.recorders.slow_log import SlowCommands

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.engine.sockets.pump import Pump

log = logging.getLogger("grapevine.node")


def assemble_engine(
    context: object,
    commands: Iterable[CommandSpec],
    *,
    cluster: bool,
    hash_key: bytes,
    clock_ms: int,
    databases: int = 16,
    cluster_databases: int = 1,
    on_error: Callable[[BaseException], None] | None = None,
) -> Engine:
    """An empty engine that knows these commands and the compiled ones.

    Args:
        context: the node that the handlers of `commands` get. It must have the members of
            node.context.NodeContext that they use.
        cluster: whether keys of different slots are refused in one command.
        hash_key: 16 secret bytes. An attacker who knew them could choose keys that collide.
        clock_ms: Unix time.
        databases, cluster_databases: the number of databases without and with `cluster`.
        on_error: called when a handler raises unexpectedly, which is a bug. None logs the error.
    """
    engine = Engine(
        cluster=cluster,
        databases=databases,
        cluster_databases=cluster_databases,
        hash_key=hash_key,
        clock_ms=clock_ms,
    )
    engine.on_python_error = on_error or _log_broken_command
    engine.bind_context(context)
    install_compiled(engine.registry)
    for spec in commands:
        engine.add_command(spec)
    return engine


def observe(
    pump: Pump, config: Config, clock_us: Callable[[], int], now_ms: int
) -> tuple[Meter, SlowCommands]:
    """Builds the meter and the slow log of an engine [slowlog-*, latency-*].

    Args:
        clock_us: Unix time. now_ms: monotonic.
    """
    slow_commands = SlowCommands(pump, clock_us)
    slow_commands.watch(config)
    return Meter(pump.engine, now_ms), slow_commands


def _log_broken_command(error: BaseException) -> None:
    log.error("internal error in a command: %s", error, exc_info=error)
