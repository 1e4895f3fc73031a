"""A cluster's settings. A change at any member is decided by vote and reaches all members, including later
ones.

    GRAPEVINE CONFIG SET  ──>  every member checks  ──>  register `shard/settings`  ──>  every member's Config

Only a member can tell whether it can apply a value, so all are asked first. The vote holds only if the
settings are still those that they checked against. A member that does not answer blocks nothing, because a
change may be the remedy for that.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.login import acting_as
from client.settings import check_words
from gossip.register import ChangeRefused, NoMajority
from gossip.settings_register import (
    CHANGING_ROW,
    KIND_ROW,
    NAMESPACES_ROW,
    SETTINGS_REGISTER,
    Setting,
    Settings,
)
from node.cluster.applied_settings import AppliedSettings
from node.cluster.shard_numbers import ShardNumbers
from node.cluster.spread_databases import changing_in, check_members, to_freeze, wanted_text
from node.cluster.time_limits import CONFIRM_MS, FREEZE_S
from node.config.cluster_parameters import compared_values, shared_parameter, shared_values
from node.config.config import SetError
from node.databases import SETTING, MemberDatabases, layout_of
from node.engine.reports.kept import keep_until_changed
from node.kinds.change import KindChange, Step, change_in
from node.network.inquiry import POLL_S, Answer, KeptConnections, ask_members, is_unchanged
from node.network.shown_topology import shown_topology

if TYPE_CHECKING:
    from client.login import Login
    from gossip.service import Service
    from gossip.topology import MemberView
    from gossip.votes import Plain
    from node.config.config import Config

RETRY_S: Final = 1.0
ROUNDS_MAX: Final = 20  # of asking and voting; in each that we lose, another change has been decided

log = logging.getLogger("grapevine.cluster")


@dataclass(slots=True)
class Outcome:
    """What the members have made of a decision.

    Attributes:
        refusal: names a member that cannot apply it although it did not object; None if there is none.
        unconfirmed: inquiry.SILENT for each member that has not confirmed it, by address.
    """

    refusal: SetError | None = None
    unconfirmed: dict[str, str] = field(default_factory=dict)


class Objection(SetError):
    """A member would refuse a value, so there was no vote. `why` is the reason in the member's own words."""

    def __init__(self, parameter: str, member: MemberView, why: str) -> None:
        super().__init__(parameter, f"{member.host}:{member.port} refuses it: {why}")
        self.member = member
        self.why = why


