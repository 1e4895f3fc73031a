"""BACKUP: the per-node steps of `grapevine backup` and `grapevine restore` (node/backups/manager.py)."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from node.backups.manager import HOLD_MS_MAX
from node.backups.manifest import parse_slots
from node.backups.restore_order import INTO_EMPTY
from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.commands.help import help_row
from node.context import node_of
from node.engine.requests.reply import CommandError, Reply
from node.engine.structures.foreign_types import parse_types
from node.network.endpoints import member_address

if TYPE_CHECKING:
    from node.engine.requests.session import Session


def prepare(session: Session, _args: list[bytes]) -> Reply:
    return node_of(session).backups.prepare(session)


def hold(session: Session, args: list[bytes]) -> Reply:
    hold_ms = integer(
        args[2], low=1, high=HOLD_MS_MAX, range_error=f"ERR the write pause must be 1 to {HOLD_MS_MAX} ms"
    )
    return node_of(session).backups.hold(session, hold_ms)


def begin(session: Session, args: list[bytes]) -> Reply:
    options = [word.lower() for word in args[2:]]
    if options not in ([], [b"save"]):
        raise CommandError(SYNTAX_ERROR)
    node = node_of(session)
    return node.backups.begin(session, node.persistence.save_this_moment if options else None)


def salvage(session: Session, _args: list[bytes]) -> Reply:
    return node_of(session).backups.salvage(session)


def read(session: Session, _args: list[bytes]) -> Reply:
    return node_of(session).backups.read(session)


def keep(session: Session, args: list[bytes]) -> Reply:
    return node_of(session).backups.keep(session, shown(args[2]))


def seal(session: Session, args: list[bytes]) -> Reply:
    return node_of(session).backups.local.seal(session, shown(args[2]), args[3])


def drop(session: Session, args: list[bytes]) -> Reply:
    return node_of(session).backups.local.drop(session, shown(args[2]))


def listing(session: Session, _args: list[bytes]) -> Reply:
    return node_of(session).backups.local.listing(session)


def open_kept(session: Session, args: list[bytes]) -> Reply:
    if len(args) > 4:
        raise CommandError(SYNTAX_ERROR)
    return node_of(session).backups.local.open(session, *map(shown, args[2:]))


def parts(session: Session, _args: list[bytes]) -> Reply:
    return node_of(session).backups.local.parts(session)


def adopt(session: Session, args: list[bytes]) -> Reply:
    node = node_of(session)
    member = None if node.cluster is None else node.cluster.topology.members.get(shown(args[2]))
    if node.cluster is None or member is None or member.kind != "node" or member.id == node.cluster.id:
        raise CommandError("ERR name another node of this cluster by its id")
    return node.backups.local.adopt(session, member_address(member), member.id, node.users.member_login)


def restore(session: Session, args: list[bytes]) -> Reply:
    order, only_checks, words = INTO_EMPTY, False, iter(args[2:])
    for word in words:
        match word.lower():
            case b"check":
                only_checks = True
            case b"replace":
                order = replace(order, replaces=True)
            case b"db" if (value := next(words, None)) is not None:
                order = replace(order, databases=frozenset({*(order.databases or ()), integer(value, low=0)}))
            case b"skip-types" if (value := next(words, None)) is not None:
                order = replace(order, skip_types=_types(value))
            case _:
                raise CommandError(SYNTAX_ERROR)
    if order.replaces:
        _check_may_delete(session, order.databases)
    backups = node_of(session).backups
    return backups.check_restore(session, order) if only_checks else backups.restore(session, order)


def _check_may_delete(session: Session, databases: frozenset[int] | None) -> None:
    """The right to back up is no right to delete. A flush that `rename-commands` disables is no obstacle."""
    name = "flushall" if databases is None else "flushdb"
    flush = session.engine.registry.get(name)
    assert flush is not None
    if any(session.user.check(flush, [name.encode()], number)[0] for number in databases or (0,)):
        raise CommandError(f"NOPERM replacing keys needs the permission for {name.upper()}")


def _types(word: bytes) -> tuple[str, ...]:
    try:
        return parse_types(word.decode("latin-1"))
    except ValueError as error:
        raise CommandError(f"ERR {error}") from None


def begin_file(session: Session, args: list[bytes]) -> Reply:
    if len(args) > 3 and (len(args) != 5 or args[3].lower() not in (b"owned", b"strays")):
        raise CommandError(SYNTAX_ERROR)
    try:
        chosen = parse_slots(args[4].decode("latin-1")) if len(args) > 3 else None
    except ValueError:
        raise CommandError("ERR write the slots as in the manifest, such as 0-5460,7000") from None
    strays = chosen is not None and args[3].lower() == b"strays"
    return node_of(session).backups.begin_file(session, shown(args[2]), chosen, strays=strays)


def write(session: Session, args: list[bytes]) -> Reply:
    return node_of(session).backups.write(session, args[2])


def finish(session: Session, _args: list[bytes]) -> Reply:
    return node_of(session).backups.finish(session)


def announce(session: Session, _args: list[bytes]) -> Reply:
    return node_of(session).backups.announce(session)


def commit(session: Session, _args: list[bytes]) -> Reply:
    return node_of(session).backups.commit(session)


_OUT: Final = "admin noscript no_multi"
_KEPT: Final = "admin noscript loading stale no_multi"
_IN: Final = "admin noscript loading no_multi"
_backup = partial(command, group="server", since="7.2.0")

COMMANDS = (
    _backup(
        "backup", -2, "", complexity="Depends on the subcommand",
        summary="Container of commands that make and restore backups of a whole cluster.",
        subcommands=(
            _backup(
                "backup|adopt", 3, _KEPT, handler=adopt, arguments="node-id:string", audit=True,
                complexity="O(N) in the bytes that are copied",
                summary="Copies the parts of backups that another node keeps, because it is about to leave.",
            ),
            _backup(
                "backup|announce", 2, _KEPT, handler=announce, internal_flags="on_router",
                summary="Makes a replica or router answer LOADING for a restore, until this connection ends.",
            ),
            _backup(
                "backup|begin", -2, _OUT, handler=begin, arguments="[SAVE]", audit=True,
                summary="Takes the backup's snapshot and resumes writes. SAVE writes it to the node's file.",
            ),
            _backup(
                "backup|commit", 2, _IN, handler=commit,
                summary="Starts serving the restored data.",
            ),
            _backup(
                "backup|drop", 3, _KEPT, handler=drop, arguments="name:string", audit=True,
                summary="Deletes this node's part of a backup that was kept.",
            ),
            _backup(
                "backup|file", -3, _IN, handler=begin_file,
                arguments="name:string [part=(OWNED slots:string | STRAYS slots:string)]",
                summary="Names the snapshot file whose bytes come next.",
            ),
            _backup(
                "backup|finish", 2, _IN, handler=finish,
                summary="Ends the upload of snapshot files and reports this node's share of them.",
            ),
            help_row(_backup, "backup"),
            _backup(
                "backup|hold", 3, _OUT, handler=hold, arguments="milliseconds:integer",
                summary="Pauses writes until the backup begins or the timeout ends.",
            ),
            _backup(
                "backup|keep", 3, _OUT, handler=keep, arguments="name:string", audit=True,
                complexity="O(N) in the number of keys",
                summary="Writes the backup that has begun to this node's own disk.",
            ),
            _backup(
                "backup|list", 2, _KEPT, handler=listing,
                console="run",
                summary="Returns the names and manifests of the backups that are kept here.",
            ),
            _backup(
                "backup|open", -3, _KEPT, handler=open_kept, arguments="name:string [file:string]",
                audit=True,
                summary="Opens this node's part of a stored backup for BACKUP READ.",
            ),
            _backup(
                "backup|parts", 2, _KEPT, handler=parts,
                summary="Returns the files that this node keeps of each backup.",
            ),
            _backup(
                "backup|prepare", 2, _OUT, handler=prepare,
                summary="Checks that a backup can begin here and reports what it would cover.",
            ),
            _backup(
                "backup|read", 2, _KEPT, handler=read, complexity="O(N) in the bytes that are answered",
                summary="Returns the next chunk of the backup, or nothing after the last.",
            ),
            _backup(
                "backup|restore", -2, _OUT, handler=restore, audit=True,
                arguments="[SKIP-TYPES types:string] [DB index:integer] [REPLACE] [CHECK]",
                summary="Starts a restore into this node, which serves no clients meanwhile.",
            ),
            _backup(
                "backup|salvage", 2, _KEPT, handler=salvage, audit=True,
                summary="Takes a snapshot of this node's copy in any role, for a cluster without a majority.",
            ),
            _backup(
                "backup|seal", 4, _KEPT, handler=seal, arguments="name:string manifest:string",
                summary="Marks a backup as complete on all shards and deletes old automatic backups.",
            ),
            _backup(
                "backup|write", 3, _IN, handler=write, arguments="data:string",
                complexity="O(N) in the bytes that are brought",
                summary="Uploads a chunk of a snapshot file.",
            ),
        ),
    ),
)  # fmt: skip
