"""CONFIG SET at the proxy, which stands for the whole cluster.

All members are asked about the parameters that the cluster can share. Then the primaries get the command, as
the client's own, so they check its login. Then the cluster decides those parameters. The others belong to one
machine, and stay on the primaries. But under `grapevine up`, all processes share the files for TLS.

A command that changes nothing at any member is answered after one question to each.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused
from client.login import Login, acting_as
from client.resp import as_bytes
from client.settings import config_set, set_at_process
from gossip.register import ChangeRefused, NoMajority
from node.cluster.settings import Objection
from node.commands.arguments import shown
from node.commands.configuration import pairs_of, set_error
from node.config.cluster_parameters import VALUE_BYTES_MAX, shared_parameter, shared_values
from node.config.config import SetError
from node.config.redis_conf import BY_ANY_NAME
from node.config.security_parameters import SENT_BY_PROXIES, rename_pairs
from node.config.siblings import Siblings
from node.databases import SETTING
from node.engine.proxy.transactions import GUARDS
from node.engine.requests.reply import CommandError
from node.network.endpoints import member_address
from router.conf_record import TLS_FILES
from router.proxy.audit import DoneHalfway
from router.proxy.server_config import keep_for_restarts

if TYPE_CHECKING:
    from gossip.settings_register import Settings
    from gossip.topology import MemberView
    from node.config.config import Config
    from node.context import ProcessContext
    from router.proxy.identity import Identity

log = logging.getLogger("grapevine.router")

NOT_FOR_PROXIES: Final = ("rename-command", "rename-commands", "tls-auth-clients-user")
# The cluster cannot store these, but on the primaries alone they would be of no use.
_FOR_EVERY_PROCESS: Final = frozenset({"masteruser", "masterauth", "cluster-allow"})
_HALFWAY: Final = "ERR CONFIG SET changed the primaries, but"


async def set_in_cluster(
    router: ProcessContext,
    identity: Identity,
    words: Sequence[bytes],
    at_primaries: Callable[[], Awaitable[bytes]],
) -> bytes:
    """The encoded reply to a client's CONFIG SET. `at_primaries` sends it there. Raises CommandError."""
    checked = await _check(router, words)
    reply = await at_primaries()
    if reply == b"+OK\r\n":
        await _follow(router, identity, words, checked)
    return reply


async def changes_nothing(router: ProcessContext, words: Sequence[bytes]) -> bool:
    """Whether every member confirms that it has all values of this CONFIG SET from the cluster already."""
    assert router.settings is not None
    pairs = [] if len(words) % 2 else pairs_of(words[2:])
    if not pairs or not all(map(_is_shared, pairs)):
        return False

    try:
        return await router.settings.has_already(pairs)
    except SetError:  # a repeated name, which the primaries refuse
        return False


async def _check(router: ProcessContext, words: Sequence[bytes]) -> Settings | None:
    """Asks the members before anything changes.

    Returns:
        The settings against which the whole command was checked; None if it has further parameters.
    Raises:
        CommandError: a member would refuse it.
    """
    assert router.settings is not None
    assert router.cluster is not None
    pairs = [] if len(words) % 2 else pairs_of(words[2:])
    if router.users.siblings is not None and any(name.lower() == "tls-port" for name, _ in pairs):
        raise set_error(SetError("tls-port", "edit that line, and run grapevine down and up"))

    shared = list(filter(_is_shared, pairs))
    if any(name.lower().startswith(("tls-", "gossip-")) for name, _ in set(pairs) - set(shared)):
        return None  # the shared ones may depend on a file that comes with them
    try:
        basis = await router.settings.check_pairs(shared)
    except Objection as error:
        name = next(name for name, _ in shared if BY_ANY_NAME[name.lower()].name == error.parameter)
        is_primary = router.cluster.topology.shard_led_by(error.member.id) is not None
        raise set_error(SetError(name, error.why if is_primary else error.reason)) from None
    except SetError:  # a repeated name, which the primaries refuse
        return None
    return basis if shared == pairs else None


async def _follow(
    router: ProcessContext, identity: Identity, words: Sequence[bytes], checked: Settings | None
) -> None:
    """Completes a CONFIG SET that all primaries have accepted.

    Raises:
        CommandError: a member cannot use a value, or the voters do not answer.
    """
    pairs = [
        (BY_ANY_NAME[name.lower()].name, value) for name, value in pairs_of(words[2:]) if _is_known(name)
    ]
    assert router.settings is not None
    files = [pair for pair in pairs if pair[0] in TLS_FILES and router.users.siblings is not None]
    try:
        if own := [pair for pair in pairs if pair in files or _is_for_every_process(*pair)]:
            await _set_for(router, identity, own)
        await keep_for_restarts(router.config, files)
        if shared := list(filter(_is_shared, pairs)):
            refusal = (await router.settings.set(shared, checked=checked)).refusal
            if refusal is not None:
                raise refusal
    except SetError as error:
        raise DoneHalfway(
            f"{_HALFWAY} not all members (possibly related to argument '{error.parameter}') - {error.reason}"
        ) from None
    except (ChangeRefused, NoMajority) as error:
        raise DoneHalfway(f"{_HALFWAY} a failover may undo that: {error}") from None


