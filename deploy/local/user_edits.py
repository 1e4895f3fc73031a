"""Makes the owner's edits of `requirepass`, `user` lines and the aclfile count against the cluster's users.

After an ACL command, the processes ignore what their configuration says about that user. But an edited line
takes effect, by a vote. A drop-in's cold start also ends the commands' changes (owner/overrides.py).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from client.call import call_ok
from client.errors import Failed
from client.login import WAY_BACK_PREFIX
from client.resp import as_bytes
from client.settings import DECIDE_MS
from deploy.local.access.default_user import WantedPassword, has_other_password, require_password
from deploy.local.companion import Companion
from deploy.local.member_states import any_state_shows, decided_users
from deploy.local.resizing import answering_port
from deploy.spec.settings import DEFAULT_USER, USER, by_key
from deploy.spec.users import (
    config_of_members,
    configured_lines,
    configured_users,
    keeps_out,
    lines_in,
    users_at,
)
from node.acl.rules import password_digest
from node.acl.user_lines import lines_by_name
from node.acl.users import DEFAULT
from node.acl.users_record import UsersRecord, read_users_record, write_users_record
from node.config.config_file import split_rules
from router.conf_record import read_conf_record

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.local.launched import Launched
    from deploy.spec.plan import ClusterPlan
    from gossip.saved_state import SavedState

type Note = Callable[[str], None]


class UserEdits:
    """The edits that one start or rolling restart finds.

    Args:
        plan: with the new settings.
        before: the settings until now; None for a new cluster.
        of_file, typed: the settings that this command names, with --config and with --set.
    Attributes:
        names: the users that they concern.
    Raises:
        Failed, ConfigError, OSError: a rule is wrong, or a file cannot be used.
    """

    def __init__(
        self, plan: ClusterPlan, before: Sequence[str] | None, of_file: Sequence[str], typed: Sequence[str]
    ) -> None:
        self._directory = plan.directory
        config = config_of_members(plan)
        self._password = config.text("requirepass")
        self._is_typed = "requirepass" in by_key(typed)
        self._is_named = self._is_typed or "requirepass" in by_key(of_file)

        lines, aclfile = configured_lines(plan)
        self._wanted = configured_users(plan)
        named = lines_by_name(lines)
        self._now = UsersRecord(named, [digest_in(plan.settings)], aclfile, named if aclfile else {})

        self._last = last = self._now if before is None else _last_record(plan.directory, before, self._now)
        old = by_key(before or ())
        had_line = DEFAULT_USER in old or bool(old.get("aclfile"))
        self._may_change_login = had_line or DEFAULT in named or self._is_named  # of `default`

        if config.text("aclfile") and not aclfile:  # the processes' own files are unknown
            self._now = replace(self._now, applied=last.applied)
        self._edited = sorted({name for name, _ in self._now.applied.items() ^ last.applied.items()})

        if self._password:
            self.has_new_password = self._now.passwords[0] not in last.passwords
        else:  # only --set removes one
            self.has_new_password = self._is_typed and bool(old.get("requirepass"))

    def refuse_password_beside_line(self) -> None:
        """Raises Failed if a drop-in's next cold start would undo the password of --set."""
        if self._is_typed and self.has_new_password and self._password and not self._has_only_password():
            raise Failed(
                f"--set requirepass: the line of the user default in {self._now.aclfile or 'redis.conf'} has"
                " passwords, which override it: change them there"
            )

    @property
    def names(self) -> set[str]:
        return {*self._edited, *[DEFAULT] * self.has_new_password}

    def begin(self) -> None:
        """Gives the processes the new aclfile. A command that is cut short leaves its edits to the next."""
        write_users_record(
            self._directory, replace(self._now, applied=self._last.applied, passwords=self._last.passwords)
        )

    def finish(self) -> None:
        """Records that the edits are in force. Raises OSError."""
        write_users_record(self._directory, self._now)

    def take_back(self) -> None:
        """After a failed start, whose settings must not count as edited back. Raises OSError."""
        write_users_record(self._directory, self._last)

    def contradict(self, state: SavedState) -> bool:
        """Whether a member with this state would ignore an edit, or the demand for a password."""
        decided = decided_users(state)
        is_open = "nopass" in split_rules(decided.get(DEFAULT, ""))
        return not self.names.isdisjoint(decided) or (is_open and self._is_named and bool(self._password))

    async def hold(self, node: Address) -> None:
        """Keeps these users as they are while the processes restart one by one. Raises Failed."""
        present = await _users_if_allowed(node) if self.names else {}
        if present is None:
            self.begin()
            return

        write_users_record(self._directory, self._last)
        for name in sorted(self.names):
            await call_ok(
                node, "ACL", "SETUSER" if name in present else "DELUSER", name, timeout_ms=DECIDE_MS
            )

    async def apply(self, members: Sequence[Address], note: Note, *, replaces: bool = True) -> None:
        """Puts the edits to the vote. `replaces`: a new password ends the others. Raises Failed."""
        node = members[0]
        present = await _users_if_allowed(node) if self._edited else {}
        for name in self._edited:
            if present is None:
                note(f"warning: masteruser may not check whether an ACL command overrides the user {name}")
            elif self._wanted.get(name) != present.get(name):
                await call_ok(node, "ACL", *self._change(name, present), timeout_ms=DECIDE_MS)

        if self._sets_password() and (self.has_new_password or self._is_named):
            await require_password(members, WantedPassword(self._password, self.has_new_password, replaces))
        elif self.has_new_password and "nopass" in split_rules(self._wanted[DEFAULT]):
            await call_ok(node, "ACL", "SETUSER", DEFAULT, "nopass", timeout_ms=DECIDE_MS)

    def _sets_password(self) -> bool:
        return bool(self._password) and (
            self._has_only_password() or (self._is_typed and self.has_new_password)
        )

    def _has_only_password(self) -> bool:
        """A line for `default` may have passwords of its own."""
        digests = [word for word in split_rules(self._wanted[DEFAULT]) if word.startswith("#")]
        return digests == [f"#{password_digest(as_bytes(self._password))}"]

    def _change(self, name: str, present: Mapping[str, str]) -> list[str]:
        if name not in self._wanted:
            return ["DELUSER", name]

        rules = split_rules(self._wanted[name])[1:]
        lines = (each.applied.get(DEFAULT, "") for each in (self._last, self._now))
        is_about_login = any(map(keeps_out, lines)) and self._may_change_login
        if name == DEFAULT and not is_about_login:
            login = (
                each for each in split_rules(present[name]) if each in ("off", "nopass") or each[0] == "#"
            )
            rules += ["resetpass", *login]
        return ["SETUSER", name, "reset", *rules]

    async def name_overridden(self, node: Address, note: Note) -> None:
        """Warns of each line that has no effect. Raises Failed."""
        lines = self._now.applied
        remedy = ". ACL SAVE updates the file, and ACL LOAD undoes the change" if self._now.aclfile else ""
        present = await users_at(node) if lines else {}
        removable = {name for name in present if name != DEFAULT and not name.startswith(WAY_BACK_PREFIX)}
        for name in sorted(lines.keys() | (removable if self._now.aclfile else set())):
            if self._wanted.get(name) != present.get(name):
                where = self._now.aclfile or "the configuration"
                note(f"warning: an ACL command has changed the user {name}, and overrides {where}{remedy}")

        if self._is_named and self._sets_password() and await has_other_password(node, self._password):
            note(f"warning: a command has changed the password, and overrides requirepass{remedy}")


