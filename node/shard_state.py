"""The kinds of state that a shard holds, and what each event does to each of them.

Events walk KINDS through the functions at the end of this module. A row must fill every column: with a
function, or with a `Note` that says why the event has nothing to do for it here. A new kind also needs a row
in chaos/lifecycle/kinds.py, which takes it through the events on real processes.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from node.engine.data.rdb import SnapshotError
from node.engine.data.tag_metadata import invalidated, learn_invalidated, replace_invalidated, replacing_word
from node.engine.requests.reply import CommandError
from node.engine.scripts import shard_scripts
from node.engine.scripts.functions import flush_libraries, library_codes, load_library
from node.engine.scripts.scripts import scripts_in
from node.namespaces.manager import NAMESPACES_FIELD, manager_of
from node.snapshots.paced_snapshot import take_functions
from node.snapshots.saved_indexes import indexes_of
from node.snapshots.slot_marks import MARKS_FIELD, parse_marks, role_with_slots

if TYPE_CHECKING:
    from node.engine.data.keyspace import Keyspace
    from node.engine.data.rdb import Decoder
    from node.engine.requests.engine import Engine

log = logging.getLogger("grapevine.cluster")

EVAL_SCRIPTS: Final = b"EVAL-SCRIPTS"

Commands = list[tuple[bytes, ...]]


@dataclass(frozen=True, slots=True)
class Note:
    """Describes the effect of an event on a kind for which this table has no function."""

    text: str


@dataclass(frozen=True, slots=True)
class SlotMove:
    """Sends a kind ahead of migrating slots. The flag of `receive`: the target has no slots yet."""

    send: Callable[[Engine], Sequence[bytes]]
    receive: Callable[[Engine, Sequence[bytes], bool], None]


@dataclass(frozen=True, slots=True)
class SourceCopy:
    """A followed source's snapshot. `sole`: no other server feeds this shard."""

    keyspace: Keyspace
    decoder: Decoder
    sole: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class StateKind:
    """One row. No column has a default, so a new kind or event cannot be left out.

    Attributes:
        name: also identifies the kind in the slot migration protocol.
        flush: a client has flushed a database, or all (-1).
        snapshot, log_replay: writing a snapshot; applying the AOF or a primary's stream.
        load: a snapshot has been decoded, at a start or in a full sync. Returns what it left out.
        set_aside: another data set is about to be decoded. Returns the function that undoes this.
        discard: the data set is given up: the node leaves its shard, or a restore begins or fails.
        follow: returns the commands that adopt a source's state, so that replicas and the AOF get them too.
    """

    name: bytes
    flush: Callable[[Engine, int], None] | Note
    snapshot: Note
    log_replay: Note
    load: Callable[[Engine, Decoder, bool], list[str]] | Note
    set_aside: Callable[[Engine], Callable[[], object]] | Note
    discard: Callable[[Engine], object] | Note
    slot_move: SlotMove | Note
    follow: Callable[[Engine, SourceCopy], Commands] | Note


def _set_keys_aside(engine: Engine) -> Callable[[], object]:
    engine.keyspace.set_aside()
    return engine.keyspace.take_back


def _set_tags_aside(engine: Engine) -> Callable[[], object]:
    before = invalidated(engine.keyspace)
    replace_invalidated(engine.keyspace, b"")
    return lambda: replace_invalidated(engine.keyspace, before)


def learn_tags(engine: Engine, text: bytes) -> bool:
    """Adopts the invalidations that another member remembers. Returns whether we had missed any."""
    learned = learn_invalidated(engine.keyspace, text, has_leases=bool(engine.leases))
    if learned:
        engine.effects.append(0, [b"PING", learned])
    return bool(learned)


def _receive_tags(engine: Engine, texts: Sequence[bytes], _new: bool) -> None:
    for text in texts:
        learn_tags(engine, text)


def _follow_tags(engine: Engine, source: SourceCopy) -> Commands:
    used = invalidated(engine.keyspace) or invalidated(source.keyspace)
    return [(b"PING", replacing_word(source.keyspace))] if used else []


