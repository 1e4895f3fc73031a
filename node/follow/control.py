"""Carries out FOLLOW START, FENCE and STOP: checks, a vote, then confirmation by every live node.

A switch takes a ticket at the follower, and shows it to fence the source, to promote the follower and to lift
the fence. The voters refuse a ticket that a later one has replaced, so a switch that was killed or overtaken
cannot act afterwards.

All coroutines raise CommandError with the reason, or what `Membership.propose` raises.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from client.follow_status import FollowStatus, Promotion, parse_status, to_json
from client.resp import ErrorReply
from client.topology import Address, parse_address
from gossip.follow_setting import FOLLOW_REGISTER, FollowSetting
from gossip.register import ChangeRefused
from gossip.topology import MemberView
from gossip.votes import Plain
from node.engine.requests.reply import OK, CommandError, Reply
from node.follow.connection import SourceClient, info_fields
from node.follow.names import names_for
from node.follow.source_map import A_PROXY, Report, check_lineage

if TYPE_CHECKING:
    from node.follow.manager import FollowManager

SPREAD_MS: Final = 5_000
POLL_INTERVAL_MS: Final = 10
TICKETS_KEPT: Final = 64


async def start(manager: FollowManager, wanted: FollowSetting, *, replaces: bool, probes: bool) -> Reply:
    """Follows `wanted.seeds`. For the present source it only changes the options.

    Args:
        replaces: our keys may be discarded. probes: ask the source first.
    """
    present = await _read(manager)
    if probes:
        wanted = replace(wanted, source_id=await _probe(manager, wanted))
    statuses = await _ask_nodes(manager)
    same = not set(present.seeds).isdisjoint(wanted.seeds)
    if present.source_id and wanted.source_id:
        same = present.source_id == wanted.source_id
    continues = same and not replaces
    if not same and not replaces:
        _check_empty(_by_shard(manager, statuses))

    def begin(found: FollowSetting) -> FollowSetting:
        kept = replace(wanted, copied_users=found.copied_users if same else ())
        if not continues:
            return replace(kept, since=found.generation + 1, replaces=replaces)
        return replace(
            kept, since=found.since, source_id=wanted.source_id or found.source_id, replaces=found.replaces,
            origins=found.origins, tickets=found.tickets,
            skip_types=tuple(dict.fromkeys(found.skip_types + wanted.skip_types)),  # the copy lacks them
        )  # fmt: skip

    await _decide(manager, present, begin)
    return OK


async def take_ticket(manager: FollowManager, ticket: str) -> Reply:
    """Makes `ticket` the only one that can promote this cluster. Replies with it and the earlier ones."""

    def change(data: Plain) -> Plain:
        found = FollowSetting.from_data(data)
        if found.mode != "following":
            raise ChangeRefused("this cluster follows no source")
        return replace(found, tickets=_after(found, ticket)).to_data()

    decided = FollowSetting.from_data(await manager.role.service.propose(FOLLOW_REGISTER, change))
    return [each.encode() for each in reversed(decided.tickets)]


async def fence(manager: FollowManager, writes_to: str, tickets: Sequence[str] = ()) -> Reply:
    """Refuses writes on all nodes.

    Args:
        tickets: a switch's own, then those whose fence it may take over. Without them, any mode is replaced.
    """
    ticket = tickets[0] if tickets else ""

    def close(found: FollowSetting) -> FollowSetting:
        if tickets and found.mode == "following":
            raise ChangeRefused(f"this cluster follows {found.writes_to}, and has no writes to hand over")
        if tickets and found.mode == "none" and ticket in found.tickets:
            raise ChangeRefused("this cutover has been called off")
        _check_ticket(found, tickets)
        return FollowSetting("fenced", writes_to=writes_to, tickets=_after(found, ticket))

    await _decide(manager, await _read(manager), close)
    return OK


async def stop(manager: FollowManager, *, force: bool, tickets: Sequence[str] = ()) -> Reply:
    """Accepts writes again. Replies with a Promotion. `tickets`: as for `fence`."""
    present = await _read(manager)
    if present.mode == "following" and not force:
        before = _by_shard(manager, await _ask_nodes(manager))
        if behind := [*before.unreachable, *(each.shard for each in before.shards if not each.in_sync)]:
            raise CommandError(
                f"ERR not applied: shard {', '.join(behind)} is not in sync (see FOLLOW STATUS)."
                " FOLLOW STOP FORCE accepts that writes may be missing"
            )

    def reopen(found: FollowSetting) -> FollowSetting:
        _check_ticket(found, tickets)
        return FollowSetting(tickets=_after(found, tickets[0] if tickets else ""))

    return to_json(_by_shard(manager, await _decide(manager, present, reopen)))


def _check_ticket(found: FollowSetting, tickets: Sequence[str]) -> None:
    if tickets and found.mode != "none" and "".join(found.tickets[-1:]) not in tickets:
        raise ChangeRefused(f"another command is in charge, and sends writers to {found.writes_to}")


def _after(found: FollowSetting, ticket: str) -> tuple[str, ...]:
    return (*(each for each in found.tickets if each != ticket), ticket)[-TICKETS_KEPT:]


def _check_empty(found: Promotion) -> None:
    if found.unreachable:
        raise CommandError(
            f"TRYAGAIN not applied: the primary of shard {found.unreachable[0]} does not reply"
        )
    if keys := sum(each.keys for each in found.shards):
        raise CommandError(f"ERR not applied: this cluster has {keys} keys. Add REPLACE to discard them")


async def _probe(manager: FollowManager, setting: FollowSetting) -> str:
    """Checks the first seed that replies. Returns the source's cluster id, if it has one."""
    client, failures = SourceClient(manager, setting), []
    for address in map(parse_address, setting.seeds):
        try:
            report = await _probe_server(manager, client, address)
            primaries = [peer for peer, slots in report.peers.items() if slots]
            if not report.slots and primaries:  # a replica or a router
                address = primaries[0]  # noqa: PLW2901
                report = await _probe_server(manager, client, address)
        except (OSError, ValueError) as error:
            failures.append(f"{address}: {error}")
        else:
            return "".join(report.lineage[:1])
    raise CommandError(f"ERR cannot follow {'; '.join(failures)}")


