"""ACL: manages users and their permissions (node/acl)."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from client.resp import as_bytes
from node.acl.log import REASONS
from node.acl.rules import CATEGORIES, Account, Permissions, RuleError
from node.acl.users import new_password
from node.command_table import command
from node.commands.arguments import integer, shown, wrong_subcommand
from node.commands.audit import user_rules
from node.commands.command import list_names
from node.commands.help import help_row
from node.commands.secret_arguments import all_from
from node.context import process_of
from node.engine.requests.authorization import selected_database
from node.engine.requests.reply import OK, CommandError, Reply, SetReply
from node.engine.requests.steps import Steps, in_slices
from node.removed import unless_removed

if TYPE_CHECKING:
    from node.acl.cluster_users import ClusterUsers
    from node.engine.requests.session import Session
    from node.network.background_jobs import Job

_BITS_MAX: Final = 4096
_USUAL_BITS: Final = 256
_USUAL_COUNT: Final = 10
_NO_FILE: Final = (
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL"
    " SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in"
    " order to store users in the Redis configuration."
)

log = logging.getLogger("grapevine.node")


def cat(session: Session, args: list[bytes]) -> Reply:
    """ACL CAT [category]: the categories, or the commands of one."""
    if len(args) > 3:
        raise wrong_subcommand("ACL", args[1])
    if len(args) == 2:
        return [name.encode() for name in CATEGORIES]
    category = shown(args[2])
    if category.lower() not in CATEGORIES:
        raise CommandError(f"ERR Unknown category '{category[:128]}'")
    return list_names(session, lambda spec: category.lower() in spec.categories)


def set_user(session: Session, args: list[bytes]) -> Reply:
    """ACL SETUSER name [rule ...]. In a cluster it applies to all members."""
    node = process_of(session)
    name, rules = shown(args[2]), list(map(shown, args[3:]))
    if node.cluster is not None and node.users.cluster is not None:
        return _for_all_members(session, partial(_set_in_cluster, node.users.cluster, name, rules))
    try:
        node.users.set_user(name, rules)
    except RuleError as reason:
        raise CommandError(f"ERR {reason}") from None
    return OK


def delete_users(session: Session, args: list[bytes]) -> Reply:
    node = process_of(session)
    names = list(map(shown, args[2:]))
    if node.cluster is not None and node.users.cluster is not None:
        return _for_all_members(session, partial(_delete_in_cluster, node.users.cluster, names))
    try:
        return node.users.delete(names)
    except RuleError as reason:
        raise CommandError(f"ERR {reason}") from None


async def _set_in_cluster(users: ClusterUsers, name: str, rules: Sequence[str]) -> Reply:
    if await users.set_user(name, rules):
        await users.wait_known([name])
    return OK


async def _delete_in_cluster(users: ClusterUsers, names: Sequence[str]) -> Reply:
    if await users.are_deleted(names):
        return 0

    count = await users.delete(names)
    await users.wait_known(names)
    return count


def _for_all_members(session: Session, change: Job) -> Reply:
    """`change` returns when the members know of it, as the next login may reach any of them."""
    node = process_of(session)
    assert node.cluster is not None

    async def job() -> Reply:
        with node.users.changed_by(session):
            return await change()

    return node.cluster.background_jobs.start(session, unless_removed(session, job))


def get_user(session: Session, args: list[bytes]) -> Reply:
    """ACL GETUSER name: null for an unknown user."""
    account = process_of(session).users.accounts.get(shown(args[2]))
    if account is None:
        return None
    own, *others = account.permissions
    return {
        b"flags": SetReply([flag.encode() for flag in account.flags]),
        b"passwords": [digest.encode() for digest in account.passwords],
        **_permissions(own),
        b"selectors": [_permissions(each) for each in others],
    }


def _permissions(found: Permissions) -> dict[bytes, Reply]:
    return {
        b"commands": as_bytes(found.command_rules),
        b"keys": as_bytes(found.key_rules),
        b"channels": as_bytes(found.channel_rules),
        b"databases": as_bytes(found.database_rules),
    }


def listing(session: Session, _args: list[bytes]) -> Reply:
    return list_users(session, process_of(session).users.accounts.values())


def list_users(session: Session, accounts: Iterable[Account]) -> Reply:
    """A handler's result: the lines of ACL LIST for these users."""
    return session.reply_in_steps(in_slices(_lines(sorted(accounts, key=attrgetter("name")))))


