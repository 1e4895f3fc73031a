"""Compares the members' users with the file's `user` lines and the password. No I/O.

The cluster stores a user that an ACL command has changed, and the members then ignore their files. So every
change of a user is such a command. If the members have a user as some earlier file describes it, the file
has been edited. Otherwise somebody has overridden the file, perhaps to revoke a leaked password.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from client.text import many
from deploy.apply.facts import UserChange
from deploy.spec.users import users_in
from node.acl.users import DEFAULT
from node.config.config import Config
from node.config.config_file import split_rules

OLD_PASSWORD_MARK: Final = "# The user default also has the old password "  # its digest follows


@dataclass(frozen=True, slots=True)
class User:
    """`passwords`: `#DIGEST` for each, or `nopass`. `rules`: all others."""

    passwords: frozenset[str]
    rules: tuple[str, ...]

    @classmethod
    def parse(cls, line: str) -> User:
        """`line`: `NAME RULES`, as in ACL LIST."""
        words = split_rules(line)[1:]
        passwords = frozenset(each for each in words if each == "nopass" or each.startswith("#"))
        return cls(passwords, tuple(each for each in words if each not in passwords))

    def line(self, name: str) -> str:
        """The inverse of `parse`."""
        return " ".join([name, *self.rules, *sorted(self.passwords)])


@dataclass(frozen=True, slots=True)
class FileUsers:
    """The users of a member's file. Without `describes_default`, it gives that user only its passwords."""

    by_name: Mapping[str, User]
    describes_default: bool

    @classmethod
    def parse(cls, lines: Sequence[str]) -> FileUsers:
        """Raises ConfigError or Failed."""
        config = Config.load(None, lines=lines, is_stored=True)
        found = users_in(config, [f"user {each}" for each in config.user_lines], "the file")
        old = (each.removeprefix(OLD_PASSWORD_MARK) for each in lines if each.startswith(OLD_PASSWORD_MARK))
        found[DEFAULT] += "".join(f" #{each}" for each in old)

        describes_default = any(split_rules(each)[0] == DEFAULT for each in config.user_lines)
        return cls({name: User.parse(line) for name, line in found.items()}, describes_default)


def user_changes(
    present: Collection[Mapping[str, User]], wanted: FileUsers, earlier: Collection[FileUsers]
) -> Iterator[UserChange]:
    """A user that none of the files names is left alone.

    Args:
        present: the users of each member.
        earlier: the files that the hosts have, that of the last run, and the `unsettled` ones.
    """
    files = [wanted, *earlier]
    describes_default = any(each.describes_default for each in files)

    for name in sorted({name for each in files for name in each.by_name}):
        is_whole = name != DEFAULT or describes_default
        after, *known = (_part(each.by_name.get(name), is_whole=is_whole) for each in files)
        others = [user for each in present if (user := _part(each.get(name), is_whole=is_whole)) != after]
        if others:
            unknown = [each for each in others if each not in known]
            text = _describe((unknown or others)[0], after)
            yield UserChange(name, text, bool(unknown), _command(name, after, is_whole=is_whole))


def unsettled(earlier: Iterable[FileUsers], wanted: FileUsers, *, members_match: bool) -> list[FileUsers]:
    """The earlier files whose users the members may still have. A later look must know them."""
    found: list[FileUsers] = []
    for each in () if members_match else earlier:
        if each != wanted and each not in found:
            found.append(each)
    return found


def _part(user: User | None, *, is_whole: bool) -> User | None:
    return user if user is None or is_whole else User(user.passwords, ())


def _command(name: str, user: User | None, *, is_whole: bool) -> tuple[str, ...]:
    if user is None:
        return "DELUSER", name
    return "SETUSER", name, "reset" if is_whole else "resetpass", *user.rules, *sorted(user.passwords)


def _describe(before: User | None, after: User | None) -> str:
    if after is None:
        return "is deleted"
    if before is None:
        return f"is created with {_shown(after)!r}"

    parts = [f"changes {_shown(before)!r} -> {_shown(after)!r}"] if _shown(before) != _shown(after) else []
    for verb, one, other in (("gets", after, before), ("loses", before, after)):
        if count := len(one.passwords - other.passwords - {"nopass"}):
            parts.append(f"{verb} {many(count, 'password')}")
    return " and ".join(parts)


def _shown(user: User) -> str:
    return " ".join([*user.rules, *user.passwords & {"nopass"}])