def _move_of_scripts(kind: bytes) -> SlotMove:
    def receive(engine: Engine, texts: Sequence[bytes], _new: bool) -> None:
        ours = set(shard_scripts.texts_of(engine, kind))
        for text in texts:
            if text not in ours:
                shard_scripts.adopt(engine, kind, text)
                shard_scripts.replicate(engine, kind, text)

    return SlotMove(lambda engine: shard_scripts.texts_of(engine, kind), receive)


def _load_scripts(engine: Engine, decoder: Decoder, _strict: bool) -> list[str]:
    field = decoder.aux.get(shard_scripts.SCRIPTS_FIELD)
    if field is None or not engine.cluster or shard_scripts.load_field(engine, field):
        return []
    return ["cached scripts in a damaged field"]


def _load_functions(engine: Engine, decoder: Decoder, strict: bool) -> list[str]:
    troubles = take_functions(engine, decoder.functions)
    if troubles and strict:
        raise SnapshotError(troubles[0])
    return troubles


def _receive_functions(engine: Engine, codes: Sequence[bytes], new: bool) -> None:
    """A shard without slots replaces its libraries. Any other only adds those that it lacks."""
    ours = set(library_codes(engine))
    for code in codes:
        if code in ours:
            continue
        try:
            load_library(engine, code, new, limited=False)
        except CommandError as error:
            if new:
                raise
            text = error.text.decode("utf-8", "replace")
            log.warning("skipped a function library that came with migrating slots: %s", text)
        else:
            engine.effects.append(0, [b"FUNCTION", b"LOAD", b"REPLACE", code])


def _function_names(code: bytes) -> list[bytes]:
    """What a library may register. Unless each registration spells its name out, that is any quoted word."""
    spelled = re.findall(rb"""(?:register_function\s*\(|function_name\s*=)\s*["'](\w+)["']\s*[,}]""", code)
    return (
        spelled
        if len(spelled) == code.count(b"register_function")
        else re.findall(rb"""["'](\w+)["']""", code)
    )


def _follow_functions(engine: Engine, source: SourceCopy) -> Commands:
    """One of several sources deletes only the libraries whose functions have moved to another one."""
    ours = {library.code: library for library in scripts_in(engine).libraries.values()}
    codes = dict.fromkeys(source.decoder.functions)
    new = [code for code in codes if code not in ours]
    names = {name.lower() for code in new for name in _function_names(code)}
    gone = [
        library.name
        for code, library in ours.items()
        if code not in codes
        and (source.sole or any(each.name.lower() in names for each in library.functions))
    ]
    return [
        *((b"FUNCTION", b"DELETE", name) for name in gone),
        *((b"FUNCTION", b"LOAD", b"REPLACE", code) for code in new),
    ]


def _load_indexes(engine: Engine, decoder: Decoder, _strict: bool) -> list[str]:
    indexes = indexes_of(engine)
    return [] if indexes is None else indexes.load(decoder.aux)


def _load_namespaces(engine: Engine, decoder: Decoder, is_own_file: bool) -> list[str]:
    if (encoded := decoder.aux.get(NAMESPACES_FIELD)) is None or (manager := manager_of(engine)) is None:
        return []
    if not is_own_file:
        manager.receive(encoded)
        return []

    manager.pass_on(encoded)
    if encoded and manager.encoded is None:  # the file was copied from another node
        return [f"namespaces, but not their keys. Use NAMESPACE SET for: {encoded.decode(errors='replace')}"]
    return []


def _flush_arrived(engine: Engine, database: int) -> None:
    if (role := role_with_slots(engine)) is not None:
        role.migrations.flush_arrived(database)


def _load_marks(engine: Engine, decoder: Decoder, _strict: bool) -> list[str]:
    if (role := role_with_slots(engine)) is not None:
        role.manual_moves.replace(parse_marks(decoder.aux.get(MARKS_FIELD, b"")))
    return []


def _discard_marks(engine: Engine) -> None:
    if (role := role_with_slots(engine)) is not None:
        role.manual_moves.replace(())


