"""Builds the immutable topology from the tables of the gossip cores."""

from collections.abc import Callable, Mapping
from typing import cast

from gossip.chunked_table import changed_names
from gossip.detector import Detector
from gossip.follow_setting import FOLLOW_REGISTER, FollowSetting
from gossip.members import Member, MemberStatus
from gossip.messages import Meta
from gossip.recovery_register import RECOVERY_REGISTER, Recovery
from gossip.search_register import SEARCH_REGISTER, SearchIndexes
from gossip.settings_register import SETTINGS_REGISTER, Settings
from gossip.shape import SHAPE_REGISTER, Wish
from gossip.topology import (
    SHARD_PREFIX,
    SLOTS_REGISTER,
    USER_PREFIX,
    Kind,
    MemberView,
    ShardView,
    Topology,
    is_shard_register,
    ranges_from_data,
    rules_from_data,
)
from gossip.topology import Status as ViewStatus
from gossip.votes import MessageError, Plain, Value, VoterSet


class Views:
    """Builds one member's topology snapshots, reusing the unchanged parts of the previous one.

    That matters because offsets change many times a second, each time for only a few members.
    """

    def __init__(self) -> None:
        # By member: the metadata and status that its view was built from, and that view.
        self._members: dict[str, tuple[Meta, MemberStatus, MemberView]] = {}
        self._decided: dict[str, Value] = {}  # the registers that `_shards` and `_users` reflect
        self._shards: dict[str, ShardView] = {}
        self._users: Mapping[str, str] = {}
        self._contents: dict[str, tuple[Value | None, object]] = {}

    def build(
        self,
        detector: Detector,
        decided: Mapping[str, Value],
        voter_set: VoterSet,
        cluster_id: str,
        predecessor: Topology | None,
        version: int,
    ) -> Topology:
        """Builds the current snapshot, in one pass over members and shards."""
        detector.vitals_moved.clear()
        mine = _own_view(detector)
        members = {mine.id: mine}

        # A member's view is built anew only if something in it has changed.
        kept = self._members
        listed: dict[str, tuple[Meta, MemberStatus, MemberView]] = {}
        for member in detector.members:
            last = kept.get(member.id)
            if (
                last is None
                or last[0] is not member.meta
                or last[1] is not member.status
                or last[2].incarnation != member.incarnation
                or last[2].offset != member.offset
                or last[2].epoch_seen != member.epoch_seen
                or last[2].stored_offset != member.stored_offset
                or last[2].stored_epoch != member.stored_epoch
            ):
                last = (member.meta, member.status, _view_of(member))
            listed[member.id] = last
            members[member.id] = last[2]
        self._members = listed

        slots = decided.get(SLOTS_REGISTER)
        return Topology.build(
            version=version,
            cluster_id=cluster_id,
            members=members,
            shards=self.shards(decided),
            ranges=self._parsed(decided, SLOTS_REGISTER, ranges_from_data),
            voter_set=voter_set,
            slots_version=0 if slots is None else slots.version,
            predecessor=predecessor,
            users=self._rules(decided),
            wish=self._parsed(decided, SHAPE_REGISTER, Wish.from_data),
            follow=self._parsed(decided, FOLLOW_REGISTER, FollowSetting.from_data),
            search=self._parsed(decided, SEARCH_REGISTER, SearchIndexes.from_data),
            settings=self._parsed(decided, SETTINGS_REGISTER, Settings.from_data),
            recovery=self._parsed(decided, RECOVERY_REGISTER, Recovery.from_data),
        )

    def with_vitals(self, detector: Detector, topology: Topology) -> Topology:
        """A copy of `topology` with the newest offsets. Only the changed members' views are rebuilt."""
        changed = [_own_view(detector)]
        for member_id in sorted(detector.vitals_moved):
            member, last = detector.members.get(member_id), self._members.get(member_id)
            # A change of metadata or status must wait for `build`, because it needs a new topology version.
            if member and last and last[0] == member.meta and last[1] is member.status:
                view = _view_of(member)
                changed.append(view)
                self._members[member_id] = (member.meta, member.status, view)

        detector.vitals_moved.clear()
        return topology.with_members(changed)

    def _parsed[T](self, decided: Mapping[str, Value], name: str, parse: Callable[[Plain], T]) -> T:
        """The content of one register. Returns the same object while it does not change."""
        value, last = decided.get(name), self._contents.get(name)
        if last is None or last[0] is not value:
            last = self._contents[name] = (value, parse(None if value is None else value.data))
        return cast(T, last[1])

    def _rules(self, decided: Mapping[str, Value]) -> Mapping[str, str]:
        """The ACL rules of every user that was ever set. Returns the same object while none changes."""
        self._follow(decided)
        return self._users

    def shards(self, decided: Mapping[str, Value]) -> Mapping[str, ShardView]:
        """Every shard that has a register, by id, sorted. The next call may change the result."""
        self._follow(decided)
        return self._shards

    def _follow(self, decided: Mapping[str, Value]) -> None:
        """Brings the shards and the users up to date."""
        changed = changed_names(self._decided, decided)
        if len(self._decided) + sum(name not in self._decided for name in changed) > len(decided):
            # Registers have gone, so we have moved to another cluster.
            self._decided, self._shards, self._users = {}, {}, {}
            changed = list(decided)

        count_before = len(self._shards)
        rules = {}
        for name in changed:
            value = self._decided[name] = decided[name]
            if is_shard_register(name):
                shard_id = name.removeprefix(SHARD_PREFIX)
                self._shards[shard_id] = ShardView.from_data(shard_id, value.data)
            elif name.startswith(USER_PREFIX):
                rules[name.removeprefix(USER_PREFIX)] = rules_from_data(value.data)

        if not rules.items() <= self._users.items():  # a topology keeps its mapping, so this is a new one
            users = {**self._users, **rules}
            self._users = users if len(users) == len(self._users) else dict(sorted(users.items()))
        if len(self._shards) != count_before:
            self._shards = {shard_id: self._shards[shard_id] for shard_id in sorted(self._shards)}


