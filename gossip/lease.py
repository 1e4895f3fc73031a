"""Leases: how long a primary may serve without asking the voters again.

The primary counts a lease from the moment it *sent* the request, on its own clock. A voter counts its grant
from the moment the request *arrived*, which is later. So with equal clock rates the primary stops before any
granting voter's grant expires, whatever the delays. `lease_margin_ms` covers unequal rates. The request
states the wanted duration, and the grant states the actual one, at most the voter's own `lease_ms`. So
members with different settings, as during a rolling change, agree on when a lease ends.

    sent      +400: renew, a bare majority      +500 .. +900: retry, all voters      +990: stop serving
    |-----------------|-----|-----|-----|-----|-----|--------------------------------|

The primary renews after two fifths of the lease. That is the latest time at which a pause of
`tolerated_pause_ms` just before the renewal does not end the lease. It asks only a bare majority. If they do
not grant within a tenth of the lease, it asks all voters, and repeats that every tenth. Six attempts fit into
one lease, so the loss of a single packet or voter does no harm. The primary keeps asking the voters that
answered last. These notice its silence long before its lease ends.

Each request names the newest earlier request that a majority answered (`confirmed_ms`). A voter extends its
grant only if that value has changed since the last extension. Otherwise it reports the remaining time. So a
primary that can send but not receive loses its lease as quickly as a dead one.

Two primaries never serve at once. The voters that granted the lease and the voters that accept a new primary
are both majorities, so they share a voter. If that voter granted first, it declines the change until its
grant has expired. If it accepted first, it grants the old primary nothing more.

    the voter's state                  its answer to a change of primary
    its grant is running               decline, and report the remaining time
    its grant has expired, or none     accept
    it started less than a lease ago   decline, and report the remaining time: it may have forgotten a grant

A voter whose own kernel proves that the primary's process has ended accepts in every state.

After a change of the voter set, the two majorities need not share a voter, and the old set's grants may still
be in use. So each voter waits one lease before it accepts a new primary, unless it has granted the old one a
lease since the change. The primary therefore keeps the lease that it has, as it would if the news of the
change were slow. Only the new set can extend it.

A primary releases its lease for a planned failover, and requests it again in the same epoch if the failover
fails. These messages may be delayed, duplicated or reordered. So requests are ordered by `Asked`: the
sender's incarnation, then `sent_ms`. A release names the newest request that it covers:

    primary sends   the voter
    request 1       grants 1
    release 1       forgets grant 1. If that grant reaches the primary only now, the primary ignores it.
    request 1       (a duplicate) refuses it
    request 2       grants 2
    release 1       (a duplicate) keeps grant 2, which is newer

Refusing the duplicate request matters only for speed. The primary would ignore the grant, but the successor
would have to wait for it to expire. A voter remembers a release for one lease. A duplicate that arrives even
later may delay a vote by one lease, like any request.

A primary that has released its lease asks for none, so new voters would wait for nothing. But a release alone
must not end their wait: it may be delayed, and the former voters may have granted another lease since. So a
release names the voter set in the primary's state file, and ends the wait only if that set is not a former
one. That is safe however late it arrives. The primary had no lease when it sent the release, and counts every
later one with that set or a newer one, also after a restart. So the two majorities share a voter again. The
primary repeats its release with each request to accept its successor, which also makes up for a lost one.

Voters keep grants in memory only. That is safe because a restarted voter waits as long as the longest lease
that it may have granted. Leases bound stale reads. Durability never depends on them: see
node/cluster/election.py.

Rejected: always asking all voters, or one more than a majority. After a lost packet the spare voter would
save a tenth of a lease, of which six tenths are left. It would cost a third of all packets of an idle
cluster.
"""

from dataclasses import dataclass
from typing import Final

from foundation.timer_alignment import on_beat
from gossip.topology import ShardView
from gossip.votes import VoterSet