async def _set_for(router: ProcessContext, identity: Identity, pairs: list[tuple[str, str]]) -> None:
    if identity.password is not None:
        await set_everywhere(router, Login(shown(identity.name), shown(identity.password)), pairs)
        return

    # The router acts for this client. If the command corrects the members' login, only the new one works.
    login = router.users.member_login
    try:
        await set_everywhere(router, login, pairs)
    except SetError:
        if router.users.member_login == login:
            raise
        await set_everywhere(router, router.users.member_login, pairs)


def refuse_per_process(router: ProcessContext, words: Sequence[bytes]) -> None:
    """For a client of the redirecting port, which may mean the router where a proxy means the primaries.

    Raises:
        CommandError: the CONFIG SET has a parameter that belongs to one process.
    """
    for word, value in pairs_of(words[2:]):
        parameter = BY_ANY_NAME.get(word.lower())
        if (
            parameter is None
            or parameter.name == "requirepass"
            or _is_for_every_process(parameter.name, value)
        ):
            continue

        is_shared_file = parameter.name in TLS_FILES and router.users.siblings is not None
        if not (is_shared_file or _may_be_shared(parameter.name)):
            remedy = "send it to each node, and GRAPEVINE CONFIG LOCAL to a router"
            raise set_error(SetError(word, f"each process has its own value: {remedy}"))


def _may_be_shared(name: str) -> bool:
    try:
        return shared_parameter(name).name not in NOT_FOR_PROXIES
    except SetError:
        return False


def sets_databases(words: Sequence[bytes]) -> bool:
    """Whether this CONFIG SET names `spread-databases`, which no node changes alone."""
    return any(name.lower() == SETTING.encode() for name in words[2::2])


async def set_databases(router: ProcessContext, words: Sequence[bytes]) -> None:
    """Lets the cluster decide such a CONFIG SET. Raises CommandError if it refuses."""
    assert router.settings is not None
    try:
        if (refusal := (await router.settings.set(pairs_of(words[2:]))).refusal) is not None:
            raise refusal
    except SetError as error:
        raise set_error(error) from None
    except (ChangeRefused, NoMajority) as error:
        raise CommandError(f"ERR {error}") from None


def conflict_of(config: Config, proxy: str) -> str:
    """Why a proxy cannot serve with this configuration; '' if it can. `proxy` names it for the user."""
    if config.text("rename-commands"):
        return f"rename-commands does not work with {proxy}: use ACL rules instead"
    if problem := config.rendered(_rename_problem):
        return f"rename-command does not work with {proxy} {problem}"
    if config.text("tls-auth-clients-user") != "off":
        return (
            f"tls-auth-clients-user does not work with {proxy}, which logs in at the nodes with each client's"
            " password"
        )
    return ""


def _rename_problem(config: Config) -> str:
    """The launcher leaves the nodes the commands that its proxy needs. Other nodes may have lost them."""
    is_launched = config.text("router-mode") == "proxy" and Siblings.of(config) is not None
    needed = {"auth", "grapevine", *(() if is_launched else SENT_BY_PROXIES)}
    for old, new in rename_pairs(config.text("rename-command")):
        if old.lower() in needed:
            return f"for {old.upper()}, which the proxy needs: use ACL rules instead"
        if new:
            return f'for a new name: disable {old.upper()} with "", or use ACL rules instead'
    return ""


def _is_known(name: str) -> bool:
    """The primaries may be newer than this router."""
    return name.lower() in BY_ANY_NAME


def _is_for_every_process(name: str, value: str) -> bool:
    """A list of networks may be too long for a setting, and must guard the routers all the same."""
    return name in _FOR_EVERY_PROCESS or (name in GUARDS and len(as_bytes(value)) > VALUE_BYTES_MAX)


def _is_shared(pair: tuple[str, str]) -> bool:
    try:
        return shared_values([pair], {}).keys().isdisjoint(NOT_FOR_PROXIES)
    except SetError:
        return False


async def set_everywhere(router: ProcessContext, login: Login, pairs: list[tuple[str, str]]) -> None:
    """Sets parameters on all running members, until they restart. Raises SetError."""
    assert router.cluster is not None
    cluster = router.cluster
    router.config.set_many(pairs)
    failures: list[str] = []

    async def send(member: MemberView) -> None:
        set_there = set_at_process if member.kind == "router" else config_set
        async with trio.open_nursery() as nursery:
            if not member.may_vote:  # an application's host may just have been switched off
                nursery.start_soon(give_up_when_dead, member.id, nursery.cancel_scope)
            try:
                await set_there(member_address(member), pairs)
            except Refused as error:
                failures.append(str(error))
            nursery.cancel_scope.cancel()

    async def give_up_when_dead(member_id: str, sending: trio.CancelScope) -> None:
        topology = cluster.topology
        while member_id in topology.members and topology.members[member_id].usable:
            topology = await cluster.service.wait_changed(topology.version)
        log.warning("router %s has gone, and misses the new %s", member_id, pairs[0][0])
        sending.cancel()

    with acting_as(login):
        async with trio.open_nursery() as nursery:
            for member in cluster.topology.members.values():
                if member.status == "alive" and member.id != cluster.id:
                    nursery.start_soon(send, member)
    if failures:
        raise SetError(pairs[0][0], min(failures))