_KEPT: Final = Note("unchanged")
_WITH_SCRIPTS: Final = Note("together with SCRIPTS")
_IN_REGISTER: Final = Note("unchanged: the voters hold it, and gossip spreads it")

KINDS: Final = (
    StateKind(
        name=b"KEYS",  # with their TTLs, tags and memcached flags, in all databases
        flush=Note("deleted"),
        snapshot=Note("written by the snapshot's encoder"),
        log_replay=Note("changed by commands; nothing expires or is evicted by itself"),
        load=Note("put by the decoder"),
        set_aside=_set_keys_aside,
        discard=lambda engine: engine.keyspace.clear(-1),
        slot_move=Note("sent as commands into hidden databases (slots/slot_export.py)"),
        follow=Note("replaced slot by slot (follow/staged_copy.py)"),
    ),
    StateKind(
        # The marks of slots that move key by key, and the hidden keys of slots that move whole. A promoted
        # replica has both, and settles them with the voters (slots/slot_migrations.py, misplaced_keys.py).
        name=b"MOVING-SLOTS",
        flush=_flush_arrived,
        snapshot=Note(
            "marks are an aux field; a backup has no hidden keys, and waits for those that have left"
        ),
        log_replay=Note("changed by REPLCONF SLOTS and CLUSTER SYNCSLOTS SHIFT"),
        load=_load_marks,
        set_aside=Note("the marks are unchanged until `load`"),
        discard=_discard_marks,
        slot_move=Note("a slot moves in one way at a time (slots/move_rules.py)"),
        follow=Note("not copied: the follower has a slot map of its own"),
    ),
    StateKind(
        name=b"FUNCTIONS",
        flush=_KEPT,
        snapshot=Note("written before the keys"),
        log_replay=Note("changed by FUNCTION commands"),
        load=_load_functions,
        set_aside=Note("unchanged until `load`"),
        discard=flush_libraries,
        slot_move=SlotMove(library_codes, _receive_functions),
        follow=_follow_functions,
    ),
    StateKind(
        name=b"SCRIPTS",  # of SCRIPT LOAD (engine/scripts/shard_scripts.pyx)
        flush=_KEPT,
        snapshot=Note("an aux field in cluster mode, except for backups and followers"),
        log_replay=Note("changed by REPLCONF capa scripts-1"),
        load=_load_scripts,
        set_aside=Note("unchanged until `load`"),
        discard=_KEPT,
        slot_move=_move_of_scripts(shard_scripts.KEPT),
        follow=_KEPT,
    ),
    StateKind(
        name=EVAL_SCRIPTS,
        flush=_KEPT,
        snapshot=_WITH_SCRIPTS,
        log_replay=_WITH_SCRIPTS,
        load=_WITH_SCRIPTS,
        set_aside=_WITH_SCRIPTS,
        discard=_KEPT,
        slot_move=_move_of_scripts(shard_scripts.EVALED),
        follow=_KEPT,
    ),
    StateKind(
        name=b"TAGS",  # their invalidations
        flush=Note("unchanged: they do not apply to keys that are written later"),
        snapshot=Note("written as an aux field before the keys"),
        log_replay=Note("changed by PING with a marked argument (engine/data/tag_metadata.pyx)"),
        load=Note("added by the decoder"),
        set_aside=_set_tags_aside,
        discard=lambda engine: replace_invalidated(engine.keyspace, b""),
        slot_move=SlotMove(lambda engine: [*filter(None, [invalidated(engine.keyspace)])], _receive_tags),
        follow=_follow_tags,
    ),
    StateKind(
        name=b"INDEXES",
        flush=Note("emptied in a cluster, dropped elsewhere"),
        snapshot=Note("the definitions and the HNSW graphs are written as aux fields"),
        log_replay=Note("the definitions are replaced by REPLCONF capa search-1"),
        load=_load_indexes,
        set_aside=Note("they follow the keys"),
        discard=Note("they follow the keys; a restore proposes its own definitions"),
        slot_move=_IN_REGISTER,
        follow=Note("proposed to the voters by one link (follow/source_link.py)"),
    ),
    StateKind(
        name=b"USERS",
        flush=_KEPT,
        snapshot=Note("left out, except in a backup (backups/cluster_state.py)"),
        log_replay=_KEPT,
        load=_KEPT,
        set_aside=_KEPT,
        discard=_KEPT,
        slot_move=_IN_REGISTER,
        follow=Note("copied every second (follow/user_copy.py)"),
    ),
    StateKind(
        name=b"NAMESPACES",  # their definitions (namespaces/manager.py); their figures follow the keys
        flush=_KEPT,
        snapshot=Note("written as an aux field"),
        log_replay=Note("a stand-alone replica replaces them at REPLCONF capa namespaces-1"),
        load=_load_namespaces,
        set_aside=_KEPT,
        discard=Note("unchanged; a restore defines those of the backup that the node lacks"),
        slot_move=_IN_REGISTER,
        follow=Note("proposed to the voters by one link (follow/source_link.py)"),
    ),
    StateKind(
        name=b"FOLLOW-POSITIONS",
        flush=Note("unchanged: a following cluster refuses writes"),
        snapshot=Note("left out: a node without a position takes a full sync from the source"),
        log_replay=Note("replaced by checkpoints (follow/positions.py)"),
        load=_KEPT,
        set_aside=Note("unchanged: a position is valid only with the history that it was written in"),
        discard=Note("unchanged, for the same reason"),
        slot_move=Note("not sent: the link that gains the slots takes a full sync"),
        follow=Note("set when the copy is complete"),
    ),
)


