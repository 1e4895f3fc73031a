"""Which commands a router answers.

The router's table is derived from a node's. So COMMAND reports the same key positions on both, and a new node
command is redirected without any change here:

    commands with keys                  unchanged: the engine redirects them before they run
    about the connection or process     unchanged, unless the client means the cluster (redirecting_port.py)
    FT commands, NAMESPACE but STATS    redirected to a primary, which answers for all shards
    other commands without keys         refused, unless the proxy serves them (redirecting_port.py)
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from foundation.slots import slot_of
from node.command_table import CommandSpec
from node.context import process_of
from node.engine.proxy.forwarding import is_plain
from node.engine.requests.dialled_host import DIALLED
from node.engine.requests.reply import CommandError, Reply
from node.network.endpoints import redirection
from router import replica_role
from router.proxy.access_commands import acl_row
from router.proxy.config_set import conflict_of
from router.proxy.hidden_cluster import unless_hidden
from router.proxy.slot_map import naming_the_proxy
from router.redirected_clients import ASK_FOR_SLOTS

if TYPE_CHECKING:
    from node.engine.requests.session import Session

# The command groups that concern only the connection or this process.
OWN_GROUPS: Final = frozenset({"connection", "cluster", "transactions"})
SHOW_THE_ROLE: Final = {"hello": replica_role.hello, "info": replica_role.info, "role": replica_role.role}


def router_commands(
    specs: Iterable[CommandSpec], on_slots_asked: Callable[[Session], None] = lambda _: None
) -> Iterator[CommandSpec]:
    """Derives a router's command table from a node's."""
    for spec in specs:
        if spec.name == "cluster":
            rows = (_reported(on_slots_asked, naming_the_proxy(row)) for row in spec.subcommands)
            yield replace(spec, subcommands=tuple(map(unless_hidden, rows)))
        elif spec.name in ("asking", "readonly", "readwrite"):
            yield unless_hidden(spec)
        elif spec.name in SHOW_THE_ROLE:
            yield replace(spec, handler=SHOW_THE_ROLE[spec.name])
        elif spec.name == "acl":
            yield replace(spec, subcommands=tuple(map(acl_row, spec.subcommands)))
        elif spec.group == "search":
            yield _answered_by(redirect, spec)
        elif spec.name == "namespace":
            rows = (
                _answered_by(redirect if each.fan_out == "any_primary" else refuse, each)
                for each in spec.subcommands
            )
            yield replace(spec, subcommands=tuple(rows))
        else:
            yield spec if stays(spec) else _answered_by(refuse, spec)


def _reported(report: Callable[[Session], None], spec: CommandSpec) -> CommandSpec:
    """Makes a row report its clients, if it tells them the slots."""
    handler = spec.handler
    if spec.name not in ASK_FOR_SLOTS or handler is None:
        return spec

    def answer(session: Session, args: list[bytes]) -> Reply:
        report(session)
        return handler(session, args)

    return replace(spec, handler=answer)


def _answered_by(handler: Callable[[Session, list[bytes]], Reply], spec: CommandSpec) -> CommandSpec:
    """Replaces the handlers of a row. Its subcommands stay, because users' rules depend on them."""
    subcommands = tuple(_answered_by(handler, each) for each in spec.subcommands)
    return replace(spec, handler=handler, subcommands=subcommands)


def stays(spec: CommandSpec) -> bool:
    """Whether a router treats the command as a node does."""
    if spec.group in OWN_GROUPS or spec.internal_flags & {"on_router", "cluster_wide"}:
        return True
    return has_keys(spec)


def has_keys(spec: CommandSpec) -> bool:
    """Whether the command, or any of its subcommands, takes keys."""
    if spec.subcommands:
        return any(has_keys(sub) for sub in spec.subcommands)
    return spec.first_key != 0 or spec.get_keys is not None or bool(spec.key_specs)


def redirect(session: Session, args: list[bytes]) -> Reply:
    """Answers with MOVED, as if the first argument were a key."""
    member = process_of(session).cluster
    slot = slot_of(b"".join(args[1:2]))
    primary = None if member is None else member.topology.primary_of(member.topology.slot_owner(slot))
    if member is None or primary is None:
        raise CommandError("CLUSTERDOWN Hash slot not served")
    endpoint = redirection(primary, member.preferred_endpoint, secure=session.secure)
    raise CommandError(b"MOVED %d %b" % (slot, DIALLED.address_for(session, endpoint)))


def refuse(session: Session, args: list[bytes]) -> Reply:
    """Answers a command that needs data which a router does not have."""
    name = args[0].decode("latin-1").upper()
    if name == "SWAPDB":  # the primaries would refuse it too
        raise CommandError("ERR SWAPDB is not allowed in cluster mode")

    question = "GRAPEVINE CLUSTER SLOTS" if is_plain(session) else "CLUSTER SLOTS"
    remedy = f"send it to each primary ({question} names them)"
    if conflict := conflict_of(process_of(session).config, "the proxy"):
        remedy += f"; {conflict}"
    raise CommandError(f"ERR {name} needs data, and this is a router, which holds none: {remedy}")
