"""The login of a cluster's members at each other: `masteruser` and `masterauth`.

With `masteruser grapevine-member` the members have a user of their own. Each member defines it from its
`masterauth`, and the cluster then stores it, so that members with another login accept it too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER, Login
from node.acl.rules import Account, password_digest

if TYPE_CHECKING:
    from node.config.config import Config

ALL_RIGHTS: Final = ("on", "~*", "&*", "+@all")
FOR_REPLICATION: Final = ("ping", "replconf", "psync")


def configured_login(config: Config) -> Login:
    """How a process with this configuration logs in to other members."""
    return Login(config.text("masteruser"), config.text("masterauth"))


def is_own(login: Login) -> bool:
    """Whether the members have a user of their own."""
    return login.user == MEMBER_USER and bool(login.password)


def password_rule(login: Login) -> str:
    """The ACL rule that adds this login's password."""
    return f"#{_digest(login)}"


def login_problem(login: Login, account: Account | None, commands: tuple[str, ...] = FOR_REPLICATION) -> str:
    """Why this login at this account fails, or may not run one of the commands; '' if it works."""
    if account is None:
        return "its masteruser does not exist"
    if not account.enabled:
        return "its user is disabled"
    if not account.nopass and not login.password:
        return "it has no masterauth"
    if not account.nopass and _digest(login) not in account.passwords:
        return "its masterauth is not a password of its user"
    for name in commands:
        if not any(each.has_command(name) for each in account.permissions):
            return f"its user may not run {name.upper()}"
    return ""


def _digest(login: Login) -> str:
    return password_digest(login.password.encode(errors="surrogateescape"))