class ClusterSettings:
    """Call `apply` for the saved settings, and start `run` as a task when the service runs.

    Args:
        login: returns this member's login at the others.

    Attributes:
        on_applied: called after each decision has been applied.
        pending_for: says why this member is not ready for the next step of a change of kind, or returns ''.
    """

    def __init__(
        self, config: Config, service: Service, login: Callable[[], Login], databases: MemberDatabases
    ) -> None:
        self._config = config
        self._service = service
        self._login = login

        self.databases = databases
        self.on_applied: Callable[[], None] = lambda: None
        self.pending_for: Callable[[KindChange | None], str] = lambda _change: ""
        self.applied = AppliedSettings(config)

        self._numbers = ShardNumbers()
        self._connections = KeptConnections()
        self._runs = False
        self._changing = trio.Lock()  # our own proposals would compete with each other

    def apply(self) -> None:
        """Applies the decided settings."""
        topology = self._service.topology
        if topology.settings is self.applied.decided:
            return

        with self.databases.deciding(changing_in(topology.settings), change_in(topology.settings)):
            is_new = self.applied.follow(topology)
        self.on_applied()

        if is_new and self._runs:
            self._service.save_soon()  # the next start must know whether there is an AOF

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Applies the cluster's decisions as they arrive, until cancelled."""
        self._runs = True
        self.apply()
        task_status.started()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_shard_numbers)
            nursery.start_soon(self._connections.run)

            watched = watched_kind = None
            while True:
                version = self._service.topology.version
                self.apply()

                # Whoever froze a database may die, so every member sets a time limit on each new freeze.
                freeze = self.applied.decided.by_name.get(CHANGING_ROW)
                if freeze != watched and freeze is not None and freeze.value is not None:
                    watched = freeze
                    nursery.start_soon(self._end_abandoned, freeze)

                # The same holds for a change of kind, until it is committed or aborted.
                row = self.applied.decided.by_name.get(KIND_ROW)
                change = self.kind_change
                if row != watched_kind and change is not None and change.surplus is None:
                    watched_kind = row
                    nursery.start_soon(self._abort_abandoned, change, row)

                await self._service.wait_changed(version)

    def _leads_first_slot(self) -> bool:
        topology = self._service.topology
        first = topology.shards.get(topology.slot_owner(0))
        return first is not None and first.primary == self._service.id

    async def _keep_shard_numbers(self) -> None:
        service = self._service
        numbers = self._numbers

        def store(data: Plain) -> Plain:
            next_revision = Settings.from_data(data).changed({})
            return replace(next_revision, shard_numbers=numbers.by_shard).to_data()

        while True:
            topology = service.topology
            numbers.follow(topology)
            if numbers.are_stored or not self._leads_first_slot():
                await service.wait_changed(topology.version)
                continue

            try:
                async with self._changing:
                    await service.propose(SETTINGS_REGISTER, store)
            except (ChangeRefused, NoMajority) as error:
                log.info("the cluster has not stored the shards' numbers yet: %s", error)

            has_changed = service.topology.settings is not topology.settings
            await trio.sleep(0 if has_changed else RETRY_S)

    async def _end_abandoned(self, freeze: Setting) -> None:
        """Ends a freeze of databases whose proposer has not come back to it."""
        await trio.sleep(FREEZE_S)
        while self.applied.decided.by_name.get(CHANGING_ROW) == freeze:
            await self._thaw(freeze)
            await trio.sleep(RETRY_S)

    async def _abort_abandoned(self, change: KindChange, row: Setting | None) -> None:
        """Lets the clients of a database go on, if the tool that changes it does not renew this row."""
        await trio.sleep(FREEZE_S)
        if not self._leads_first_slot():  # proposals of all members at once would outbid each other
            await trio.sleep(FREEZE_S)

        while self.applied.decided.by_name.get(KIND_ROW) == row:
            try:
                await self.step_kind(change, Step.ABORT)
            except (ChangeRefused, NoMajority) as error:  # another member has aborted it, or will
                log.info("this member has not aborted the change of a database: %s", error)
            await trio.sleep(RETRY_S)

    async def _thaw(self, freeze: Setting) -> None:
        try:
            await self._change(partial(_after_freeze, freeze, {}))
        except (ChangeRefused, NoMajority) as error:  # another member has ended it, or will
            log.info("this member has not ended the freeze of databases: %s", error)

    def info_fields(self) -> list[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        decided = self.applied.decided
        topology = shown_topology(self._service)
        self._numbers.follow(topology)
        keep_until_changed(self._config, self.applied, self.applied.refused, self._numbers)
        shard_id = topology.members[self._service.id].shard_id

        fields = [
            ("grapevine_settings_revision", decided.revision),
            ("grapevine_settings_count", len(decided.values())),
            ("grapevine_settings_refused", ",".join(sorted(self.applied.refused))),
            ("grapevine_shard_number", self._numbers.by_shard.get(shard_id, 0)),
            *self._config.rendered(database_fields),
        ]
        if (change := change_in(decided)) is not None:
            fields.append(("grapevine_databases_change", change.text))
        fields.append(("grapevine_parameters", self._config.rendered(compared_values)))
        return fields

    async def set(self, pairs: Sequence[tuple[str, str]], *, checked: Settings | None = None) -> Outcome:
        """Sets parameters for all members, and returns when those that answer have applied them.

        Args:
            checked: the result of `check_pairs` for these pairs, if no other parameter has changed since.
        Raises:
            SetError: an Objection, or see `shared_values`. Nothing has changed.
            ChangeRefused, NoMajority: see Service.propose.
        """
        values = shared_values(pairs, {})  # before a vote begins

        # The layout of the databases has steps of its own, so it cannot change in one vote with the others.
        if SETTING in values:
            if len(values) > 1:
                raise SetError(SETTING, "set it with a command of its own")
            return await self._change_databases(values[SETTING])

        if checked is None and await self.has_already(pairs):
            return Outcome()
        return await self._ask_and_change(lambda present: shared_values(pairs, present.values()), checked)

    async def has_already(self, pairs: Sequence[tuple[str, str]]) -> bool:
        """Whether `set` would change nothing, neither the cluster's settings nor a value at any member.

        Raises:
            SetError: see `shared_values`.
        """
        return await self._has_already(shared_values(pairs, self.applied.decided.values()))

    async def _has_already(self, values: Mapping[str, str | None]) -> bool:
        rows = self.applied.decided.by_name
        is_same = all(name in rows and rows[name].value == value for name, value in values.items())
        if not (is_same and self.are_in_force(values)):
            return False

        with acting_as(self._login()):
            return await is_unchanged(self._service, [SETTINGS_REGISTER], list(values), self._connections)

    def are_in_force(self, names: Iterable[str]) -> bool:
        """Whether this member has the cluster's newest settings, and a repeated decision would do nothing."""
        is_current = self._runs and self.applied.decided is self._service.topology.settings
        return is_current and all(map(self.applied.is_in_force, names))

    async def check_pairs(self, pairs: Sequence[tuple[str, str]]) -> Settings:
        """The first half of `set`. Returns the settings that they were checked against. Raises SetError."""
        self.apply()
        basis = self.applied.decided
        await self.check(shared_values(pairs, basis.values()), basis.revision)
        return basis

    async def reset(self, names: Sequence[str]) -> Outcome:
        """Gives these parameters the values of each member's own configuration. Raises as `set`."""
        values = {shared_parameter(name).name: None for name in names}

        # The others are checked first, so that an objection to them leaves the databases as they are.
        if SETTING in values:
            del values[SETTING]
            await self.check(values)
            outcome = await self._change_databases(None)
            if not values or outcome.refusal is not None:
                return outcome

        if await self._has_already(values):
            return Outcome()
        return await self._ask_and_change(lambda _present: values)

    async def copy_databases(self, text: str) -> Outcome:
        """Sets `spread-databases` unchecked, as the source of this following cluster has checked it."""
        return await self._change(lambda _present: {SETTING: text})

    async def _change_databases(self, text: str | None) -> Outcome:
        """Sets or resets `spread-databases` in the steps that spread_databases.py describes."""
        config = self._config
        before = self.applied.decided.by_name.get(SETTING)
        frozen = to_freeze(layout_of(config), layout_of(config, wanted_text(config, text)))
        freezes: list[Setting] = []

        def freeze(present: Settings) -> Mapping[str, str | None]:
            has_changed = present.by_name.get(SETTING) != before
            is_changing = changing_in(present) or change_in(present)
            if has_changed or is_changing:
                raise SetError(SETTING, "another change is under way: try again")

            freezes.append(Setting(" ".join(map(str, sorted(frozen))), present.revision + 1))
            return {CHANGING_ROW: freezes[-1].value}

        with acting_as(self._login()):
            await check_members(self._service, 0, text)
            await self._change(freeze)

            # The vote may have called `freeze` more than once, and an earlier attempt may have won.
            row = self.applied.decided.by_name.get(CHANGING_ROW)
            own = row if row is not None and row in freezes else freezes[-1]

            # A key may have been written between the first check and the freeze.
            try:
                await check_members(self._service, own.revision, text)
            except SetError:
                await self._thaw(own)
                raise

        with trio.move_on_after(CONFIRM_MS / 1000):  # then proxies close the clients that are still blocked
            while frozen and await self.pending():  # noqa: ASYNC110
                await trio.sleep(POLL_S)

        return await self._change(partial(_after_freeze, own, {SETTING: text}))

    @property
    def kind_change(self) -> KindChange | None:
        """The change of a database with keys that is under way, as far as this member has applied it."""
        return change_in(self.applied.decided)

    async def step_kind(self, change: KindChange, step: Step) -> None:
        """Votes on a step of node/kinds/change.py. Raises ChangeRefused or NoMajority."""

        def values_for(present: Settings) -> Mapping[str, str | None]:
            try:
                after = change.after(step, change_in(present))
            except ChangeRefused as refusal:  # the step that came first may have reached only a minority
                raise _Overtaken(present) from refusal
            if after is None:
                return {KIND_ROW: None}

            layout = layout_of(self._config, wanted_text(self._config, present.values().get(SETTING)))
            new = layout.with_kind(after.target)
            is_outdated = new == layout or not layout.isolated or changing_in(present)
            if step is Step.BEGIN and is_outdated:
                raise ChangeRefused(f"{SETTING} has changed meanwhile")

            # The commit sets the layout in the same vote, so the layout always names the place with all keys.
            if step is Step.COMMIT:
                return {KIND_ROW: after.text, SETTING: new.text}
            return {KIND_ROW: after.text}

        try:
            await self._change(values_for)
        except _Overtaken as overtaken:
            raise ChangeRefused(str(overtaken.__cause__)) from None

        if step is not Step.RENEW:
            log.info("%s: %s", change.target.command, step)

    def pending_here(self) -> dict[str, str]:
        """This member's answer to `pending`."""
        reason = self.pending_for(self.kind_change)
        return {KIND_ROW: reason} if reason else {}

    async def pending(self, *, only_primaries: bool = False) -> list[str]:
        """Why members are not ready for the next step of the change. Of dead ones, only primaries count."""
        service = self._service
        answers = await self._ask(["PENDING"], self.applied.decided.revision)

        topology = service.topology
        reasons = []
        primaries = {topology.shards[shard].primary for *_, shard in topology.ranges()}
        for member, answer in [*answers, (topology.members[service.id], self.pending_here())]:
            matters = member.id in primaries or (member.usable and not only_primaries)
            if answer and matters:
                reason = "it does not answer" if isinstance(answer, str) else answer[KIND_ROW]
                reasons.append(f"{member.host}:{member.port}: {reason}")
            primaries.discard(member.id)

        # Whoever is left could not even be asked.
        return [*reasons, "a shard has no primary"] if primaries else reasons

    async def change_namespaces(self, edit: Callable[[str], str]) -> Outcome:
        """Like `set`, for NAMESPACES_ROW. `edit` runs within the vote, so concurrent changes all hold."""
        return await self._change(lambda present: {NAMESPACES_ROW: edit(present.namespaces or "")})

    async def check(self, values: Mapping[str, str | None], revision: int = 0) -> None:
        """Asks every member that answers, once it has applied this revision. None stands for a reset.

        Raises:
            Objection: one would refuse the values. A primary's comes first.
        """
        if not values:
            return

        service = self._service
        objections = []
        try:
            self.applied.check(values)
        except SetError as error:
            objections.append(Objection(error.parameter, service.topology.members[service.id], error.reason))

        for member, answer in await self._ask(check_words(values), revision):
            # A string stands for no answer, which is no objection.
            if not isinstance(answer, str):
                objections += (Objection(name, member, why) for name, why in answer.items())

        if objections:
            raise min(objections, key=lambda each: service.topology.shard_led_by(each.member.id) is None)

    async def _ask(self, words: Sequence[str], revision: int) -> list[tuple[MemberView, Answer]]:
        kept = self._connections if self._runs else None
        with acting_as(self._login()):
            return await ask_members(self._service, words, revision, CONFIRM_MS, kept)

    async def _ask_and_change(
        self, values_for: Callable[[Settings], Mapping[str, str | None]], checked: Settings | None = None
    ) -> Outcome:
        self._check_running()
        self.apply()
        basis = self.applied.decided

        def if_unchanged(present: Settings) -> Mapping[str, str | None]:
            if present.values() != basis.values():
                raise _Overtaken(present)
            return values

        for _ in range(ROUNDS_MAX):
            values = values_for(basis)
            if basis is not checked:
                await self.check(values, basis.revision)

            try:
                return await self._change(if_unchanged)
            except _Overtaken as overtaken:
                basis = overtaken.present
                self.apply()

        raise ChangeRefused("not applied: other changes of the settings keep coming first. Try again")

    def _check_running(self) -> None:
        if not self._runs:
            raise ChangeRefused("this member is still starting: try again, or ask another one")

    async def _change(self, values_for: Callable[[Settings], Mapping[str, str | None]]) -> Outcome:
        """Votes on what `values_for` makes of the present settings. It may raise SetError or _Overtaken."""
        self._check_running()
        proposed: dict[int, Settings] = {}  # by revision
        result: Settings | _Overtaken = self.applied.decided

        def change(data: Plain) -> Plain:
            nonlocal result
            present = Settings.from_data(data)

            # The register may call this again, with a value that has our own earlier attempt in it.
            for after in proposed.values():
                if _decided_at(present, after.revision) == _decided_at(after, after.revision):
                    result = after
                    return data  # our earlier attempt was decided after all

            try:
                result = after = present.changed(values_for(present))
            except SetError as error:
                raise ChangeRefused(str(error)) from None
            except _Overtaken as overtaken:
                result = overtaken
                return present.to_data()  # the vote completes the other change, and spreads it

            proposed[after.revision] = after
            return after.to_data()

        async with self._changing:
            await self._service.propose(SETTINGS_REGISTER, change)
            if isinstance(result, _Overtaken):
                raise result
            return await self._spread(result.revision, list(_decided_at(result, result.revision)))

    async def _spread(self, revision: int, names: Sequence[str]) -> Outcome:
        """Tells the members of a decision, and collects what they make of its parameters."""
        service = self._service
        outcome = Outcome()
        self.apply()

        members = [each for each in service.topology.members.values() if each.status != "left"]
        service.notify(SETTINGS_REGISTER, [each.id for each in members if each.id != service.id])

        answers = await self._ask(["APPLIED"], revision)
        for member, refused in [*answers, (service.topology.members[service.id], self.applied.refused)]:
            address = f"{member.host}:{member.port}"
            if isinstance(refused, str):
                outcome.unconfirmed[address] = refused
            elif name := next((each for each in names if each in refused), ""):
                outcome.refusal = SetError(name, f"{address} cannot apply it: {refused[name]}")
        return outcome


class _Overtaken(Exception):
    """Other parameters were decided while the members checked ours."""

    def __init__(self, present: Settings) -> None:
        super().__init__()
        self.present = present


def _after_freeze(
    freeze: Setting, values: Mapping[str, str | None], present: Settings
) -> dict[str, str | None]:
    """These values and the end of the freeze, provided that it has been in force all the time."""
    if present.by_name.get(CHANGING_ROW) != freeze:
        raise SetError(SETTING, "the check took too long, and nothing has changed: try again")
    return {**values, CHANGING_ROW: None}


def _decided_at(settings: Settings, revision: int) -> dict[str, str | None]:
    return {name: each.value for name, each in settings.by_name.items() if each.revision == revision}


def database_fields(config: Config) -> tuple[tuple[str, object], ...]:
    """What INFO tells followers and tools about the layout of the databases."""
    layout = layout_of(config)
    return (
        ("grapevine_databases_setting", config.text(SETTING)),
        ("grapevine_databases", layout.count),
        ("grapevine_databases_spread", layout.text),
    )
