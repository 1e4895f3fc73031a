"""Copies the source's ACL users, which its stream does not carry. The primary of slot 0 does it for all."""

from __future__ import annotations

import contextlib
import logging
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER
from client.resp import ErrorReply
from client.topology import Address
from gossip.follow_setting import FOLLOW_REGISTER, FollowSetting
from gossip.register import ChangeRefused, RegisterError
from gossip.votes import Plain
from node.acl.foreign_rules import Translation, parse_acl_list, translate
from node.follow.connection import info_fields

if TYPE_CHECKING:
    from node.follow.shard_follower import ShardFollower

log = logging.getLogger("grapevine.follow")

PERIOD_MS: Final = 1_000


class UserCopy:
    """`error` describes the failure of the last round."""

    def __init__(self, follower: ShardFollower) -> None:
        self._follower, self._manager = follower, follower.manager
        self._translations: dict[str, Translation] = {}  # by the source's rules
        self._seen: dict[str, tuple[str, ...]] = {}  # the rules that were applied, by name
        self._refused: dict[str, str] = {}
        self.error = ""

    async def run(self) -> None:
        while self._follower.active:
            if (address := self._follower.streams_from(slot=0)) is not None:
                try:
                    error = await self._copy(await self._fetch(address))
                except (OSError, RegisterError) as failure:
                    error = f"users cannot be copied from {address}: {failure}"
                if error and error != self.error:
                    log.warning("%s", error)
                self.error = error
            await self._manager.jobs.pause(PERIOD_MS)

    def _own_logins(self) -> tuple[str, ...]:
        """Our members and operators log in as these, and must not be locked out."""
        return "default", MEMBER_USER, self._manager.config.text("masteruser"), self._follower.setting.user

    async def _fetch(self, address: Address) -> dict[str, Translation]:
        client, manager = self._follower.client, self._manager
        with contextlib.closing(await client.connect(address)) as pipe:
            lines, server = await client.ask(pipe, ("ACL", "LIST"), ("INFO", "server"))
        if isinstance(lines, ErrorReply) and "unknown command" in lines.text:  # Redis 5 has no users
            return {}
        if not isinstance(lines, list):
            raise OSError("it refuses ACL LIST")
        assert manager.users is not None
        listed = parse_acl_list([line for line in lines if isinstance(line, bytes)])
        version = info_fields(server).get("redis_version", "")
        known = self._translations
        self._translations = {
            rules: known.get(rules) or translate(rules, manager.users.catalogue, version)
            for rules in listed.values()
        }
        return {
            name: self._translations[rules]
            for name, rules in listed.items()
            if name not in self._own_logins()
        }

    async def _copy(self, translations: dict[str, Translation]) -> str:
        """Returns the first problem."""
        users, role = self._manager.users, self._manager.role
        assert users is not None
        theirs = {name: each.rules for name, each in translations.items() if each.rules}
        copied = role.topology.follow.copied_users
        own = (
            self._own_logins()
        )  # a copied user may have become one of them: it stays, and is not copied again
        if self._follower.active and set(copied) != theirs.keys():
            # That includes a user whose new rules cannot be copied: its earlier ones may allow more.
            await users.delete([name for name in copied if name not in theirs and name not in own])

            def change(data: Plain) -> Plain:
                setting = FollowSetting.from_data(data)
                same = setting.since == self._follower.setting.since
                return replace(setting, copied_users=tuple(theirs)).to_data() if same else data

            await role.service.propose(FOLLOW_REGISTER, change)
        self._seen = {name: rules for name, rules in self._seen.items() if theirs.get(name) == rules}
        self._refused = {name: text for name, text in self._refused.items() if name in self._seen}
        for name, rules in theirs.items():
            if self._follower.active and name not in self._seen:
                try:
                    await users.set_user(name, rules)
                except ChangeRefused as refusal:
                    self._refused[name] = f"cannot be copied: {refusal}"
                    await users.delete([name])
                self._seen[name] = rules
        problems = {name: each.problem for name, each in translations.items() if each.problem} | self._refused
        return next((f"user {name!r} {text}" for name, text in problems.items()), "")
