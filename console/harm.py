"""Warns of what a change would evict, refuse or lock out, whichever way the user has asked for it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from client.errors import Failed
from client.inspection.cluster_view import ClusterView, missing_shards
from client.inspection.node_view import Views
from console.actions import ActionFailed, ConfirmedAction
from console.scaling import wanted_shape
from console.text import warnings
from deploy.advice.parameter_checks import check_parameters
from deploy.advice.unknown_users import unknown_users_in
from deploy.local.reshaping import foresee
from deploy.operations.namespaces import check_quotas, read_definitions
from deploy.operations.rebalancing import room_warning
from deploy.operations.roles import planned_nodes
from deploy.spec.settings import SharedSettings
from node.config.namespace_definitions import parse_definition
from node.config.parameter_kinds import BadValue


async def harm_of_action(
    name: str, fields: Mapping[str, str], action: ConfirmedAction, members: Views
) -> str:
    """The warnings for a button of the cluster, whether it is managed or not."""
    if name == "parameter":
        return await _of_settings([f"{fields['name']}={fields.get('value', '')}"], members)

    views, moves = list(ClusterView.of(members).nodes.values()), action.moves
    if name == "scale" and not action.warned and any(each.owned for each in views):
        _, moves = foresee(planned_nodes(views), wanted_shape(fields))
    if not moves:
        return ""
    found = await room_warning(planned_nodes(views), moves, views)
    return warnings(filter(None, [found, _unchecked(members)]))


async def harm_of_command(words: Sequence[bytes], members: Views) -> str:
    """The warnings for a typed command.

    Raises:
        ActionFailed: a namespace's definition is invalid, or the others cannot be read.
    """
    texts = [word.decode(errors="surrogateescape") for word in words]
    command, rest = " ".join(texts[:2]).upper(), texts[2:]
    if command == "CONFIG SET":
        return await _of_settings(list(map("=".join, zip(rest[::2], rest[1::2], strict=False))), members)

    shards = ClusterView.of(members).shards()
    if command not in ("NAMESPACE SET", "NAMESPACE DEL") or not rest or not shards:
        return ""
    try:
        new = parse_definition(rest) if command == "NAMESPACE SET" else None
        return warnings(await check_quotas(members, await read_definitions(shards), rest[0], new))
    except (BadValue, Failed) as error:
        raise ActionFailed(str(error)) from None


async def _of_settings(settings: Sequence[str], members: Views) -> str:
    values = SharedSettings(settings).parameters
    found = [*await check_parameters(members, values), *await unknown_users_in(members, values)]
    return warnings(filter(None, [*found, _unchecked(members)]))


def _unchecked(members: Views) -> str:
    missing = missing_shards(members)
    return missing and f"{missing} The effect on them is unknown"
