"""The checks around a change of `spread-databases`, which must not hide a key.

    1. check     every member says whether the new layout would take keys from a database
    2. freeze    a vote makes the databases that change refuse writes
    3. check     again, at each member once it has applied the freeze
    4. decide    one vote sets the value and ends the freeze; after a refusal it only ends the freeze

The first check spares a database with keys the freeze. Step 4 needs the freeze of step 2 to be still in
force. So any member may end a freeze that has lasted too long, because its proposer has died.

settings.py runs the votes.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import trio

from client.call import connect
from client.connection import NoAnswer
from gossip.settings_register import CHANGING_ROW, Settings
from node.cluster.time_limits import CHECK_MS
from node.config.config import SetError
from node.databases import SETTING, layout_of, memcached_conflict, used_places
from node.engine.data.database_layout import DatabaseLayout, Place
from node.engine.requests.phrases import Cause, Phrase
from node.network.endpoints import member_address

if TYPE_CHECKING:
    from gossip.service import Service
    from gossip.topology import MemberView
    from node.config.config import Config
    from node.engine.requests.session import Session

POLL_S: Final = 0.02
ASKED_AT_ONCE: Final = 64


def changing_in(settings: Settings) -> frozenset[int]:
    """The databases that these settings freeze."""
    row = settings.by_name.get(CHANGING_ROW)
    return frozenset(map(int, (row.value or "").split())) if row else frozenset()


def wanted_text(config: Config, text: str | None) -> str:
    """The value that a member would have. None stands for a reset to its own configuration."""
    return str(config.from_cluster(SETTING, text).value)


def to_freeze(old: DatabaseLayout, new: DatabaseLayout) -> frozenset[int]:
    """The databases that change their kind, at least for some router."""
    return (old.spread ^ new.spread) | (frozenset() if old.isolated else new.spread - {0})


def losses(old: DatabaseLayout, new: DatabaseLayout, used: Iterable[Place]) -> list[Place]:
    """The databases that would lose keys. Without the setting, a router may keep any but 0 whole."""
    used = set(used)
    lost = set(old.displaced(used, new))
    if new.isolated and not old.isolated:
        lost |= {each for each in used if each.whole and each.number and each.number in new.spread}
    return sorted(lost)


def objection(session: Session, config: Config, text: str) -> str:
    """Why this member's keys or ports forbid this value; '' if nothing does."""
    keyspace = session.engine.keyspace
    new = layout_of(config, text)

    if session.engine.database_layout.reserved is not None:
        return Cause.KIND_CHANGING.told(": try again when that has finished")
    if reason := memcached_conflict(config, new):
        return reason

    # The databases that clients do not see hold the keys of slots that are being imported.
    if any(map(keyspace.size, range(keyspace.shown_count, keyspace.database_count))):
        return "slots are migrating: try again when that has finished"

    old = session.engine.database_layout
    lost = [each.number for each in losses(old, new, used_places(session, max(old.count, new.count)))]
    return _recipe(lost[0], old, new) if lost else ""


def _recipe(used: int, old: DatabaseLayout, new: DatabaseLayout) -> str:
    """It names all databases that change, because other shards may have their keys."""
    problem = f"database {used} {Phrase.HAS_KEYS}, which the change would hide"
    changing = old.spread ^ new.spread
    if used not in changing:
        return f"{problem}: their stored names begin with {{dbN}}:. Move or delete them first"

    commands = (Place(number, new.is_whole(number)).command for number in sorted(changing))
    return f"{problem}. To take them along, run: {'; '.join(commands)}"


async def check_members(service: Service, revision: int, text: str | None) -> None:
    """Returns when no member objects to this value, each having applied this revision of the settings.

    Raises:
        SetError: one objects, or does not answer.
    """
    topology = service.topology
    members = [each for each in topology.members.values() if each.status != "left"]
    primaries = {topology.shards[shard].primary for _, _, shard in topology.ranges()}
    reasons: list[tuple[bool, str]] = []
    places = trio.CapacityLimiter(ASKED_AT_ONCE)

    async def ask(member: MemberView) -> None:
        async with places:
            is_replica = member.kind == "node" and member.id not in primaries
            reason = await _objection_of(member, revision, text, may_lag=is_replica)
            if reason and not await _is_switched_off(service, member):
                reasons.append((member.id not in primaries, reason))
                if member.id in primaries:
                    nursery.cancel_scope.cancel()

    # A primary is asked even if gossip holds it dead, because it may have keys.
    async with trio.open_nursery() as nursery:
        for member in members:
            if member.usable or member.id in primaries:
                nursery.start_soon(ask, member)

    # A primary's reason sorts first.
    if reasons:
        raise SetError(SETTING, min(reasons)[1])

    # Keys may have moved to a member that had already answered.
    now = service.topology
    primaries_now = {now.shards[each].primary for *_, each in now.ranges()}
    if topology.ranges() != now.ranges() or primaries != primaries_now:
        raise SetError(SETTING, "slots or primaries changed during the check: try again")


async def _is_switched_off(service: Service, member: MemberView) -> bool:
    """Whether this is a router on an application's host that has gone. Waits while gossip suspects it."""
    if member.may_vote:
        return False

    topology = service.topology
    while (now := topology.members.get(member.id)) is not None and now.status == "suspect":
        topology = await service.wait_changed(topology.version)
    return now is None or not now.usable


async def _objection_of(member: MemberView, revision: int, text: str | None, *, may_lag: bool) -> str:
    """`may_lag`: it is asked again for a while, because a replica may not have applied the last FLUSHDB."""
    where = f"{member.host}:{member.port}"
    reason = f"{where} does not answer, so it may have keys: try again"

    with trio.move_on_after(CHECK_MS / 1000):
        try:
            async with connect(member_address(member), CHECK_MS) as connection:
                while True:
                    words = ("GRAPEVINE", "CONFIG", "OBJECTION", *([] if text is None else [text]))
                    match await connection.request(*words):
                        case [int(seen), bytes()] if seen < revision:
                            pass  # it has not applied the freeze yet, so its keys may still change
                        case [int(), bytes(said)]:
                            reason = said.decode(errors="replace").replace("this member", where)
                            if not (may_lag and said):
                                break
                        case other:
                            raise NoAnswer(f"it answers {other!r:.100}")
                    await trio.sleep(POLL_S)
        except NoAnswer as error:
            return f"cannot ask {where} for its keys ({error}): try again"
    return reason