async def _probe_server(manager: FollowManager, client: SourceClient, address: Address) -> Report:
    with contextlib.closing(await client.connect(address)) as pipe:
        report = await client.report(pipe, address)
        check_lineage(report, manager.cluster_id(), "")
        if not report.slots:
            return report
        keyspace, greeting = await client.ask(pipe, ("INFO", "keyspace"), ("REPLCONF", "listening-port", "0"))
    if isinstance(greeting, ErrorReply):
        raise OSError(A_PROXY if greeting.code == "ERR" else f"it refuses REPLCONF: {greeting.text[:200]}")
    engine = manager.role.engine
    names = names_for(report, engine)
    for number in (int(name[2:]) for name in info_fields(keyspace) if name[2:].isdecimal()):
        if number not in names.target_whole and number >= engine.keyspace.shown_count:
            raise OSError(f"it has keys in database {number}, which does not exist here")
        if names.must_stay and number in names.target_whole:
            raise OSError(engine.database_layout.cannot_take(number))
    spread, settings = report.spread_databases, manager.settings
    if spread and engine.cluster and settings is not None and (reason := settings.databases.why_not(spread)):
        raise OSError(f"it has spread-databases {spread}, but here {reason}")
    return report


async def _read(manager: FollowManager) -> FollowSetting:
    """The setting as the voters know it."""
    data = await manager.role.service.propose(FOLLOW_REGISTER, lambda data: data or FollowSetting().to_data())
    return FollowSetting.from_data(data)


async def _decide(
    manager: FollowManager, present: FollowSetting, successor: Callable[[FollowSetting], FollowSetting]
) -> dict[str, FollowStatus]:
    """Replaces `present`. Returns the status of the live nodes, once all have applied the change.

    Args:
        successor: gets the register at the vote. Tickets and origins change within a generation.
    """
    generation, proposed = present.generation + 1, list[FollowSetting]()

    def change(data: Plain) -> Plain:
        found = FollowSetting.from_data(data)
        if found in proposed:  # an earlier round of this vote got through
            return data
        if found.generation != present.generation:
            raise ChangeRefused("another FOLLOW command ran at the same time: see FOLLOW STATUS")
        proposed.append(replace(successor(found), generation=generation))
        return proposed[-1].to_data()

    service = manager.role.service
    await service.propose(FOLLOW_REGISTER, change)
    deadline_ms = manager.now_ms() + SPREAD_MS
    unaware = _live_nodes(manager)
    while manager.now_ms() < deadline_ms:
        service.notify(FOLLOW_REGISTER, [each.id for each in unaware if each.id != service.id])
        statuses = await _ask_nodes(manager)
        aware = {name: each for name, each in statuses.items() if each.generation >= generation}
        unaware = [each for each in _live_nodes(manager) if each.id not in aware]
        if not unaware:
            return aware
        await manager.jobs.pause(POLL_INTERVAL_MS)
    names = ", ".join(f"{each.host}:{each.port}" for each in unaware)
    raise CommandError(
        f"TRYAGAIN the change is decided, but {names} has not confirmed it: repeat the command"
    )


def _live_nodes(manager: FollowManager) -> list[MemberView]:
    return [each for each in manager.role.topology.members.values() if each.kind == "node" and each.usable]


async def _ask_nodes(manager: FollowManager) -> dict[str, FollowStatus]:
    """The status of the live nodes that reply, by member id."""
    statuses = {}

    async def ask(member: MemberView) -> None:
        reply = await manager.peers.ask(member, (b"FOLLOW", b"STATUS"))
        if isinstance(reply, bytes):
            statuses[member.id] = parse_status(reply)

    await manager.jobs.together(ask(each) for each in _live_nodes(manager) if each.id != manager.role.id)
    return {**statuses, manager.role.id: manager.status()}


def _by_shard(manager: FollowManager, statuses: dict[str, FollowStatus]) -> Promotion:
    topology = manager.role.topology
    shards = [each for each in topology.shards.values() if topology.ranges_of(each.id)]
    return Promotion(
        [statuses[each.primary] for each in shards if each.primary in statuses],
        [each.id for each in shards if each.primary not in statuses],
    )
