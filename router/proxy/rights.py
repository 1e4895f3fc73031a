"""With whose rights a node connection is set up.

In Redis, a connection keeps its database and modes when it logs in as a user who could not have set them, and
when its user loses those commands. The router has checked each when the client sent it. So if the user lacks
one now, the router repeats them with the members' login, and logs in as the user last.

A node grants nothing for this. It checks each request against the user's rules for databases and keys.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.acl.log import REASONS
from node.commands import find_command
from node.commands.arguments import shown
from node.context import process_with

if TYPE_CHECKING:
    from node.engine.requests.acl import User
    from node.engine.requests.engine import Engine
    from router.proxy.identity import Identity

NO_SELECT: Final = b"NOPERM User %b has no permissions to run the 'select' command"


def greeting_for(
    engine: Engine, identity: Identity, *, reading: bool = False, connection: int = 0, shared: bool = False
) -> list[bytes]:
    """`Identity.greeting` by the present users."""
    account = process_with(engine).users.accounts.get(shown(identity.user))
    return identity.greeting(
        reading=reading,
        connection=connection,
        shared=shared,
        state_first=_sets_state_first(engine, identity, reading=reading),
        is_off=account is not None and not account.enabled,
    )


def database_refusal(engine: Engine, identity: Identity) -> bytes | None:
    """The error for an identity that gets no connection in its database; None if it gets one."""
    if not (identity.whole or identity.database):
        return None
    user = _user_of(engine, identity)
    if user is None:
        return b"NOAUTH Authentication required."

    match _denial(engine, user, _checked_selection(engine, identity)):
        case "database":
            return b"NOPERM No permissions to access database"
        case "command" if not _sets_state_first(engine, identity, reading=False):
            return NO_SELECT % user.name
    return None


def _sets_state_first(engine: Engine, identity: Identity, *, reading: bool) -> bool:
    """Whether the user lacks a command of the greeting, and the members' user has them all."""
    user = _user_of(engine, identity)
    if user is None or not user.limited:
        return False

    commands = [
        _checked_selection(engine, identity) if words == identity.selection else words
        for words in identity.state(reading=reading)
    ]
    lacks_one = any(_denial(engine, user, words) == "command" for words in commands)
    return lacks_one and process_with(engine).users.member_may_run(tuple(map(_name_of, commands)))


def _user_of(engine: Engine, identity: Identity) -> User | None:
    """None if its clients must log in first."""
    user = process_with(engine).users.engine_user(shown(identity.user))
    return user if user is not None and (identity.name or user.open) else None


def _checked_selection(engine: Engine, identity: Identity) -> list[bytes]:
    """Where databases are isolated, a node asks for SELECT before it sets a whole one's prefix."""
    if identity.database and engine.database_layout.isolated:
        return [b"SELECT", b"%d" % identity.database]
    return identity.selection


def _name_of(words: list[bytes]) -> str:
    spec = find_command(words)
    assert spec is not None
    return spec.name


def _denial(engine: Engine, user: User, words: list[bytes]) -> str:
    command = engine.registry.get(_name_of(words))
    assert command is not None
    return REASONS[user.check(command, words)[0]]