type Asked = tuple[int, int]
"""Orders one member's requests: its incarnation, then the send time on its own clock.

The incarnation comes first because it rises with every restart, while the clock may start again from zero.
"""
GIVEN_BACK_MAX: Final = 1_024
"""A voter remembers the releases of this many members. Forgetting one can only delay a vote."""
RETRIES_SOON: Final = 10
"""This many attempts are a tenth of a lease apart. Later attempts are a quarter of a lease apart."""
RETRIES_LATER: Final = 8
"""After this many of the slower attempts, the primary sends nothing for two leases.

That breaks a deadlock. Some voters may have accepted another primary while the rest keep granting our lease.
With one voter down, neither group is a majority, so the grants must expire before the rest can accept too.
The pause is skipped if no majority answers and all voters require confirmations: their grants expire anyway.
"""


def renewal_ms(lease_ms: int) -> int:
    """The time from a granted request to the next request."""
    return lease_ms * 2 // 5


def silence_ms(lease_ms: int) -> int:
    """A voter probes a primary after this long without a request: 440 ms of a 1,000 ms lease."""
    return renewal_ms(lease_ms) + lease_ms // 25


@dataclass(slots=True)
class _Grant:
    primary: str
    epoch: int
    until_ms: int
    asked: Asked
    confirmed_ms: int


