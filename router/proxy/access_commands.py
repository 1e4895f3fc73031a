"""The commands about logins that mean more at the proxy, which stands for the whole cluster.

The router repeats each client's login at the nodes, so a change at one process would lock clients out.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER
from client.resp import as_bytes
from gossip.register import ChangeRefused, NoMajority
from node.acl.member_login import is_own
from node.acl.users import DEFAULT, requirepass_rules
from node.commands import acl
from node.commands.configuration import pairs_of, set_error
from node.config.config import SetError
from node.config.redis_conf import BY_ANY_NAME
from node.config.redis_paths import absolute_path
from node.context import process_of
from node.engine.proxy.forwarding import Client, is_plain
from node.engine.requests.reply import CommandError, Reply
from node.removed import as_member
from router.conf_record import TLS_FILES
from router.proxy.config_set import set_everywhere
from router.proxy.hidden_cluster import hides_cluster
from router.proxy.server_config import followed_conf, keep_for_restarts
from router.replica_role import speaks_to_router

if TYPE_CHECKING:
    from node.command_table import CommandSpec
    from node.context import ProcessContext
    from node.engine.requests.session import Session

PASSWORD: Final = "requirepass"

log = logging.getLogger("grapevine.router")


def acl_row(spec: CommandSpec) -> CommandSpec:
    """A router's row for a subcommand of ACL."""
    handlers = {"acl|load": _load, "acl|list": _listing, "acl|users": _names}
    return replace(spec, handler=handlers[spec.name]) if spec.name in handlers else spec


def _load(session: Session, args: list[bytes]) -> Reply:
    return (acl.load_everywhere if is_plain(session) or _means_cluster(session) else acl.load)(session, args)


def _means_cluster(session: Session) -> bool:
    return isinstance(session, Client) and not speaks_to_router(session)


def _listing(session: Session, _args: list[bytes]) -> Reply:
    accounts = process_of(session).users.accounts.values()
    return acl.list_users(session, (each for each in accounts if _is_shown(session, each.name)))


def _names(session: Session, _args: list[bytes]) -> Reply:
    return [as_bytes(name) for name in sorted(process_of(session).users.accounts) if _is_shown(session, name)]


def _is_shown(session: Session, name: str) -> bool:
    """Tools that manage one server's users delete those that they do not know."""
    return name != MEMBER_USER or not hides_cluster(session)


async def without_logins(client: Client, words: list[bytes]) -> tuple[list[bytes], str | None]:
    """The rest of a CONFIG SET for the primaries, and the `requirepass` in it, if any.

    Raises:
        CommandError: the command is malformed, or that password would lock a member out.
    """
    pairs = pairs_of(words[2:])
    names = [BY_ANY_NAME[name.lower()].name if name.lower() in BY_ANY_NAME else name for name, _ in pairs]
    values = {name: value for name, (_, value) in zip(names, pairs, strict=True)}
    if names.count(PASSWORD) > 1:
        raise set_error(SetError(PASSWORD, "duplicate parameter"))

    users = process_of(client).users.cluster
    assert users is not None
    if PASSWORD in values:
        try:
            await users.check_password(values[PASSWORD])
        except ChangeRefused as error:
            raise set_error(SetError(PASSWORD, str(error))) from None

    taken = {PASSWORD, "masteruser", "masterauth"} if _is_for_redis(client, values) else {PASSWORD}
    rest = [pair for name, pair in zip(names, pairs, strict=True) if name not in taken]
    conf = None if values.keys().isdisjoint(TLS_FILES) else followed_conf(process_of(client).config)
    if conf is not None and conf.own:
        rest = [(name, absolute_path(name, value, conf.own["dir"])) for name, value in rest]
    return [*words[:2], *(as_bytes(word) for pair in rest for word in pair)], values.get(PASSWORD)


def _is_for_redis(client: Client, values: dict[str, str]) -> bool:
    """Whether a login is for the primary that a Redis might get. Owners set it along with `requirepass`."""
    users = process_of(client).users
    if not hides_cluster(client) or not is_own(users.member_login):
        return False
    is_members_password = users.accepts(MEMBER_USER, as_bytes(values.get("masterauth", "")))
    return values.get("masteruser", MEMBER_USER if is_members_password else "") != MEMBER_USER


async def set_password(router: ProcessContext, password: str, *, is_alone: bool) -> None:
    """CONFIG SET requirepass. `is_alone`: the command has set nothing else. Raises CommandError."""
    # As in Redis, the present value changes no user. Only a drop-in's router is sure to know that value.
    if password == router.config.text(PASSWORD) and followed_conf(router.config):
        return

    users = router.users.cluster
    assert users is not None
    try:
        with as_member(router):  # the launcher must not keep a password that only this router has voted for
            await users.set_user(DEFAULT, requirepass_rules(password))
    except (ChangeRefused, NoMajority) as error:
        outcome = "failed" if is_alone else "changed the other parameters, but failed"
        raise CommandError(
            f"ERR CONFIG SET {outcome} (possibly related to argument '{PASSWORD}') - {error}"
        ) from None
    await users.wait_known([DEFAULT])

    # The vote has decided who gets in. The parameter follows, for CONFIG GET and CONFIG REWRITE.
    await keep_for_restarts(router.config, [(PASSWORD, password)])
    try:
        await set_everywhere(router, router.users.member_login, [(PASSWORD, password)])
    except SetError as error:
        log.warning("the new password is in force, but CONFIG GET may show the old one: %s", error.reason)
