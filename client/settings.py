"""Changes parameters: those of a whole cluster (GRAPEVINE CONFIG), or of one process."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Final

from client.call import Refused, call, call_ok
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.node_view import NodeView, Views
from client.resp import ErrorReply, Reply
from client.topology import Address, parse_fields

# `grapevine apply` lets the router of an application's host stop sooner.
ROUTERS_MAY_DIFFER: Final = frozenset({"shutdown-timeout"})
DECIDE_MS: Final = 30_000  # a vote, with a question to all members before and after it
REDIS_CONF: Final = "grapevine_redis_conf"  # in INFO of a drop-in's router: the file that it follows


async def config_set(address: Address, pairs: Iterable[tuple[str, str]]) -> None:
    """Sends CONFIG SET. Raises Refused if the process is unreachable or refuses."""
    if isinstance(reply := await _ask(address, "CONFIG", "SET", *chain(*pairs)), ErrorReply):
        raise Refused(f"{address}: {reply.text}")


async def set_at_process(address: Address, pairs: Collection[tuple[str, str]]) -> None:
    """Like `config_set`, but a router takes it for itself and not for the whole cluster."""
    reply = await _ask(address, "GRAPEVINE", "CONFIG", "LOCAL", *chain(*pairs))
    if isinstance(reply, ErrorReply):
        raise Refused(f"{address}: {reply.text}")


async def reload_at(address: Address, names: Collection[str]) -> None:
    """Has a member take these parameters from its file. Raises Refused."""
    if isinstance(reply := await _ask(address, "GRAPEVINE", "CONFIG", "RELOAD", *names), ErrorReply):
        raise Refused(f"{address}: {reply.text}")


async def changed_at(address: Address, names: Collection[str]) -> list[str]:
    """Those of these parameters that differ from the file of a member of 0.14 or later. Raises Refused."""
    reply = await _ask(address, "GRAPEVINE", "CONFIG", "CHANGED", *names)
    if isinstance(reply, list):
        return [each.decode() for each in reply if isinstance(each, bytes)]
    raise Refused(f"{address}: {_why(reply)}")


def has_settings(view: NodeView | str) -> bool:
    """Whether a member answers, and can take settings from its cluster."""
    return isinstance(view, NodeView) and "grapevine_settings_revision" in view.info


def member_with_settings(members: Views) -> Address | None:
    """A member to send GRAPEVINE CONFIG to; None if all that answer are stand-alone, or other servers."""
    able = [each for each in members.values() if isinstance(each, NodeView) and has_settings(each)]
    return min(able, key=lambda each: (each.loading, not each.serving)).address if able else None


async def cluster_settings(members: Views) -> dict[str, str]:
    """The parameters that the cluster has set. Raises Refused if no member can tell."""
    return await _cluster_config(members, "GET")


async def settings_at(address: Address) -> dict[str, str]:
    """The settings that override this process's configuration at its next start.

    A stand-alone process has none. Raises Refused if it may have some, and does not tell them.
    """
    reply = await _ask(address, "GRAPEVINE", "CONFIG", "GET")
    if isinstance(reply, list):
        return as_dict(reply)
    info = await _ask(address, "INFO", "cluster")  # BUSY or NOPERM does not say whether there are any
    if isinstance(info, bytes) and parse_fields(info).get("grapevine_settings_count", "0") == "0":
        return {}
    raise Refused(f"{address}: cannot read the cluster's settings with GRAPEVINE CONFIG GET: {_why(reply)}")


async def values_at(view: NodeView, *patterns: str) -> dict[str, str]:
    """CONFIG GET, but a router reports its own values and not a primary's. Raises Refused."""
    is_router = "grapevine_router_mode" in view.info
    words = ("GRAPEVINE", "CONFIG", "USED") if is_router else ("CONFIG", "GET")
    reply = await _ask(view.address, *words, *(patterns or ["*"]))
    if isinstance(reply, list):
        return as_dict(reply)
    raise Refused(f"{view.address}: {_why(reply)}")


async def configured_at(address: Address, names: Sequence[str]) -> dict[str, str]:
    """The values that a member has after a reset of these settings; none if it cannot tell."""
    reply = await _ask(address, "GRAPEVINE", "CONFIG", "CONFIGURED", *names)
    return as_dict(reply) if isinstance(reply, list) else {}


