"""The comparison with Valkey: its figures, its verdict, and two runs."""

import math

import pytest

from chaos.hiccups.cli import build_parser
from chaos.hiccups.clients import CLIENTS
from chaos.hiccups.ledger import Course, Failure, Job, Ledger
from chaos.hiccups.run import PEER, Result, judge
from chaos.hiccups.table import Harm, Row
from chaos.hiccups.verdict import Habit, Severity, faults
from chaos.lifecycle import machine
from tests.cluster.local import grapevine
from tests.support.peers import needs, program


@pytest.mark.parametrize(
    ("ours", "peer", "is_worse"),
    [
        (Harm(wait_s=3), Harm(), False),
        (Harm(errors=1), Harm(), True),
        (Harm(closed=1), Harm(), True),
        (Harm(timeouts=1), Harm(lost_jobs=1), True),
        (Harm(lost_writes=1), Harm(errors=9), True),
        (Harm(lost_jobs=1), Harm(), True),
        (Harm(errors=9, lost_jobs=2), Harm(closed=1, lost_writes=1), False),
    ],
)
def test_failures_and_losses_are_compared_separately(ours: Harm, peer: Harm, is_worse: bool) -> None:
    assert bool(faults(Row(ours, [], 0), Row(peer, [], 0), Habit.ONCE, Severity.HICCUP)) == is_worse


@pytest.mark.parametrize(
    ("habit", "severity", "ours", "peer", "is_worse"),
    [
        (Habit.ONCE, Severity.LONG, Harm(errors=3, after_heal_s=1), Harm(), False),
        (Habit.ONCE, Severity.LONG, Harm(after_heal_s=3), Harm(after_heal_s=4), True),
        (Habit.RETRIES, Severity.LONG, Harm(after_heal_s=3), Harm(after_heal_s=4), False),
        (Habit.RETRIES, Severity.LONG, Harm(doubled=6), Harm(), True),
        (Habit.RETRIES, Severity.LONG, Harm(doubled=3), Harm(doubled=3), False),
        (Habit.SHARES, Severity.OUTAGE, Harm(doubled=1, doubled_on_healthy=1), Harm(doubled=3), True),
        (Habit.SHARES, Severity.OUTAGE, Harm(new_primary_s=9), Harm(new_primary_s=19), True),
        (Habit.SHARES, Severity.OUTAGE, Harm(new_primary_s=7), Harm(), False),
        (Habit.LEAVES, Severity.STALL, Harm(lost_without_failover=1), Harm(), True),
        (Habit.LEAVES, Severity.LONG, Harm(lost_without_failover=1), Harm(), False),
        (Habit.LEAVES, Severity.LONG, Harm(lost_on_healthy=1), Harm(), True),
        (Habit.NOREPLY, Severity.LONG, Harm(lost_without_failover=1), Harm(), True),
        (Habit.NOREPLY, Severity.OUTAGE, Harm(lost_writes=1), Harm(), False),
    ],
)
def test_the_verdict_depends_on_the_habit_and_the_trouble(habit, severity, ours, peer, is_worse) -> None:
    failovers_s = [4] if severity is Severity.OUTAGE else []
    assert bool(faults(Row(ours, failovers_s, 0), Row(peer, [], 0), habit, severity)) == is_worse


@pytest.mark.parametrize("habit", Habit)
def test_an_outage_without_a_failover_is_a_fault(habit) -> None:
    assert faults(Row(Harm(), [], 0), Row(Harm(), [20], 0), habit, Severity.OUTAGE) == [
        "no replica took over"
    ]


@pytest.mark.parametrize(
    ("kind", "name", "failovers_s", "lost_at_peer", "why"),
    [
        ("cut", "leaves", [], 0, "read no reply"),
        ("cut-6", "once", [4], 0, "asynchronous failover"),
        ("silence", "once", [4], 1, "the peer lost some too"),
    ],
)
def test_an_accepted_loss_is_named(kind, name, failovers_s, lost_at_peer, why) -> None:
    peer = Row(Harm(lost_writes=lost_at_peer), [], 0)
    rows = {name: {"proxy": Row(Harm(lost_writes=7), failovers_s, 0), PEER: peer}}
    result = Result()
    judge(kind, [each for each in CLIENTS if each.name == name], rows, result)

    [reason] = result.reasons
    assert (result.worse, "7 lost writes" in reason, why in reason) == ([], True, True)


@pytest.mark.parametrize(("failovers_s", "span_s", "count"), [([4], 0.9, 0), ([4], 3, 1), ([], 0.9, 2)])
def test_only_a_failover_may_cost_a_full_sync_and_a_second_of_writes(failovers_s, span_s, count) -> None:
    ours = Row(Harm(lost_writes=9, lost_span_s=span_s), failovers_s, full_syncs=1)
    assert len(faults(ours, Row(Harm(), [], 0), Habit.ONCE, Severity.LONG)) == count


@pytest.mark.parametrize(
    ("kind", "name", "doubled", "is_known"),
    [
        ("blip-loaded", "retries", 3, True),
        ("blip-loaded", "retries", 4, False),
        ("blip-loaded", "shares", 1, False),
        ("blip-loaded-6.5", "retries", 1, False),
    ],
)
def test_only_the_race_with_a_timeout_is_a_known_fault(kind, name, doubled, is_known) -> None:
    rows = {name: {"proxy": Row(Harm(doubled=doubled), [], 0), PEER: Row(Harm(), [], 0)}}
    result = Result()
    judge(kind, [each for each in CLIENTS if each.name == name], rows, result)

    [reason] = result.reasons
    assert ("known fault" in reason, bool(result.worse)) == (is_known, not is_known)