def _lines(accounts: list[Account]) -> Steps[Reply]:
    lines = []
    for account in accounts:
        lines.append(as_bytes(f"user {account.name} {account.describe()}"))
        yield
    return lines


def names(session: Session, _args: list[bytes]) -> Reply:
    return list(map(as_bytes, sorted(process_of(session).users.accounts)))


def whoami(session: Session, _args: list[bytes]) -> Reply:
    return session.user.name


def dry_run(session: Session, args: list[bytes]) -> Reply:
    """ACL DRYRUN user command [argument ...]: OK, or the reason why the user may not run the command."""
    user = process_of(session).users.engine_user(shown(args[2]))
    if user is None:
        raise CommandError(f"ERR User '{shown(args[2])}' not found")
    found = session.engine.registry.get(shown(args[3]))
    if found is not None and found.children is not None and len(args) > 4:
        found = found.children.get(args[4].lower())
    if found is None:
        raise CommandError(f"ERR Command '{shown(args[3])}' not found")
    if not found.spec.accepts(len(args) - 3):
        raise CommandError(f"ERR wrong number of arguments for '{found.name}' command")
    reason, word = user.check(found, args[3:], selected_database(session, found))
    if reason == 0:
        return OK
    if REASONS[reason] == "database":
        return b"User %b has no permissions to access database %b" % (user.name, word)
    what = (
        b"run the '%b' command" % found.name.encode()
        if reason == 1
        else b"access the '%b' %b" % (word, b"key" if reason == 2 else b"channel")
    )
    return b"User %b has no permissions to %b" % (user.name, what)


def generate(_session: Session, args: list[bytes]) -> Reply:
    """ACL GENPASS [bits]."""
    if len(args) > 3:
        raise wrong_subcommand("ACL", args[1])
    bits = integer(args[2]) if len(args) == 3 else _USUAL_BITS
    if not 0 < bits <= _BITS_MAX:
        raise CommandError(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number"
            f" up to {_BITS_MAX}"
        )
    return new_password(bits).encode()


def show_log(session: Session, args: list[bytes]) -> Reply:
    """ACL LOG [count | RESET]: refusals, newest first."""
    users = process_of(session).users
    if len(args) > 3:
        raise wrong_subcommand("ACL", args[1])
    if len(args) == 3 and args[2].lower() == b"reset":
        users.log.clear()
        return OK
    now_ms = process_of(session).clock_us() // 1000
    return [
        {
            b"count": entry.count,
            b"reason": entry.reason.encode(),
            b"context": entry.context.encode(),
            b"object": entry.object,
            b"username": entry.user,
            b"age-seconds": (now_ms - entry.updated_ms) / 1000,
            b"client-info": as_bytes(entry.client),
            b"entry-id": entry.id,
            b"timestamp-created": entry.created_ms,
            b"timestamp-last-updated": entry.updated_ms,
        }
        for entry in users.log.newest(integer(args[2]) if len(args) == 3 else _USUAL_COUNT)
    ]


def load(session: Session, args: list[bytes]) -> Reply:
    """ACL LOAD. It reaches all members if they share the file. Otherwise each loads its own."""
    _need_file(session)
    users = process_of(session).users
    try:
        if users.loaded_by_all() is not None:
            return load_everywhere(session, args)
        users.load()
    except RuleError as reason:
        raise CommandError(f"ERR {reason}") from None
    return OK