def check_words(values: Mapping[str, str | None]) -> list[str]:
    """The arguments of GRAPEVINE CONFIG that ask a member about these settings. None stands for a reset."""
    return ["CHECK", *_as_words(values)]


def _as_words(values: Mapping[str, str | None]) -> list[str]:
    return [name if value is None else f"{name}={value}" for name, value in values.items()]


async def check_at(address: Address, values: Mapping[str, str | None]) -> bool:
    """Raises Refused if this member would refuse these settings. False if it cannot tell."""
    match await _ask(address, "GRAPEVINE", "CONFIG", *check_words(values)):
        case [int(), bytes(name), bytes(why)]:
            raise Refused(f"{name.decode()}: {address} refuses it: {why.decode()}")
        case reply:
            return isinstance(reply, list)


async def set_in_cluster(members: Views, pairs: Sequence[tuple[str, str]]) -> list[str]:
    """Sets parameters for all members. Returns a sentence for each member that has not confirmed that.

    Raises:
        Refused: nothing has changed, unless the text says so.
    """
    return _silent(await _cluster_config(members, "SET", *chain(*pairs)))


async def reset_in_cluster(members: Views, names: Sequence[str]) -> list[str]:
    """Like `set_in_cluster`, but every member returns to the value of its own configuration."""
    return _silent(await _cluster_config(members, "RESET", *names))


def member_with_file(members: Views) -> Address | None:
    """A member of a drop-in whose next start ends the changes that its file lacks; else None."""
    views = [each for each in members.values() if isinstance(each, NodeView) and each.cluster]
    if routers := [each for each in views if each.role == "router"]:
        return next((each.address for each in routers if REDIS_CONF in each.info), None)
    return next((each.address for each in views if each.number("grapevine_local_drop_in")), None)


async def write_to_file(
    address: Address, values: Mapping[str, str | None], users: Iterable[str] = ()
) -> dict[str, str]:
    """Has a `member_with_file` write these settings, or these users as they are now. None stands for a reset.

    Returns the values that the cluster must set in place of resets. Raises Refused.
    """
    return await _config_at(address, "WRITE", *_as_words(values), *(f"user {name}" for name in users))


async def keep_at_node(address: Address, verb: str, words: Sequence[str]) -> dict[str, str]:
    """SET or RESET at a stand-alone node. Returns why a change will not outlast a restart, by parameter.

    Raises:
        Refused: nothing has changed, unless the text says so.
    """
    return await _config_at(address, verb, *words)


def _silent(unconfirmed: Mapping[str, str]) -> list[str]:
    return [
        f"{member} has not confirmed the change, and applies it when gossip reaches it"
        for member, why in unconfirmed.items()
        if why == "silent"
    ]


async def _cluster_config(members: Views, *words: str) -> dict[str, str]:
    address = member_with_settings(members)
    if address is None:
        raise Refused("no member of a Grapevine cluster answers, and only those have settings")
    return await _config_at(address, *words)


async def _config_at(address: Address, *words: str) -> dict[str, str]:
    reply = await _ask(address, "GRAPEVINE", "CONFIG", *words)
    if not isinstance(reply, list):
        raise Refused(reply.text.removeprefix("ERR ") if isinstance(reply, ErrorReply) else f"{reply!r:.80}")
    return as_dict(reply)


def _why(unexpected: Reply) -> str:
    return unexpected.text if isinstance(unexpected, ErrorReply) else f"{unexpected!r:.80}"


def as_dict(reply: Sequence[Reply]) -> dict[str, str]:
    """A reply of names and values."""
    return {
        name.decode(errors="surrogateescape"): value.decode(errors="surrogateescape")
        for name, value in zip(reply[::2], reply[1::2], strict=False)
        if isinstance(name, bytes) and isinstance(value, bytes)
    }


async def _ask(address: Address, *words: str) -> Reply:
    try:
        return await call(address, *words, timeout_ms=DECIDE_MS)
    except NoAnswer as error:
        raise Refused(str(error)) from None


async def parameters(address: Address, *names: str) -> dict[str, str]:
    """The present values of these parameters of a member, or of all."""
    reply = await call_ok(address, "CONFIG", "GET", *(names or ["*"]))
    assert isinstance(reply, list)
    return as_dict(reply)


async def own_parameters(view: NodeView) -> dict[str, str]:
    """All of a process's own values; none if it does not tell them."""
    with suppress(Failed):
        return await values_at(view)
    return {}
