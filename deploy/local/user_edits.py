"""Puts the edits of `requirepass`, `user` lines and the aclfile to the cluster's vote.

deploy/spec/users.py finds them. DIR/users.json records how far they have come.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from client.call import call_ok
from client.errors import Failed
from client.login import MEMBER_USER, WAY_BACK_PREFIX
from client.settings import DECIDE_MS
from deploy.local.access.default_user import WantedPassword, has_other_password, require_password
from deploy.local.companion import Companion
from deploy.local.followed_file import read_followed_file
from deploy.local.resizing import answering_port
from deploy.spec.users import UserEdits, digest_in, last_users, lines_in
from node.acl.users import DEFAULT
from node.acl.users_record import UsersRecord, read_users_record, write_users_record
from node.config.config_file import split_rules

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.local.launched import Launched
    from deploy.spec.plan import ClusterPlan
    from deploy.spec.settings import SharedSettings

type Note = Callable[[str], None]


class UserVotes:
    """Carries out the edits of one start or rolling restart. Its methods raise Failed or OSError."""

    def __init__(self, directory: Path, edits: UserEdits) -> None:
        self._directory = directory
        self._edits = edits

    def begin(self) -> None:
        """Gives the processes the new aclfile. A command that is cut short leaves its edits to the next."""
        last = self._edits.last
        write_users_record(
            self._directory, replace(self._edits.now, applied=last.applied, passwords=last.passwords)
        )

    def finish(self) -> None:
        """Records that the edits are in force."""
        write_users_record(self._directory, self._edits.now)

    def take_back(self) -> None:
        """After a failed start, whose settings must not count as edited back."""
        write_users_record(self._directory, self._edits.last)

    async def hold(self, node: Address) -> None:
        """Keeps these users as they are while the processes restart one by one."""
        names = self._edits.names
        present = await _users_if_allowed(node) if names else {}
        if present is None:
            self.begin()
            return

        write_users_record(self._directory, self._edits.last)
        for name in sorted(names):
            await call_ok(
                node, "ACL", "SETUSER" if name in present else "DELUSER", name, timeout_ms=DECIDE_MS
            )

    async def apply(self, members: Sequence[Address], note: Note, *, replaces: bool = True) -> None:
        """Puts the edits to the vote. `replaces`: a new password ends the others."""
        edits, node = self._edits, members[0]
        present = await _users_if_allowed(node) if edits.edited else {}
        for name in edits.edited:
            if present is None:
                note(f"warning: masteruser may not check whether an ACL command overrides the user {name}")
            elif edits.wanted.get(name) != present.get(name):
                await call_ok(node, "ACL", *edits.command_for(name, present), timeout_ms=DECIDE_MS)

        if edits.sets_password and (edits.has_new_password or edits.is_named):
            await require_password(members, WantedPassword(edits.password, edits.has_new_password, replaces))
        elif edits.has_new_password and "nopass" in split_rules(edits.wanted[DEFAULT]):
            await call_ok(node, "ACL", "SETUSER", DEFAULT, "nopass", timeout_ms=DECIDE_MS)

    async def name_overridden(self, node: Address, note: Note) -> None:
        """Warns of each line that has no effect."""
        edits = self._edits
        lines, aclfile = edits.now.applied, edits.now.aclfile
        remedy = ". ACL SAVE updates the file, and ACL LOAD undoes the change" if aclfile else ""
        present = await users_at(node) if lines else {}
        removable = {name for name in present if name != DEFAULT and not name.startswith(WAY_BACK_PREFIX)}
        for name in sorted(lines.keys() | (removable if aclfile else set())):
            if edits.wanted.get(name) != present.get(name):
                where = aclfile or "the configuration"
                note(f"warning: an ACL command has changed the user {name}, and overrides {where}{remedy}")

        if edits.is_named and edits.sets_password and await has_other_password(node, edits.password):
            note(f"warning: a command has changed the password, and overrides requirepass{remedy}")


class EditsAtStart(Companion):
    """Applies the edits before any client can log in at a router. Raises OSError.

    Args:
        needs_vote: a member has stored users that override them.
        warns: of the lines that commands override.
    """

    def __init__(self, votes: UserVotes, *, needs_vote: bool, warns: bool) -> None:
        self._votes = votes
        self._warns = warns
        self.holds_clients = needs_vote
        if needs_vote:
            votes.begin()
        else:
            votes.finish()

    async def before_clients(self, cluster: Launched) -> None:
        node = cluster.plan.address_of(await answering_port(cluster.plan))
        await self._votes.apply([node], cluster.reporter.note)
        try:
            self._votes.finish()
        except OSError as error:
            cluster.reporter.note(f"warning: the next start will apply the edits of users again: {error}")

    async def before_ready(self, cluster: Launched) -> None:
        if not self._warns:
            return
        try:
            node = cluster.plan.address_of(await answering_port(cluster.plan))
            await self._votes.name_overridden(node, cluster.reporter.note)
        except Failed as error:
            cluster.reporter.note(f"warning: cannot compare the users with the configuration: {error}")


def record_password(plan: ClusterPlan, settings: SharedSettings) -> None:
    """CONFIG SET has led to these settings, so their password is no edit. Raises Failed or OSError."""
    last = _last_record(plan)
    write_users_record(plan.directory, replace(last, passwords=[last.passwords[0], digest_in(settings)]))


def record_rewrite(
    plan: ClusterPlan, settings: SharedSettings, names: Collection[str], *, has_password: bool
) -> None:
    """As `record_password`, after these users, and perhaps the password, were written to the file."""
    last = _last_record(plan)
    applied = {name: line for name, line in last.applied.items() if name not in names}
    applied |= {name: line for name, line in lines_in(settings).items() if name in names}
    passwords = [digest_in(settings)] if has_password else last.passwords
    write_users_record(plan.directory, replace(last, applied=applied, passwords=passwords))


def _last_record(plan: ClusterPlan) -> UsersRecord:
    record = read_users_record(plan.directory)
    return last_users(record, read_followed_file(plan), plan.settings, UsersRecord())


async def users_at(address: Address) -> dict[str, str]:
    """The clients' users by name, each as `NAME RULES`. Raises Failed."""
    reply = await call_ok(address, "ACL", "LIST")
    assert isinstance(reply, list)
    lines = [each.decode(errors="surrogateescape") for each in reply if isinstance(each, bytes)]
    users = {split_rules(line)[1]: line.removeprefix("user ") for line in lines}
    users.pop(MEMBER_USER, None)
    return users


async def _users_if_allowed(node: Address) -> dict[str, str] | None:
    """None if the owner has chosen a `masteruser` without that right. Raises Failed."""
    try:
        return await users_at(node)
    except Failed as error:
        if "NOPERM" not in str(error):
            raise
        return None
