"""Moves the primaries off a machine, and checks that the cluster can do without it.

A drain leaves no mark in the cluster, so there is nothing to undo. The machine's nodes stay replicas, and may
still take over if another machine fails.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.finding import Finding
from client.topology import Address
from deploy.advice.parameter_checks import check_parameters
from deploy.machines.survey import Survey, survey_when_ready
from deploy.operations.consent import is_accepted
from deploy.operations.failovers import fail_over
from deploy.operations.primaries import failovers_to_drain, successors_of

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter


async def drain(
    address: Address, machine: str, reporter: InteractiveReporter, stop: trio.Event, *, dry_run: bool
) -> int:
    """Returns 0 when the machine has no primary, and 1 if the user declines.

    Raises:
        Failed: a shard needs the machine, or a failover does not succeed.
        Interrupted: `stop` was set.
    """
    found = await survey_when_ready(address, machine, reporter, stop)
    if not found.here:
        reporter.note(f"{machine} is down, and has no primary. If it is lost, run grapevine remove {machine}")
        return 0
    stuck = [str(each.address) for each in found.here if each.owned and not successors_of(each, found.views)]
    if stuck:
        raise Failed(
            f"no replica on another machine can take over from {', '.join(stuck)},"
            " so nothing has changed. Add one (grapevine scale --replicas 1), or check replica-priority"
        )
    findings = [
        Finding(f"while {machine} is off, {each}")
        for each in (*await _check_writes(found), *_check_votes_and_routers(found))
    ]
    if not await is_accepted(reporter, findings, stop):
        return 1
    await fail_over(
        failovers_to_drain(found.views, found.here[0].place.machine), reporter, stop, dry_run=dry_run
    )
    if dry_run:
        reporter.note(f"{machine} would have no primary")
        return 0
    if any(each.owned for each in (await survey_when_ready(address, machine, reporter, stop)).here):
        raise Failed(f"another failover has given {machine} a primary: run the command again")
    advice = "mind the warnings before you shut it down" if findings else "you can shut it down"
    reporter.note(f"{machine} has no primary: {advice}. When it is back, run grapevine rebalance")
    return 0


async def _check_writes(found: Survey) -> list[Finding]:
    """The shards that would have too few copies to take writes."""
    findings = []
    for primary in (each for each in found.views if each.owned):
        copies = sum(primary.id in (each.id, each.primary_id) for each in found.elsewhere)
        findings += await check_parameters({primary.address: primary}, {}, replicas=copies - 1)
    return findings


def _check_votes_and_routers(found: Survey) -> Iterator[Finding]:
    votes = sum(each.number("grapevine_is_voter") for each in found.elsewhere)
    if 2 * votes <= (voters := max(each.number("grapevine_voters") or each.voters for each in found.views)):
        yield Finding(
            f"{votes} of {voters} voters are no majority, unless its processes hand over their votes: stop"
            " them in order, and do not cut the power"
        )
    if found.has_all_routers:
        yield Finding("no router serves clients")