@pytest.mark.parametrize(
    ("kind", "name", "harm", "is_worse"),
    [
        ("long-pause-all", "retries", Harm(timeouts=3), False),
        ("long-pause-all", "retries", Harm(timeouts=4), True),
        ("long-pause-all", "retries", Harm(errors=1), True),
        ("long-pause-all", "once", Harm(timeouts=1), True),
        ("pause-all", "retries", Harm(timeouts=1), True),
    ],
)
def test_a_client_may_give_up_only_if_no_server_runs_for_two_timeouts(kind, name, harm, is_worse) -> None:
    rows = {name: {"proxy": Row(harm, [], 0), PEER: Row(Harm(), [], 0)}}
    result = Result()
    judge(kind, [each for each in CLIENTS if each.name == name], rows, result)

    assert bool(result.worse) == is_worse


def test_the_ledger_compares_its_jobs_with_the_lists() -> None:
    ledger = Ledger(2)
    for job, at_s in {Job(0, 0): 1, Job(0, 1): 6, Job(0, 2): 9, Job(1, 0): 7, Job(1, 1): 10}.items():
        ledger.begin(job, at_s)
        ledger.succeed(job, at_s)
    ledger.begin(Job(1, 2), 10)
    ledger.fail(Job(1, 2), Failure.ERROR, "ERR")
    ledger.begin(Job(1, 3), 10)

    stored = [*[Job(0, 1)] * 3, Job(0, 2), Job(1, 0), Job(1, 1), *[Job(1, 2)] * 2]
    harm = ledger.harm(stored, Course(began_s=2, healed_s=8, healthy={1}, replaced_s={0: 5}), stopped_s=11)

    assert (harm.acknowledged, harm.errors, harm.timeouts) == (5, 1, 1)
    assert (harm.doubled, harm.doubled_on_healthy) == (3, 1)
    assert (harm.lost_writes, harm.lost_on_healthy, harm.lost_without_failover) == (1, 0, 0)
    assert (harm.wait_s, harm.after_heal_s, harm.new_primary_s) == (5, 2, 4)


def test_a_late_reply_does_not_stretch_the_span_of_lost_writes() -> None:
    ledger = Ledger(1)
    for job, began_s, ended_s in ((Job(0, 0), 2, 2), (Job(0, 1), 3, 12)):
        ledger.begin(job, began_s)
        ledger.succeed(job, ended_s)

    assert ledger.harm([], Course(2, 11, set(), {0: 6}), stopped_s=13).lost_span_s == 1


def test_a_client_that_waits_for_the_old_primary_has_never_found_the_new_one() -> None:
    course = Course(began_s=2, healed_s=8, healthy=set(), replaced_s={0: 5}, is_outage=True)
    assert course.new_primary_s([[1, 9]]) == math.inf


def test_a_group_stands_for_its_kinds() -> None:
    options = build_parser().parse_args(["--kinds", "cut,outages", "--peer", "true"])  # any program will do
    assert options.kinds == ["cut", "kill", "silence", "silence-quorum", "long-cut"]


def compare(*options):
    """The run, and the rows of all its tables."""
    try:
        machine.check_available()
    except machine.Unavailable as error:
        pytest.skip(str(error))
    run = grapevine("chaos", "hiccups", "--peer", program("valkey-9"), *options, timeout_s=300)
    assert run.returncode in (0, 1), run.stdout + run.stderr

    lines = (line for line in run.stdout.splitlines() if line.startswith("|") and "---" not in line)
    names, *rows = ([cell.strip() for cell in line.split("|")] for line in lines)
    return run, [dict(zip(names, row, strict=True)) for row in rows if row != names]


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.failure_detection
@needs("valkey-9")
def test_a_short_pause_costs_only_time() -> None:
    run, figures = compare("--kinds", "pause-primary")

    assert run.returncode == 0, run.stdout + run.stderr
    assert [each["client"] for each in figures] == ["proxy", "cluster", "peer"] * len(Habit)
    for each in figures:
        assert int(each["writes"]) > 0
        assert (each["failovers"], each["full syncs"], each["doubled"]) == ("0", "0", "0"), run.stdout
    for each in figures[:9]:  # the clients that read replies
        assert float(each["longest wait"].removesuffix(" s")) >= 1, "the pause had no effect"


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.failure_detection
@needs("valkey-9")
def test_a_pause_beyond_the_timeout_doubles_a_write_on_each_shard_of_the_peer() -> None:
    run, (*_, peer) = compare("--kinds", "pause-all-7", "--clients", "retries")

    assert (peer["doubled"], peer["on healthy"]) == ("3", "0"), run.stdout


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.alone
@pytest.mark.failure_detection
@needs("valkey-9")
def test_a_long_cut_doubles_no_write_and_service_goes_on_at_once() -> None:
    run, figures = compare("--kinds", "blip-3.5,blip-loaded-6.5,cut-6")

    assert run.returncode == 0, run.stdout + run.stderr
    assert {each["doubled"] for each in figures} == {"0"}
