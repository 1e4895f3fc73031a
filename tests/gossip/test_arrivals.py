"""A member of a large cluster that starts from its state file, and a cluster that raises false alarms."""

from dataclasses import replace
from random import Random

import pytest

from gossip.actions import CheckPort, ExchangeWith, MemberChanged, Send
from gossip.arrivals import PATIENCE_PAUSES
from gossip.awareness import FALSE_ALARM_INTERVALS, FALSE_ALARMS_FREE
from gossip.config import GossipConfig
from gossip.detector import Action, Detector
from gossip.members import MemberStatus
from gossip.messages import Alive, Claim, Envelope, MemberRecord, Meta, News, Ping, Suspect, Vitals
from gossip.pacing import SMALL_CLUSTER, pause_ms

CONFIG = GossipConfig()
START_MS = 10_000
OTHERS = [f"{number:040x}" for number in range(1, 41)]
PATIENCE_MS = PATIENCE_PAUSES * pause_ms(len(OTHERS))


def meta(member: str) -> Meta:
    return Meta(f"10.0.0.{int(member, 16) + 1}", 7000, 17000, "node", "", "", 1, "test")


def record(member: str, status: str = "alive") -> MemberRecord:
    return MemberRecord(status, member, 1, meta(member), 500)


def restarted(count: int = len(OTHERS), status: str = "alive") -> Detector:
    me = "0" * 40
    core = Detector(me, meta(me), 3, CONFIG, Random(1), START_MS)
    core.resume(tuple(record(member, status) for member in OTHERS[:count]), START_MS)
    core.actions()
    return core


def tell(core: Detector, claim: Claim, now_ms: int) -> None:
    sender = OTHERS[-1] if len(core.members) == len(OTHERS) else OTHERS[1]
    core.receive(Envelope(sender, Vitals(1, -1, 0, 0), News(), (claim,)), meta(sender).bus_address, now_ms)


def run(core: Detector, until_ms: int) -> list[Action]:
    while (now_ms := core.next_due_ms()) <= until_ms:
        core.tick(now_ms)
    return core.actions()


def accused(actions: list[Action]) -> bool:
    return any(isinstance(each, MemberChanged) and each.after is MemberStatus.SUSPECT for each in actions)


@pytest.mark.parametrize("status", ["alive", "suspect", "dead"])
def test_silent_members_get_nothing_but_pings_at_first(status: str) -> None:
    core = restarted(status=status)
    core.report_broken(OTHERS[0], START_MS)
    actions = run(core, START_MS + PATIENCE_MS - 1)
    assert not any(isinstance(each, MemberChanged | CheckPort) for each in actions)
    assert all(isinstance(each.envelope.message, Ping) for each in actions if isinstance(each, Send))
    assert {member.offset for member in core.members} == {-1}


@pytest.mark.parametrize(("count", "told"), [(SMALL_CLUSTER, SMALL_CLUSTER), (SMALL_CLUSTER + 1, 0)])
def test_only_a_small_cluster_hears_of_a_new_copy_at_once(count: int, told: int) -> None:
    core = restarted(count)
    for offset in (0, 5, -1):
        core.update_offset(offset)
    assert [each.envelope.vitals.offset for each in core.actions() if isinstance(each, Send)] == [0] * told


def test_they_are_accused_when_nobody_starts_any_more() -> None:
    core = restarted()
    run(core, START_MS + PATIENCE_MS - 1)
    started = Alive(OTHERS[0], 2, replace(meta(OTHERS[0]), started_ms=2))
    tell(core, started, START_MS + PATIENCE_MS - 1)
    run(core, START_MS + 2 * PATIENCE_MS - 2)
    assert {core.members.status_of(member) for member in OTHERS[1:-1]} == {MemberStatus.ALIVE}
    later = run(core, START_MS + 2 * PATIENCE_MS + 20 * CONFIG.probe_interval_ms)
    assert accused(later)
    assert any(isinstance(each, ExchangeWith) for each in later)


def test_a_member_whose_move_we_missed_is_asked_at_its_new_address() -> None:
    core, moved = restarted(), ("10.0.1.1", 17000)
    for _ in range(2):
        core.receive(Envelope(OTHERS[0], Vitals(2, -1, 0, 0), News(), ()), moved, START_MS)
    assert core.actions().count(ExchangeWith(moved)) == 1


def test_a_small_cluster_awaits_nobody() -> None:
    assert accused(run(restarted(SMALL_CLUSTER), START_MS + 2 * CONFIG.probe_interval_ms))


def test_a_fresh_accusation_counts_and_one_from_a_state_file_does_not() -> None:
    core = restarted()
    core.merge((record(OTHERS[0], "dead"),), OTHERS[-1], START_MS)
    assert not accused(core.actions())
    tell(core, Suspect(OTHERS[0], 1, OTHERS[-1]), START_MS)
    assert accused(core.actions())
    core.report_broken(OTHERS[0], START_MS)
    assert any(isinstance(each, CheckPort) for each in core.actions())


@pytest.mark.parametrize(
    ("count", "apart_ms", "slower"),
    [
        (40, 100, True),
        (40, FALSE_ALARM_INTERVALS * CONFIG.probe_interval_ms, False),
        (SMALL_CLUSTER, 100, False),
    ],
)
def test_a_run_of_false_alarms_lengthens_the_timeouts(count: int, apart_ms: int, slower: bool) -> None:
    core = restarted(count)
    for number in range(1, 2 * FALSE_ALARMS_FREE + 1):
        assert number > FALSE_ALARMS_FREE + 1 or core.awareness.score == 0
        tell(core, Suspect(OTHERS[0], number, OTHERS[2]), START_MS + number * apart_ms)
        tell(core, Alive(OTHERS[0], number + 1, meta(OTHERS[0])), START_MS + number * apart_ms)
    assert core.awareness.score == (CONFIG.awareness_max if slower else 0)
