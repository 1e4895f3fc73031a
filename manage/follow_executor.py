"""Executes the steps of global datastores and migrations, with the code of `grapevine follow`."""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from typing import Final

import trio

from client.errors import Failed
from client.slot_moves import Progress, move_slots
from client.tls import trusting
from client.topology import BadView
from deploy.following.acceptance import accepting
from deploy.following.check import check
from deploy.following.follower import promote, read_progress, start
from deploy.following.left_behind import list_left_behind
from deploy.following.side import Layout, Side, survey
from deploy.following.switch import switch
from deploy.following.switch_core import SwitchOptions, Undecided
from deploy.local.access.tls_files import ca_file
from deploy.local.reshaping import nodes_of
from deploy.operations.rebalancing import see
from deploy.spec.plan import ClusterPlan
from manage.following import ACCEPT_TAG
from manage.groups import login_of
from manage.observed_group import ObservedGroup
from manage.settings import ManagerSettings
from manage.steps import CheckSource, Follow, FollowStep, Rebalance, Source, StepOutcome, Switch, TakeWrites
from node.slots.slot_balance import plan_moves

LEFT_BEHIND_EVENTS_MAX: Final = 50  # the last lines, which end with the count


def _side(source: Source, settings: ManagerSettings) -> Side:
    if isinstance(source, tuple):
        return Side(source)  # an outside server must never get the manager's password
    endpoint = source.router_address(source.endpoints.primary if source.endpoints else source.router_port)
    side = Side((endpoint, *map(source.address_of, source.node_ports)), login_of(source, settings))
    ca = ca_file(source.directory)
    return replace(side, tls=trusting(str(ca)), ca_file=str(ca)) if ca.exists() else side


async def with_link(plan: ClusterPlan, observed: ObservedGroup, settings: ManagerSettings) -> ObservedGroup:
    """Adds the state of a following group's link."""
    try:
        progress = await read_progress(await survey(_side(plan, settings)))
    except Failed as error:
        return replace(observed, link_error=str(error))
    return replace(observed, in_sync=progress.in_sync, link_error="; ".join(progress.errors))


async def perform_follow_step(step: FollowStep, settings: ManagerSettings, reporter: Progress) -> StepOutcome:
    """Raises Failed if the step should be repeated."""
    group = await survey(_side(step.plan, settings))
    match step:
        case CheckSource():
            return await _check(group, step, settings)
        case Follow():
            try:
                await start(
                    group,
                    await survey(_side(step.source, settings)),
                    replace=step.replace,
                    accepted=step.accept,
                    skip_types=step.skip_types,
                )
            except Failed as error:  # a primary group will return, and an outside server may not
                return StepOutcome(str(error), final=isinstance(step.source, tuple))
        case Switch():
            return await _switch(group, step, settings)
        case TakeWrites():
            return StepOutcome(notes=tuple(await promote(group)))
        case Rebalance():
            views = await see(group.primaries[0].address)
            nodes = nodes_of(dict(enumerate(views.values())), {})
            owned = {node.id: node.slots for node in nodes if node.slots}
            addresses = {view.id: address for address, view in views.items()}
            await move_slots(plan_moves(owned, list(owned), None), addresses, reporter, trio.Event())
    return StepOutcome()


async def _check(group: Layout, step: CheckSource, settings: ManagerSettings) -> StepOutcome:
    try:
        source = await survey(_side(step.source, settings))
        findings = await check(
            group, source, replace=step.replace, way_back=False, users=False, skip_types=step.skip_types
        )
    except (Failed, BadView) as error:
        return StepOutcome(str(error), final=True)
    findings, lines = accepting(findings, step.accept), deque[str](maxlen=LEFT_BEHIND_EVENTS_MAX)
    await list_left_behind(source, step.skip_types, lines.append)
    notes = (*(f"Warning: {each.text}" for each in findings if not each.blocks), *lines)
    problems = "; ".join(f"{each.text} [{each.name}]" for each in findings if each.blocks)
    hint = f". To go on regardless, put the names in brackets into the group's tag {ACCEPT_TAG}"
    return StepOutcome(problems and problems + hint, final=True, notes=notes)


async def _switch(group: Layout, step: Switch, settings: ManagerSettings) -> StepOutcome:
    if (await read_progress(group)).newest.mode == "none":  # an earlier attempt got through
        return StepOutcome()
    try:
        done = await switch(_side(step.source, settings), group.side, SwitchOptions(accept=step.accept))
    except Failed as error:
        return StepOutcome(str(error), final=not isinstance(error, Undecided))
    paused = f"Writers were paused for {done.pause_ms:.0f} ms"
    return StepOutcome(notes=(paused, *(f"Warning: {text}" for text in done.warnings)))
