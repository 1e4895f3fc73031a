"""Judges what a client of Grapevine saw, beside the same client of the peer. No I/O."""

from collections.abc import Iterator
from dataclasses import replace
from enum import Enum, StrEnum, auto
from typing import Final

from chaos.hiccups.table import Harm, Row, seconds

AFTER_HEAL_S_MAX: Final = 1.0
ROUTER_TIMEOUT_S: Final = 10.0  # the default
NEW_PRIMARY_S_MAX: Final = 8.0
LOST_SPAN_S_MAX: Final = 1.2  # the default lease, and the time that the hosts' firewalls take to close


class Habit(StrEnum):
    """What a client does about a reply that does not come."""

    ONCE = "once"
    RETRIES = "retries"
    SHARES = "shares"
    LEAVES = "leaves"
    NOREPLY = "noreply"


class Severity(Enum):
    """What a trouble may cost."""

    STALL = auto()  # only time, and no lease lapses
    HICCUP = auto()  # only time, for a client that awaits its replies
    LONG = auto()  # also errors, and a failover with the writes of one lease
    OUTAGE = auto()  # errors, until the primary is replaced


def faults(ours: Row, peer: Row, habit: Habit, severity: Severity, *, times_out: bool = False) -> list[str]:
    """A few words for each promise that Grapevine has broken.

    Args:
        times_out: the trouble outlasts the proxy's timeout, whose error a client without replies cannot see.
    """
    if habit in (Habit.LEAVES, Habit.NOREPLY):
        found = list(_dropped(ours.harm, Habit.LEAVES if times_out else habit, severity))
    else:
        found = [*_damage(ours, peer.harm, severity), *_delays(ours.harm, peer.harm, habit, severity)]

    if not ours.failovers_s and ours.full_syncs > peer.full_syncs:
        found.append(f"{ours.full_syncs} full syncs without a failover")
    if severity is Severity.OUTAGE and not ours.failovers_s:
        found.append("no replica took over")
    return found


def accepted_loss(ours: Row, peer: Row, habit: Habit) -> str:
    """Names the writes that Grapevine has lost without a fault, and why they are accepted."""
    if habit in (Habit.LEAVES, Habit.NOREPLY):
        reason = "the client read no reply, and a primary without a lease may drop such writes"
    elif peer.harm.lost:
        reason = "the peer lost some too"
    else:
        reason = "an asynchronous failover may lose the writes of one lease"
    return f"{ours.harm.lost} lost writes or jobs (the peer: {peer.harm.lost}) are accepted: {reason}"


def without_known_faults(row: Row, habit: Habit, raced_shards: int) -> tuple[Row, list[str]]:
    """The row without the harm that known faults explain, and a few words for each of them.

    Args:
        raced_shards: how many shards release a held write just as a client that retries gives up on it.
    """
    # A client has one write in flight for each shard.
    if habit is Habit.RETRIES and 0 < row.harm.doubled <= raced_shards:
        known = f"{row.harm.doubled} writes were doubled at the timeout"
        return replace(row, harm=replace(row.harm, doubled=0)), [known]
    return row, []


def without_own_timeouts(row: Row, habit: Habit, shard_count: int) -> Row:
    """The row without the timeouts of a client that gives up while no server runs, one for each shard.

    A plain client of go-redis does so at Redis too. Its cluster client, which the peer has, tries again.
    """
    if habit is Habit.RETRIES and row.harm.timeouts <= shard_count:
        return replace(row, harm=replace(row.harm, timeouts=0))
    return row


def _dropped(harm: Harm, habit: Habit, severity: Severity) -> Iterator[str]:
    # A client that has closed with a reply due may send the write again, so a lapsed lease drops it.
    may_drop = habit is Habit.LEAVES and severity is not Severity.STALL
    if lost := harm.lost_on_healthy if may_drop else harm.lost_without_failover:
        yield f"{lost} writes of closed connections did not run"
    if harm.doubled:
        yield f"{harm.doubled} doubled writes that were sent once"


def _damage(ours: Row, peer: Harm, severity: Severity) -> Iterator[str]:
    harm = ours.harm
    if severity in (Severity.STALL, Severity.HICCUP) and harm.failed and not peer.failed:
        reasons = "; ".join(f"{count} x {text}" for text, count in harm.reasons.items())
        yield f"{harm.failed} failed requests ({reasons})"

    is_price_of_failover = (
        severity is Severity.LONG
        and bool(ours.failovers_s)
        and not harm.lost_without_failover
        and harm.lost_span_s <= LOST_SPAN_S_MAX
    )
    if harm.lost and not peer.lost and not is_price_of_failover:
        yield f"{harm.lost} lost writes or jobs"

    if harm.doubled_on_healthy:
        yield f"{harm.doubled_on_healthy} doubled writes on healthy shards"
    elif harm.doubled > peer.doubled:
        yield f"{harm.doubled} doubled writes, and the peer has {peer.doubled}"


def _delays(harm: Harm, peer: Harm, habit: Habit, severity: Severity) -> Iterator[str]:
    def is_late(ours_s: float | None, peer_s: float | None, limit_s: float) -> bool:
        # The timeouts and pauses of a client that retries delay it at any server.
        if habit is Habit.RETRIES:
            limit_s = max(limit_s, peer_s or 0)
        return ours_s is not None and round(ours_s, 1) > limit_s

    if severity is Severity.LONG and is_late(harm.after_heal_s, peer.after_heal_s, AFTER_HEAL_S_MAX):
        yield f"next reply after the heal: {seconds(harm.after_heal_s)}"
    if severity is Severity.OUTAGE and is_late(harm.new_primary_s, peer.new_primary_s, NEW_PRIMARY_S_MAX):
        yield f"reached the new primary: {seconds(harm.new_primary_s)}"
