"""The decisions of Serving for facts that real members reach only by chance."""

from types import SimpleNamespace as Facts
from unittest.mock import Mock

import pytest

from node.cluster import serving as module
from node.cluster.serving import Serving, State
from node.replication.source import SyncStage

NOW_MS, LEASE_MS, TIMEOUT_MS = 50_000, 1_000, 15_000


class Primary:
    def __init__(self, *, quorum=True):
        self.now_ms, self.lease_until_ms, self.replicas = NOW_MS, NOW_MS + LEASE_MS, []
        self.known = Facts(id="s", epoch=1, primary="a", quorum=quorum, in_sync=("a", "b"))
        self.election = Facts(
            shard=Facts(**vars(self.known)), leads=True, leads_from_disk=True, is_returning=False
        )
        self.topology = Facts(shards={"s": self.known}, members={"a": Facts(usable=True)}, replaced=False)
        service = Facts(
            now_ms=lambda: self.now_ms,
            lease_valid_until_ms=lambda: self.lease_until_ms,
            config=Facts(lease_ms=LEASE_MS),
        )
        self.health = Facts(
            service=service,
            topology=self.topology,
            node_timeout_ms=TIMEOUT_MS,
            covered=True,
            reaches_majority=True,
            is_cut_off=False,
        )
        self.engine = Mock(lease_until_ms=0, monotonic_now_ms=NOW_MS, cluster=True)
        self.pump, self.feeder = Mock(), Mock(source=Facts(attached=lambda: self.replicas))
        replication = Facts(pump=self.pump, feeder=self.feeder)
        self.serving = Serving(self.engine, replication, self.election, self.health, None, lambda: None)
        self.serving.serve_or_not()

    def state_after(self, passed_ms):
        self.now_ms += passed_ms
        self.pump.reset_mock()
        self.serving.serve_or_not()
        return self.serving.state

    @property
    def serves(self):
        return self.engine.set_serving.call_args.args[0]


@pytest.mark.parametrize("quorum", [True, False])
def test_a_primary_waits_from_the_end_of_its_lease_until_the_timeout(quorum):
    primary = Primary(quorum=quorum)
    assert primary.state_after(LEASE_MS - 1) is State.LEADING
    assert not primary.feeder.may_be_deposed()
    primary.now_ms += 1
    assert primary.feeder.may_be_deposed() is quorum
    for passed_ms in (0, TIMEOUT_MS - 1):
        assert primary.state_after(passed_ms) is State.LAPSED
        assert primary.feeder.may_have_successor is True
        assert not primary.pump.release_replies.called
        assert not primary.pump.drop_replies.called
    assert primary.state_after(1) is State.CUT_OFF
    assert primary.pump.drop_replies.called


@pytest.mark.parametrize("epoch", [1, 2])
def test_withheld_replies_leave_only_in_their_own_epoch(epoch):
    primary = Primary()
    primary.lease_until_ms = 0
    primary.state_after(0)
    assert primary.engine.lease_until_ms == 1  # 0 would turn the check off
    primary.lease_until_ms, primary.election.shard.epoch = NOW_MS + LEASE_MS, epoch
    assert primary.state_after(0) is State.LEADING
    assert (primary.pump.release_replies.called, primary.pump.drop_replies.called) == (epoch == 1, epoch == 2)


def test_a_former_primary_uses_no_lease_and_needs_the_majority():
    primary = Primary()
    primary.election.leads = False
    assert (primary.state_after(0), primary.engine.lease_until_ms, primary.serves) == (
        State.FOLLOWING,
        0,
        True,
    )
    primary.health.reaches_majority = False
    assert (primary.state_after(0), primary.serves) == (State.OUT_OF_TOUCH, False)
    primary.health.is_cut_off = True
    assert primary.state_after(0) is State.CUT_OFF


@pytest.mark.parametrize(("part", "fact"), [("topology", "replaced"), ("election", "is_returning")])
def test_a_lease_is_not_enough_for_data_that_may_be_old(part, fact):
    primary = Primary()
    setattr(getattr(primary, part), fact, True)
    primary.state_after(0)
    assert not primary.serves


@pytest.mark.parametrize("refuses_writes", [True, False])
@pytest.mark.parametrize(("quorum", "from_disk"), [(True, True), (True, False), (False, True)])
def test_with_quorum_a_restarted_primary_awaits_its_replicas(quorum, from_disk, refuses_writes):
    primary = Primary(quorum=quorum)
    primary.election.leads_from_disk = from_disk
    primary.serving.await_replicas()
    primary.state_after(0)
    assert primary.serves is not (quorum and from_disk)
    primary.serving.mind_replicas(refuses_writes=False)
    assert primary.serves is not (quorum and from_disk)
    if not refuses_writes:
        primary.replicas.append(Facts(member_id="b", stage=SyncStage.ONLINE))
    primary.serving.mind_replicas(refuses_writes=refuses_writes)
    assert primary.serves


@pytest.mark.parametrize(
    ("part", "fact", "value", "is_renewed", "is_stopped"),
    [
        ("known", "epoch", 1, True, False),
        ("known", "epoch", 2, False, True),
        ("election", "leads", False, False, False),
        ("engine", "monotonic_now_ms", NOW_MS + LEASE_MS, False, False),
        ("topology", "members", {}, True, True),
        ("topology", "members", {"a": Facts(usable=False)}, True, True),
        ("topology", "shards", {}, False, False),
    ],
)
def test_a_halted_request_gets_a_renewal_only_in_its_epoch(
    monkeypatch, part, fact, value, is_renewed, is_stopped
):
    monkeypatch.setattr(module, "stop_halted", stop := Mock())
    primary = Primary()
    setattr(getattr(primary, part), fact, value)
    primary.lease_until_ms += LEASE_MS
    primary.serving.during_halt()
    assert (primary.engine.lease_until_ms == primary.lease_until_ms, stop.called) == (is_renewed, is_stopped)
    assert primary.pump.lease_check_ms == primary.engine.lease_until_ms


@pytest.mark.parametrize(
    ("steps_ms", "drops"), [([1], False), ([400, 99], False), ([400, 100], True), ([1, 5_000, 1], False)]
)
def test_closed_clients_are_dropped_only_if_the_voters_let_a_running_primary_wait(steps_ms, drops):
    primary = Primary()
    for _ in range(2):  # each lapse counts anew
        for step_ms in (3 * LEASE_MS, *steps_ms[:-1]):
            assert primary.state_after(step_ms) is State.LAPSED
        primary.lease_until_ms = primary.now_ms + LEASE_MS

        assert primary.state_after(steps_ms[-1]) is State.LEADING
        steps = [name for name, *_ in primary.pump.mock_calls if name != "release_replies"]
        assert steps == ["drop_closed_clients"] * drops + ["resume_stalled"]