class EditsAtStart(Companion):
    """Applies the edits before any client can log in at a router. Raises OSError.

    Args:
        warns: of the lines that commands override.
    """

    def __init__(self, edits: UserEdits, plan: ClusterPlan, *, is_new: bool, warns: bool) -> None:
        self._edits = edits
        self._warns = warns and not is_new
        self.holds_clients = not is_new and any_state_shows(plan, edits.contradict)
        if self.holds_clients:
            edits.begin()
        else:
            edits.finish()

    async def before_clients(self, cluster: Launched) -> None:
        node = cluster.plan.address_of(await answering_port(cluster.plan))
        await self._edits.apply([node], cluster.reporter.note)
        try:
            self._edits.finish()
        except OSError as error:
            cluster.reporter.note(f"warning: the next start will apply the edits of users again: {error}")

    async def before_ready(self, cluster: Launched) -> None:
        if not self._warns:
            return
        try:
            node = cluster.plan.address_of(await answering_port(cluster.plan))
            await self._edits.name_overridden(node, cluster.reporter.note)
        except Failed as error:
            cluster.reporter.note(f"warning: cannot compare the users with the configuration: {error}")


def digest_in(settings: Sequence[str]) -> str:
    """The digest of their `requirepass`, which may be empty."""
    return password_digest(as_bytes(by_key(settings).get("requirepass", "")))


def record_password(plan: ClusterPlan, settings: Sequence[str]) -> None:
    """CONFIG SET has led to these settings, so their password is no edit. Raises Failed or OSError."""
    last = _last_record(plan.directory, plan.settings, UsersRecord())
    write_users_record(plan.directory, replace(last, passwords=[last.passwords[0], digest_in(settings)]))


def record_rewrite(plan: ClusterPlan, settings: Sequence[str], names: Collection[str]) -> None:
    """As `record_password`, after CONFIG REWRITE has written the password and these users."""
    last = _last_record(plan.directory, plan.settings, UsersRecord())
    applied = {name: line for name, line in last.applied.items() if name not in names}
    applied |= {name: line for name, line in lines_in(settings).items() if name in names}
    write_users_record(plan.directory, replace(last, applied=applied, passwords=[digest_in(settings)]))


def _last_record(directory: Path, before: Sequence[str], now: UsersRecord) -> UsersRecord:
    """A launcher before 0.12 has left only its settings, and its record of redis.conf."""
    record = read_users_record(directory)
    if record is not None and record.passwords:
        return record

    conf = read_conf_record(directory)
    settings = [*before, *(conf.settings if conf else ())]
    pending = conf.edited if conf else []
    applied = now.loaded if by_key(before).get("aclfile") else lines_in(settings)
    applied = applied | {key.removeprefix(USER): "" for key in pending if key.startswith(USER)}
    passwords = [""] if "requirepass" in pending else [digest_in(settings), digest_in(before)]
    return replace(record or UsersRecord(applied), passwords=passwords)


async def _users_if_allowed(node: Address) -> dict[str, str] | None:
    """None if the owner has chosen a `masteruser` without that right. Raises Failed."""
    try:
        return await users_at(node)
    except Failed as error:
        if "NOPERM" not in str(error):
            raise
        return None