class LeaseVoter:
    """A voter's record of the leases that it granted.

    Args:
        lease_ms: the longest duration of a grant.
        forgot_until_ms: until when grants from before a restart may still run: the start time plus
            `lease_ms`, or 0 for a member that has never voted.
    """

    def __init__(self, lease_ms: int, forgot_until_ms: int) -> None:
        self._lease_ms = lease_ms
        self._silence_ms = silence_ms(lease_ms)
        self._forgot_until_ms = forgot_until_ms

        self._others_until_ms = 0
        self._asked: dict[str, int] = {}  # by shard: the last epoch granted since the voter set changed
        self._voters_version = 0  # from this version on, the voters have been the present ones
        self._released: dict[str, tuple[int, int]] = {}  # by shard: the newest (epoch, voter set's version)

        self._grants: dict[str, _Grant] = {}
        self._leased_epochs: dict[str, int] = {}
        self._given_back: dict[str, tuple[Asked, int]] = {}  # member -> (last released request, expiry)
        # By shard: the primary, and when it last asked. The oldest request comes first.
        self._last_requests: dict[str, tuple[str, int]] = {}

    def ask(
        self,
        primary: str,
        epoch: int,
        shard: ShardView,
        now_ms: int,
        wanted_ms: int,
        asked: Asked,
        confirmed_ms: int = -1,
    ) -> int:
        """Grants `primary` a lease for `shard`. Returns its duration from now, or 0 for a refusal.

        Args:
            epoch: the epoch that the primary claims.
            shard: the newest configuration that this voter knows *or has accepted*, decided or not.
            wanted_ms: the requested duration.
            asked: the request's place in the primary's order of requests.
            confirmed_ms: as in LeaseRequest.
        """
        is_deposed = epoch < shard.epoch or (epoch == shard.epoch and primary != shard.primary)
        if wanted_ms <= 0 or is_deposed:
            return 0

        given_back, forget_ms = self._given_back.get(primary, (asked, 0))
        if forget_ms > now_ms and asked <= given_back:
            return 0  # a delayed request that has been released already

        # A later epoch need not wait for a running grant: a majority has already accepted its primary.
        grant = self._grants.get(shard.id)
        is_held_by_rival = (
            grant is not None
            and grant.until_ms > now_ms
            and grant.primary != primary
            and grant.epoch >= epoch
        )
        if is_held_by_rival:
            return 0

        granted_ms = min(wanted_ms, self._lease_ms)
        until_ms = now_ms + granted_ms
        if grant is not None and grant.primary == primary:
            if grant.until_ms > now_ms:
                asked = max(asked, grant.asked)  # requests may arrive out of order

            # The primary has got no majority's answer since the last extension: it may be unable to receive.
            is_unconfirmed = grant.epoch == epoch and 0 <= confirmed_ms == grant.confirmed_ms
            if is_unconfirmed:
                grant.asked = asked
                return max(0, min(granted_ms, grant.until_ms - now_ms))

            until_ms = max(until_ms, grant.until_ms)  # a shorter request does not shorten the grant

        self._grants[shard.id] = _Grant(primary, epoch, until_ms, asked, confirmed_ms)
        self._asked[shard.id] = epoch
        self.note_leased(shard.id, epoch)

        # Reinserting keeps the oldest request first, which `next_silence_ms` relies on.
        self._last_requests.pop(shard.id, None)
        self._last_requests[shard.id] = (primary, now_ms)
        return granted_ms

    def note_leased(self, shard_id: str, epoch: int) -> None:
        """Notes that the primary of this epoch may have had a lease."""
        self._leased_epochs[shard_id] = max(epoch, self.leased_epoch(shard_id))

    def leased_epoch(self, shard_id: str) -> int:
        """The newest such epoch; 0 if there is none."""
        return self._leased_epochs.get(shard_id, 0)

    def voters_changed(self, version: int, now_ms: int) -> None:
        """Notes a new voter set. Grants of the former voters may run for one more lease."""
        self._others_until_ms = now_ms + self._lease_ms
        self._voters_version = version
        self._asked.clear()

    def release(
        self, shard_id: str, primary: str, epoch: int, asked: Asked, now_ms: int, voters_version: int = -1
    ) -> None:
        """Ends the primary's grant early, if it was for the request `asked` or an earlier one.

        A grant for a newer request stays, because the primary may be serving under it.

        Args:
            voters_version: as in LeaseRelease.
        """
        # The release may end our wait for the grants of former voters.
        released = self._released.pop(shard_id, (epoch, voters_version))
        if len(self._released) >= GIVEN_BACK_MAX:
            del self._released[next(iter(self._released))]
        self._released[shard_id] = max(released, (epoch, voters_version))

        # A duplicate of a released request must not be granted again.
        given_back, _forget_ms = self._given_back.pop(primary, (asked, 0))
        if len(self._given_back) >= GIVEN_BACK_MAX:
            del self._given_back[next(iter(self._given_back))]
        self._given_back[primary] = (max(asked, given_back), now_ms + self._lease_ms)

        grant = self._grants.get(shard_id)
        is_covered = (
            grant is not None and grant.primary == primary and grant.epoch <= epoch and grant.asked <= asked
        )
        if is_covered:
            del self._grants[shard_id]
            self._last_requests.pop(shard_id, None)
            if voters_version >= 0:  # the request may have been late too, so the version decides
                self._asked.pop(shard_id, None)

    def next_silence_ms(self) -> int | None:
        """When the longest-silent primary is due for a probe. Takes constant time."""
        for _primary, heard_ms in self._last_requests.values():
            return heard_ms + self._silence_ms
        return None

    def silences(self, now_ms: int) -> list[str]:
        """Returns the primaries whose renewal is overdue here, each only once.

        This justifies only a probe: the primary may have asked other voters this time.
        """
        silent: list[str] = []
        due_ms = self.next_silence_ms()
        if due_ms is None or due_ms > now_ms:
            return silent

        for shard_id, (primary, heard_ms) in list(self._last_requests.items()):
            if heard_ms + self._silence_ms > now_ms:
                break
            del self._last_requests[shard_id]
            silent.append(primary)
        return silent

    def holder(self, shard_id: str, now_ms: int, *, above: int = -1) -> str:
        """The holder of an unexpired grant with an epoch later than `above`; '' if there is none."""
        grant = self._grants.get(shard_id)
        runs = grant is not None and grant.until_ms > now_ms and grant.epoch > above
        return grant.primary if grant is not None and runs else ""

    def wait_ms(self, shard_id: str, successor: str, now_ms: int, epoch: int = 0) -> int:
        """How long until `successor` may be accepted as primary; 0 for now.

        The caller checks whether the old primary is proven dead.

        Args:
            epoch: that of the primary which it replaces.
        """
        grant = self._grants.get(shard_id)

        # The successor's own grant may be of an old epoch, so it says nothing about grants unknown to us.
        granted_ms = 0 if grant is None or grant.primary == successor else grant.until_ms - now_ms
        others_ms = self._others_until_ms - now_ms if self._former_voters_matter(shard_id, epoch) else 0
        return max(0, granted_ms, others_ms, self._forgot_until_ms - now_ms)

    def _former_voters_matter(self, shard_id: str, epoch: int) -> bool:
        """Whether the primary of this epoch may still serve under the grants of a former voter set."""
        released_epoch, voters_version = self._released.get(shard_id, (-1, -1))
        if released_epoch >= epoch and voters_version >= self._voters_version:
            return False
        return self._asked.get(shard_id, -1) < epoch