def check_content(name: str, value: Value) -> None:
    """Validates a decided value, so that a topology can be built from it.

    Raises:
        MessageError: its content is not what a register of that name holds.
    """
    if name == SLOTS_REGISTER:
        ranges_from_data(value.data)
    elif name == SHAPE_REGISTER:
        Wish.from_data(value.data)
    elif name == FOLLOW_REGISTER:
        FollowSetting.from_data(value.data)
    elif name == SEARCH_REGISTER:
        SearchIndexes.from_data(value.data)
    elif name == SETTINGS_REGISTER:
        Settings.from_data(value.data)
    elif name == RECOVERY_REGISTER:
        Recovery.from_data(value.data)
    elif name.startswith(SHARD_PREFIX):
        ShardView.from_data(name.removeprefix(SHARD_PREFIX), value.data)
    elif name == "voters":
        VoterSet.from_value(value)
    elif name.startswith(USER_PREFIX):
        rules_from_data(value.data)
    else:
        raise MessageError(f"register {name[:64]!r} is not known here")


def _own_view(me: Detector) -> MemberView:
    status: ViewStatus = "left" if me.leaving else "alive"
    return _view(me.me, me.meta, status, me.incarnation, me.offset, me.epoch_seen, me.stored)


def _view_of(member: Member) -> MemberView:
    status = cast(ViewStatus, member.status.value)
    stored = (member.stored_epoch, member.stored_offset)
    return _view(member.id, member.meta, status, member.incarnation, member.offset, member.epoch_seen, stored)


def _view(
    member_id: str,
    meta: Meta,
    status: ViewStatus,
    incarnation: int,
    offset: int,
    epoch_seen: int,
    stored: tuple[int, int],
) -> MemberView:
    kind: Kind = "router" if meta.kind == "router" else "node"
    return MemberView(
        id=member_id,
        host=meta.host,
        port=meta.port,
        bus_port=meta.bus_port,
        kind=kind,
        status=status,
        incarnation=incarnation,
        shard_id=meta.shard_id,
        zone=meta.zone,
        machine_name=meta.machine,
        offset=offset,
        epoch_seen=epoch_seen,
        started_ms=meta.started_ms,
        version=meta.software,
        hostname=meta.hostname,
        tls_port=meta.tls_port,
        promotable=meta.promotable,
        last_choice=meta.last_choice,
        pinned=meta.pinned,
        stored_epoch=stored[0],
        stored_offset=stored[1],
    )
