"""A cluster's settings. A change at any member is decided by vote and reaches all members, including later
ones.

    GRAPEVINE CONFIG SET  ──>  register `shard/settings`  ──>  gossip  ──>  every member's Config

Only a member can tell whether it can apply a value. So the one that proposes asks the others afterwards, and
takes the change back if one refuses.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.call import connect
from client.connection import NoAnswer
from client.login import acting_as
from client.resp import ErrorReply
from gossip.register import ChangeRefused, NoMajority
from gossip.settings_register import CHANGING_ROW, NAMESPACES_ROW, SETTINGS_REGISTER, Setting, Settings
from node.cluster.applied_settings import AppliedSettings
from node.cluster.endpoints import member_address
from node.cluster.spread_databases import FREEZE_S, changing_in, check_members, to_freeze, wanted_text
from node.config.cluster_parameters import compared_values, shared_parameter, shared_values
from node.config.config import SetError
from node.databases import SETTING, MemberDatabases, layout_of

if TYPE_CHECKING:
    from client.login import Login
    from gossip.service import Service
    from gossip.topology import MemberView
    from gossip.votes import Plain
    from node.config.config import Config

CONFIRM_MS: Final = 2_000  # for one member to apply a decision
POLL_S: Final = 0.02
RETRY_S: Final = 1.0
ASKED_AT_ONCE: Final = 64
OLDER: Final = "older"
SILENT: Final = "silent"

log = logging.getLogger("grapevine.cluster")


@dataclass(slots=True)
class Outcome:
    """What the members have made of a decision.

    Attributes:
        refusal: names a member that cannot apply it, with its reason; None if there is none.
        unconfirmed: OLDER or SILENT for each member that has not confirmed it, by address.
    """

    refusal: SetError | None = None
    unconfirmed: dict[str, str] = field(default_factory=dict)


class ClusterSettings:
    """Call `apply` for the saved settings, and start `run` as a task when the service runs.

    Args:
        login: returns this member's login at the others.

    Attributes:
        on_applied: called after each decision has been applied.
    """

    def __init__(
        self, config: Config, service: Service, login: Callable[[], Login], databases: MemberDatabases
    ) -> None:
        self._config, self._service, self._login = config, service, login
        self.databases = databases
        self.on_applied: Callable[[], None] = lambda: None
        self.applied = AppliedSettings(config)
        self._runs = False
        self._changing = trio.Lock()  # our own proposals would compete with each other

    def apply(self) -> None:
        """Applies the decided settings."""
        topology = self._service.topology
        if topology.settings is self.applied.decided:
            return
        with self.databases.deciding(changing_in(topology.settings)):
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
            watched = None
            while True:
                version = self._service.topology.version
                self.apply()
                freeze = self.applied.decided.by_name.get(CHANGING_ROW)
                if freeze != watched and freeze is not None and freeze.value is not None:
                    nursery.start_soon(self._end_abandoned, watched := freeze)
                await self._service.wait_changed(version)

    async def _end_abandoned(self, freeze: Setting) -> None:
        """Ends a freeze of databases whose proposer has not come back to it."""
        await trio.sleep(FREEZE_S)
        while self.applied.decided.by_name.get(CHANGING_ROW) == freeze:
            await self._thaw(freeze)
            await trio.sleep(RETRY_S)

    async def _thaw(self, freeze: Setting) -> None:
        try:
            await self._change(partial(_after_freeze, freeze, {}), take_back=False)
        except (ChangeRefused, NoMajority) as error:  # another member has ended it, or will
            log.info("this member has not ended the freeze of databases: %s", error)

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        yield "grapevine_settings_revision", self.applied.decided.revision
        yield "grapevine_settings_count", len(self.applied.decided.values())
        yield "grapevine_settings_refused", ",".join(sorted(self.applied.refused))
        yield "grapevine_databases_setting", self._config.text(SETTING)
        layout = layout_of(self._config)
        yield "grapevine_databases", layout.count
        yield "grapevine_databases_spread", layout.text
        yield "grapevine_parameters", self._config.rendered(compared_values)

    async def set(self, pairs: Sequence[tuple[str, str]], *, take_back: bool = True) -> Outcome:
        """Sets parameters for all members, and returns when those that answer have applied them.

        Args:
            take_back: if a member refuses, no member keeps any of the values.
        Raises:
            SetError: see `shared_values`. Nothing has changed.
            ChangeRefused, NoMajority: see Service.propose.
        """
        values = shared_values(pairs, {})  # before a vote begins
        if SETTING in values:
            if len(values) > 1:
                raise SetError(SETTING, "set it with a command of its own")
            return await self._change_databases(values[SETTING])
        return await self._change(lambda present: shared_values(pairs, present.values()), take_back=take_back)

    async def reset(self, names: Sequence[str]) -> Outcome:
        """Gives these parameters the values of each member's own configuration. Raises as `set`."""
        values = {shared_parameter(name).name: None for name in names}
        if SETTING in values:
            outcome = await self._change_databases(values.pop(SETTING))
            if not values or outcome.refusal is not None:
                return outcome
        return await self._change(lambda _present: values, take_back=True)

    async def copy_databases(self, text: str) -> Outcome:
        """Sets `spread-databases` unchecked, as the source of this following cluster has checked it."""
        return await self._change(lambda _present: {SETTING: text}, take_back=False)

    async def _change_databases(self, text: str | None) -> Outcome:
        """Sets or resets `spread-databases` in the steps that spread_databases.py describes."""
        config, before = self._config, self.applied.decided.by_name.get(SETTING)
        frozen = to_freeze(layout_of(config), layout_of(config, wanted_text(config, text)))
        freezes: list[Setting] = []

        def freeze(present: Settings) -> Mapping[str, str | None]:
            if present.by_name.get(SETTING) != before or changing_in(present):
                raise SetError(SETTING, "another change is under way: try again")
            freezes.append(Setting(" ".join(map(str, sorted(frozen))), present.revision + 1))
            return {CHANGING_ROW: freezes[-1].value}

        with acting_as(self._login()):
            await check_members(self._service, 0, text)
            await self._change(freeze, take_back=False)
            row = self.applied.decided.by_name.get(CHANGING_ROW)
            own = row if row is not None and row in freezes else freezes[-1]
            try:
                await check_members(self._service, own.revision, text)
            except SetError:
                await self._thaw(own)
                raise
        return await self._change(partial(_after_freeze, own, {SETTING: text}), take_back=False)

    async def change_namespaces(self, edit: Callable[[str], str]) -> Outcome:
        """Like `set`, for NAMESPACES_ROW. `edit` runs within the vote, so concurrent changes all hold."""
        return await self._change(
            lambda present: {NAMESPACES_ROW: edit(present.namespaces or "")}, take_back=False
        )

    async def _change(
        self, values_for: Callable[[Settings], Mapping[str, str | None]], *, take_back: bool
    ) -> Outcome:
        if not self._runs:
            raise ChangeRefused("this member is still starting: try again, or ask another one")
        proposed: dict[int, tuple[Settings, Settings]] = {}  # by revision: before and after
        revision = 0

        def change(data: Plain) -> Plain:
            nonlocal revision
            present = Settings.from_data(data)
            for _, after in proposed.values():
                if _decided_at(present, after.revision) == _decided_at(after, after.revision):
                    revision = after.revision
                    return data  # our earlier attempt was decided after all
            try:
                after = present.changed(values_for(present))
            except SetError as error:
                raise ChangeRefused(str(error)) from None
            revision = after.revision
            proposed[revision] = present, after
            return after.to_data()

        async with self._changing:
            await self._service.propose(SETTINGS_REGISTER, change)
            before, after = proposed[revision]
            outcome = await self._spread(revision, list(_decided_at(after, revision)))
            if outcome.refusal is not None and take_back:
                await self._take_back(revision, before, outcome.refusal)
        return outcome

    async def _take_back(self, revision: int, before: Settings, refusal: SetError) -> None:
        try:
            data = await self._service.propose(
                SETTINGS_REGISTER, lambda data: Settings.from_data(data).without(revision, before).to_data()
            )
        except NoMajority as error:
            raise ChangeRefused(f"{refusal}. The other members may keep the change: {error}") from None
        await self._spread(Settings.from_data(data).revision, ())

    async def _spread(self, revision: int, names: Sequence[str]) -> Outcome:
        """Tells the members of a decision, and collects what they make of its parameters."""
        service, outcome = self._service, Outcome()
        self.apply()
        members = [each for each in service.topology.members.values() if each.status != "left"]
        service.notify(SETTINGS_REGISTER, [each.id for each in members if each.id != service.id])
        places = trio.CapacityLimiter(ASKED_AT_ONCE)

        async def confirm(member: MemberView) -> None:
            address = f"{member.host}:{member.port}"
            refused: Mapping[str, str] | str = SILENT
            if member.id == service.id:
                refused = self.applied.refused
            elif member.usable:
                async with places:
                    with trio.move_on_after(CONFIRM_MS / 1000):
                        refused = await _refusals_of(member, revision)
            if isinstance(refused, str):
                outcome.unconfirmed[address] = refused
            elif name := next((each for each in names if each in refused), ""):
                outcome.refusal = SetError(name, f"{address} refuses it: {refused[name]}")

        with acting_as(self._login()):
            async with trio.open_nursery() as nursery:
                for member in members:
                    nursery.start_soon(confirm, member)
        return outcome


