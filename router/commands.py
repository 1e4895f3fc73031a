"""Which commands a router answers.

The table of a node is the starting point, so that COMMAND tells clients of a router the same key positions as
those of a node, and a command that is added there is redirected here without anything to do:

    has keys                        stays: the engine redirects it before it would run
    about connection or process     stays
    FT commands                     redirected to a primary, which answers for all shards
    anything else without keys      answered with an error that says where to go

The last kind is made of commands whose answer would have to come from every primary (DBSIZE, SCAN, FLUSHALL).
A client that knows the cluster asks them itself; for one that does not router/proxy does, where it is wanted.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from gossip.slots import slot_of
from node.cluster.endpoints import redirection
from node.commands.secret_arguments import all_from
from node.commands.table import CommandSpec
from node.context import process_of
from node.engine.requests.reply import CommandError, Reply

if TYPE_CHECKING:
    from node.engine.requests.session import Session

# Groups of commands whose answer concerns the connection or this very process.
OWN_GROUPS: Final = frozenset({"connection", "cluster", "transactions"})


def router_commands(specs: Iterable[CommandSpec]) -> Iterator[CommandSpec]:
    """The rows of a router's table, from those of a node's."""
    for spec in specs:
        if spec.group == "search":
            yield _answered_by(redirect, spec)
        else:
            yield spec if stays(spec) else _answered_by(refuse, spec)


def _answered_by(handler: "Callable[[Session, list[bytes]], Reply]", spec: CommandSpec) -> CommandSpec:
    """The row loses its subcommands. If one of them takes a password, no argument may be logged."""
    secrets = all_from(1) if any(each.secrets for each in spec.subcommands) else spec.secrets
    return replace(spec, handler=handler, subcommands=(), secrets=secrets)


def stays(spec: CommandSpec) -> bool:
    """Whether a router treats the command as a node does."""
    if spec.group in OWN_GROUPS or spec.internal_flags & {"on_router", "cluster_wide"}:
        return True
    return has_keys(spec)


def has_keys(spec: CommandSpec) -> bool:
    """Whether the command, or each of its subcommands that is a command in its own right, names keys."""
    if spec.subcommands:
        return any(has_keys(sub) for sub in spec.subcommands)
    return spec.first_key != 0 or spec.get_keys is not None or bool(spec.key_specs)


def redirect(session: "Session", args: list[bytes]) -> Reply:
    """Answers with MOVED, as if the first argument were a key."""
    member, slot = process_of(session).cluster, slot_of(b"".join(args[1:2]))
    primary = None if member is None else member.topology.primary_of(member.topology.slot_owner(slot))
    if member is None or primary is None:
        raise CommandError("CLUSTERDOWN Hash slot not served")
    endpoint = redirection(primary, member.preferred_endpoint, secure=session.secure)
    raise CommandError(b"MOVED %d %b" % (slot, endpoint))


def refuse(_session: "Session", args: list[bytes]) -> Reply:
    """Answers a command that needs data which a router does not have."""
    name = args[0].decode("latin-1").upper()
    raise CommandError(
        f"ERR {name} needs data, and this is a router, which holds none: "
        "send it to each primary (CLUSTER SLOTS names them)"
    )
