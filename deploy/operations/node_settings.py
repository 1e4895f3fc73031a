"""Reads, sets and resets the parameters of a stand-alone node, which keeps them in its configuration file."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.node_view import NodeView
from client.settings import check_at, keep_at_node, values_at
from deploy.advice.parameter_checks import check_parameters
from deploy.operations.settings import SECRET
from node.config.config import describe_unknown
from node.config.parameter_kinds import BadValue
from node.config.redis_conf import BY_ANY_NAME, EVERY_PARAMETER

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter


async def read_node_settings(node: NodeView, names: Sequence[str]) -> dict[str, str]:
    """These parameters, or all that differ from their defaults. Raises Failed."""
    values = await values_at(node)
    names = names or sorted(
        each.name
        for each in EVERY_PARAMETER
        if each.name in values and values[each.name] != each.kind.show(each.default)
    )
    return {name: SECRET if BY_ANY_NAME[name].secret else values.get(name, "") for name in names}


def change_node_settings(
    node: NodeView,
    pairs: Sequence[tuple[str, str]],
    resets: Sequence[str],
    reporter: InteractiveReporter,
    *,
    dry_run: bool,
) -> int:
    """As `change_settings`."""
    values = _as_shown([*pairs, *((name, None) for name in resets)])
    trio.run(check_at, node.address, values)
    if not reporter.accepts(trio.run(check_parameters, {node.address: node}, values)):
        return 1

    verb, names = "set" if pairs else "reset", ", ".join(values)
    if dry_run:
        reporter.note(f"would {verb} {names}: the node does not refuse that")
        return 0

    caveats = trio.run(keep_at_node, node.address, verb.upper(), [*chain(*pairs), *resets])
    file = node.info.get("config_file")
    reporter.note(f"the node has {verb} {names}" + (f", also in {file}" if file else ""))
    for name, caveat in caveats.items():
        reporter.warn(f"{name}: {caveat}")
    return 0


def _as_shown(changes: Sequence[tuple[str, str | None]]) -> Mapping[str, str | None]:
    """By the parameters' main names, and as CONFIG GET would show the values. Raises Failed."""
    values = {}
    for name, text in changes:
        row = BY_ANY_NAME.get(name.lower())
        if row is None:
            raise Failed(describe_unknown(name))
        try:
            values[row.name] = None if text is None else row.kind.show(row.kind.parse(text, row.default))
        except BadValue as reason:
            raise Failed(f"{name}: {reason}") from None
    return values