def load_everywhere(session: Session, _args: list[bytes]) -> Reply:
    """ACL LOAD for all members, from this one's file."""
    _need_file(session)
    if (users := process_of(session).users.cluster) is None:
        raise CommandError("ERR this member has not joined its cluster yet: try again")
    return _for_all_members(session, users.load)


def save(session: Session, _args: list[bytes]) -> Reply:
    _need_file(session)
    try:
        process_of(session).users.save()
    except RuleError as reason:
        raise CommandError(f"ERR {reason}") from None
    except OSError as reason:
        log.error("ACL SAVE: %s", reason)
        raise CommandError(
            f"ERR There was an error trying to save the ACLs: {reason.strerror} ({reason.filename})"
        ) from None
    return OK


def _need_file(session: Session) -> None:
    if not process_of(session).config.text("aclfile"):
        raise CommandError(_NO_FILE)


_acl = partial(command, group="server", since="6.0.0")
_MINE: Final = "noscript loading stale"
_ADMIN: Final = "admin noscript loading stale"

COMMANDS = (
    _acl(
        "acl", -2, "",
        complexity="Depends on the subcommand",
        internal_flags="on_router",
        summary="Container of commands about users and what they may do.",
        subcommands=(
            _acl(
                "acl|cat", -2, _MINE,
                handler=cat, arguments="[categoryname:string]",
                console="run",
                summary="Lists the categories, or the commands of one.",
            ),
            _acl(
                "acl|deluser", -3, _ADMIN, secrets=all_from(2), audit=True, internal_flags="user_names",
                handler=delete_users, complexity="O(1) for each user, O(N) in the number of connections",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                arguments="username:string...", summary="Removes users and ends their connections.",
            ),
            _acl(
                "acl|dryrun", -4, _ADMIN, secrets=all_from(4),
                handler=dry_run, since="7.0.0", arguments="username:string command:string [arg:string]...",
                console="run",
                summary="Checks whether a user may run a command, without running it.",
            ),
            _acl(
                "acl|genpass", -2, _MINE,
                handler=generate, arguments="[bits:integer]",
                console="run",
                summary="Generates a random password.",
            ),
            _acl(
                "acl|getuser", 3, _ADMIN, secrets=all_from(2),
                handler=get_user, complexity="O(N) in the number of rules", arguments="username:string",
                console="run",
                summary="Returns the rules of a user.",
            ),
            help_row(_acl, "acl"),
            _acl(
                "acl|list", 2, _ADMIN,
                handler=listing, complexity="O(N) in the number of users",
                console="run",
                summary="Returns all users as lines of an ACL file.",
            ),
            _acl(
                "acl|load", 2, _ADMIN, audit=True,
                handler=load, complexity="O(N) in the number of users", summary="Reads the ACL file again.",
            ),
            _acl(
                "acl|log", -2, _ADMIN,
                handler=show_log, complexity="O(N) in the number of entries answered",
                arguments="[operation=(count:integer | RESET)]", report="denials",
                summary="Lists or clears denied commands and logins.",
            ),
            _acl(
                "acl|save", 2, _ADMIN,
                handler=save, complexity="O(N) in the number of users",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                summary="Writes the users to the ACL file.",
            ),
            _acl(
                "acl|setuser", -3, _ADMIN, secrets=all_from(2), audit=user_rules,
                handler=set_user, complexity="O(N) in the number of rules",
                tips="request_policy:all_nodes response_policy:all_succeeded",
                arguments="username:string [rule:string]...", summary="Makes a user, or changes its rules.",
            ),
            _acl(
                "acl|users", 2, _ADMIN,
                handler=names, complexity="O(N) in the number of users",
                console="run",
                summary="Names all users.",
            ),
            _acl(
                "acl|whoami", 2, _MINE, handler=whoami,
                console="run",
                summary="Names the user of this connection.",
            ),
        ),
    ),
)  # fmt: skip
