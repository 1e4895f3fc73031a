"""The credentials that new connections use.

A tool sets them once at startup. A server that acts for several users overrides them per task.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

PASSWORD_VARIABLE: Final = "REDISCLI_AUTH"  # as redis-cli has it
MEMBER_USER: Final = "grapevine-member"  # see node/acl/member_login.py
MEMBER_PASSWORD_FILE: Final = "member-password"  # beside the file `password`, for `setup` and in pods
WAY_BACK_PREFIX: Final = "grapevine-way-back-"  # of the users of node/replication/way_back.py


@dataclass(frozen=True, slots=True)
class Login:
    """The arguments of AUTH, which is not sent without a password."""

    user: str = ""
    password: str = ""

    def words(self) -> tuple[str, ...]:
        """The command, or nothing."""
        if not self.password:
            return ()
        return ("AUTH", *([self.user] if self.user else []), self.password)


_present = Login(password=os.environ.get(PASSWORD_VARIABLE, ""))
_for_another: ContextVar[Login | None] = ContextVar("login", default=None)


def present_login() -> Login:
    return _for_another.get() or _present


@contextmanager
def acting_as(login: Login) -> Iterator[None]:
    """New connections of this task, and of those it begins meanwhile, are this user's."""
    before = _for_another.set(login)
    try:
        yield
    finally:
        _for_another.reset(before)


def log_in_task_as(login: Login) -> None:
    """Like `acting_as`, for the rest of this task."""
    _for_another.set(login)


def log_in_as(login: Login) -> None:
    """Sets the default for all new connections of this process."""
    global _present  # noqa: PLW0603  a process is one user everywhere
    _present = login