def _after_freeze(
    freeze: Setting, values: Mapping[str, str | None], present: Settings
) -> dict[str, str | None]:
    """These values and the end of the freeze, provided that it has been in force all the time."""
    if present.by_name.get(CHANGING_ROW) != freeze:
        raise SetError(SETTING, "the check took too long, and nothing has changed: try again")
    return {**values, CHANGING_ROW: None}


def _decided_at(settings: Settings, revision: int) -> dict[str, str | None]:
    return {name: each.value for name, each in settings.by_name.items() if each.revision == revision}


async def _refusals_of(member: MemberView, revision: int) -> Mapping[str, str] | str:
    """Waits until a member has seen this revision. Returns its `refused`, or OLDER or SILENT."""
    try:
        async with connect(member_address(member), CONFIRM_MS) as connection:
            while True:
                match await connection.request("GRAPEVINE", "CONFIG", "APPLIED"):
                    case [int(seen), *_] if seen < revision:
                        await trio.sleep(POLL_S)
                    case [int(), *words]:
                        texts = [word.decode(errors="replace") for word in words if isinstance(word, bytes)]
                        return dict(zip(texts[::2], texts[1::2], strict=True))
                    case ErrorReply(text=text) if "unknown subcommand" in text:
                        return OLDER
                    case other:
                        raise NoAnswer(f"it answers {other!r:.100}")
    except NoAnswer as reason:
        log.info("cannot tell whether %s:%d has the cluster's settings: %s", member.host, member.port, reason)
        return SILENT