class LeaseHolder:
    """The primary's side of a lease.

    Args:
        me: our member id. It determines which voters we ask first, which spreads the load over them.
        lease_ms, margin_ms, beat_ms: see GossipConfig.
    """

    def __init__(self, me: str, lease_ms: int, margin_ms: int, beat_ms: int = 1) -> None:
        self._me = me
        self._lease_ms = lease_ms
        self._margin_ms = margin_ms
        self._beat_ms = beat_ms

        self._shard_id = ""
        self._epoch = 0
        self._voters = VoterSet(0, ())
        self._order: tuple[str, ...] = ()  # the voters, in the order in which we ask them

        self._sent_ms: dict[str, int] = {}  # by voter: the send time of the newest request it granted
        self._until_ms: dict[str, int] = {}  # by voter: when its grant ends, on our clock

        self._due_ms = 0
        self._asked_ms = 0  # the send time of our newest request
        self._given_back_ms = -1  # the send time of the newest request that we have released
        self._attempts = 0  # since a majority last granted our newest request
        self._valid_until_ms = 0
        self._answered_ms: dict[str, int] = {}  # by voter: the send time of the newest request it answered

    @property
    def shard_id(self) -> str:
        """The shard we want to serve, '' for none."""
        return self._shard_id

    @property
    def epoch(self) -> int:
        return self._epoch

    @property
    def lease_ms(self) -> int:
        """The lease duration that we request."""
        return self._lease_ms

    @property
    def valid_until_ms(self) -> int:
        """We may serve while the clock is below this. 0 without a lease."""
        return self._valid_until_ms

    @property
    def confirmed_ms(self) -> int:
        """The send time of our newest request that a majority has answered; 0 if there is none."""
        return self._of_majority(self._answered_ms)

    def serve(self, shard_id: str, epoch: int, voters: VoterSet, now_ms: int) -> None:
        """Sets the shard, epoch and voters of the lease. A new shard or epoch discards all grants."""
        if (shard_id, epoch) != (self._shard_id, self._epoch):
            self._shard_id, self._epoch = shard_id, epoch
            self._sent_ms.clear()
            self._until_ms.clear()
            self._attempts = self._valid_until_ms = 0
            self._due_ms = max(now_ms, self._given_back_ms + 1)
        elif voters != self._voters:
            self._due_ms = now_ms  # only the new set can extend the lease

        if voters != self._voters:
            self._voters = voters
            self._order = _beginning_with(self._me, voters.everyone())
            self._answered_ms = {voter: at for voter, at in self._answered_ms.items() if voter in self._order}

        self._revalue()

    def give_back(self, now_ms: int) -> int:
        """Gives up the lease, and returns the send time of our newest request.

        The voters may forget their grants up to that request, so we ignore those grants even if they arrive
        later.
        """
        self._given_back_ms = self._asked_ms
        self.serve("", 0, self._voters, now_ms)
        return self._given_back_ms

    def over(self, now_ms: int) -> bool:
        """Whether we want to serve a shard but have no valid lease."""
        return self._valid_until_ms <= now_ms and self._shard_id != ""

    def next_due_ms(self) -> int | None:
        return self._due_ms if self._shard_id else None

    def renewals(self, now_ms: int, slack_ms: int = 0, retry_ms_min: int = 0) -> tuple[str, ...]:
        """The voters to ask for a renewal, with sent_ms = now_ms; empty unless it is due within `slack_ms`.

        Args:
            retry_ms_min: the least wait for their answers before they are asked again.
        """
        if not self._shard_id or now_ms + slack_ms < self._due_ms or now_ms <= self._given_back_ms:
            return ()  # the last test: a request in the same ms as the release would count as released

        granted_ms = self.majority_granted_ms()
        is_retry = granted_ms == 0 or self._asked_ms > granted_ms  # or the first of its epoch

        # Plan the next attempt, in case this one gets no majority. RETRIES_LATER explains the long pause.
        self._attempts += 1
        retry_ms = self._lease_ms // (10 if self._attempts <= RETRIES_SOON else 4)
        if self._attempts >= RETRIES_SOON + RETRIES_LATER:
            self._attempts = RETRIES_SOON
            is_answered = self.confirmed_ms > now_ms - self._lease_ms
            if is_answered:
                retry_ms = 2 * self._lease_ms
        self._asked_ms = now_ms
        self._due_ms = now_ms + max(retry_ms, retry_ms_min)

        if is_retry:
            return self._order

        # A bare majority is enough. We keep to the voters that granted last, because they notice our silence.
        ranked = sorted(self._order, key=lambda voter: -self._sent_ms.get(voter, 0))  # stable
        for count in range(1, len(ranked)):
            if self._voters.has_quorum(ranked[:count]):
                return tuple(ranked[:count])
        return self._order

    def answered(self, voter: str, sent_ms: int) -> None:
        """Notes that a voter granted or refused the request sent at `sent_ms`."""
        is_newest = self._answered_ms.get(voter, 0) < sent_ms <= self._asked_ms
        if voter in self._order and is_newest:
            self._answered_ms[voter] = sent_ms

    def granted(
        self, voter: str, shard_id: str, epoch: int, sent_ms: int, granted_ms: int, now_ms: int
    ) -> None:
        """Counts a voter's grant of `granted_ms` for the request sent at `sent_ms`.

        Ignores grants for another process run, shard or epoch, and grants that we have released.
        """
        if (shard_id, epoch) != (self._shard_id, self._epoch) or not shard_id:
            return
        if sent_ms <= self._given_back_ms:
            return  # the voter may have forgotten it
        if voter not in self._order or not now_ms - self._lease_ms <= sent_ms <= now_ms:
            return

        # The grant counts from when we sent the request, so it ends here before it ends at the voter.
        self._sent_ms[voter] = max(sent_ms, self._sent_ms.get(voter, 0))
        until_ms = sent_ms + min(granted_ms, self._lease_ms)
        self._until_ms[voter] = max(until_ms, self._until_ms.get(voter, 0))
        self._revalue()

        # A majority has granted our newest request, so the next renewal replaces the planned retry.
        if self.majority_granted_ms() >= self._asked_ms > 0:
            self._attempts = 0
            # Voters with a shorter `lease_ms` grant less than we asked for, and the renewal must come sooner.
            shortest_ms = min(self._lease_ms, self._valid_until_ms + self._margin_ms - self._asked_ms)
            due_ms = self._asked_ms + renewal_ms(max(1, shortest_ms))
            self._due_ms = max(now_ms, on_beat(due_ms, self._beat_ms, late_ms=self._lease_ms // 50))

    def majority_granted_ms(self) -> int:
        """The latest send time for which a majority granted that request or a later one; 0 if none."""
        return self._of_majority(self._sent_ms)

    def _of_majority(self, times_ms: dict[str, int]) -> int:
        """The latest time that a majority has reached."""
        return self._voters.reached_ms(times_ms) or 0

    def _revalue(self) -> None:
        """Extends the lease to what a majority has granted. A change of the voters never shortens it."""
        self._valid_until_ms = max(self._valid_until_ms, self._of_majority(self._until_ms) - self._margin_ms)


def _beginning_with(me: str, voters: tuple[str, ...]) -> tuple[str, ...]:
    """The voters, rotated to start at `me`. If `me` is no voter, its id determines the start."""
    if not voters:
        return ()
    at = voters.index(me) if me in voters else sum(me.encode()) % len(voters)
    return voters[at:] + voters[:at]