def flush(engine: Engine, database: int) -> None:
    """Completes a client's FLUSHDB, or FLUSHALL (`database` -1). What changes here is replicated."""
    for kind in KINDS:
        if not isinstance(kind.flush, Note):
            kind.flush(engine, database)


def load(engine: Engine, decoder: Decoder, *, strict: bool) -> list[str]:
    """Adopts what a decoded snapshot holds besides keys. Returns descriptions of all that was left out.

    Raises:
        SnapshotError: only if `strict`: a function library does not load.
    """
    left_out = [*decoder.left_out]
    for kind in KINDS:
        if not isinstance(kind.load, Note):
            left_out += kind.load(engine, decoder, strict)
    return left_out


def set_aside(engine: Engine) -> Callable[[], None]:
    """Sets the data aside for a new set. Call the result to undo that, or `keyspace.drop_aside` to commit."""
    undos = [kind.set_aside(engine) for kind in KINDS if not isinstance(kind.set_aside, Note)]

    def take_back() -> None:
        for undo in undos:
            undo()

    return take_back


def discard(engine: Engine) -> None:
    """Discards the data set. Nothing is written to replicas or the AOF."""
    for kind in KINDS:
        if not isinstance(kind.discard, Note):
            kind.discard(engine)


def sent_with_slots(engine: Engine) -> Iterator[tuple[bytes, Sequence[bytes]]]:
    """The state that a primary sends ahead of migrating slots, by kind."""
    for kind in KINDS:
        if isinstance(kind.slot_move, SlotMove):
            yield kind.name, kind.slot_move.send(engine)


def receive_with_slots(engine: Engine, name: bytes, texts: Sequence[bytes], *, new: bool) -> None:
    """Adopts another primary's state of one kind, and replicates it.

    Args:
        new: this shard has no slots yet.

    Raises:
        CommandError: the kind is unknown, or functions that our first slots need do not load.
    """
    for kind in KINDS:
        if kind.name == name and isinstance(kind.slot_move, SlotMove):
            return kind.slot_move.receive(engine, texts, new)
    raise CommandError(f"ERR this node does not know what {name[:40]!r} of a shard is")


def follow(engine: Engine, source: SourceCopy) -> Commands:
    """The commands that adopt a source's state besides keys."""
    return [
        each for kind in KINDS if not isinstance(kind.follow, Note) for each in kind.follow(engine, source)
    ]
