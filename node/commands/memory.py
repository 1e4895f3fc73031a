"""MEMORY: reports memory use and returns free memory to the system."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING, Final

from node.command_table import KeySpec, command
from node.commands.arguments import SYNTAX_ERROR, integer
from node.commands.help import help_row
from node.context import ProcessContext, process_of
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.memory.resident import resident_bytes
from node.engine.reports.info_sections import memory_account
from node.engine.requests.info_lines import human, ratio
from node.engine.requests.reply import OK, CommandError, Reply, Verbatim
from node.engine.requests.steps import at_once
from node.engine.scripts.scripts import scripts_in
from node.memory.compression import trial_steps
from node.monitoring.info import collect

if TYPE_CHECKING:
    from node.engine.requests.session import Session


def usage(session: Session, args: list[bytes]) -> Reply:
    """MEMORY USAGE key [SAMPLES count]. The size is exact, so SAMPLES has no effect."""
    for at in with_checkpoints(range(3, len(args), 2)):
        if args[at].lower() != b"samples" or at + 1 == len(args):
            raise CommandError(SYNTAX_ERROR)
        integer(args[at + 1], low=0, range_error=SYNTAX_ERROR)
    size_bytes = session.engine.keyspace.key_bytes(session.database, args[2])
    return None if size_bytes < 0 else size_bytes


def stats(session: Session, _args: list[bytes]) -> Reply:
    """MEMORY STATS: uses Redis's field names where they apply."""
    node = process_of(session)
    keyspace = node.engine.keyspace
    memory = memory_account(node, resident_bytes())
    count = sum(keyspace.size(number) for number in range(keyspace.database_count))
    scripts = scripts_in(node.engine)
    return {
        b"peak.allocated": memory.peak,
        b"total.allocated": memory.used,
        b"startup.allocated": memory.startup,
        b"replication.backlog": memory.backlog,
        b"clients.slaves": memory.replicas,
        b"clients.normal": memory.clients,
        b"lua.caches": scripts.cache.text_bytes,
        b"functions.caches": scripts.library_bytes,
        b"overhead.total": memory.overhead,
        b"keys.count": count,
        b"keys.bytes-per-key": memory.used // count if count else 0,
        b"dataset.bytes": memory.used,
        b"dataset.percentage": 100 * ratio(memory.used, memory.used + memory.overhead - memory.startup),
        b"peak.percentage": 100 * ratio(memory.used, memory.peak),
        b"allocator.allocated": memory.used,
        b"allocator.active": memory.held,
        b"allocator.resident": memory.held,
        b"allocator-fragmentation.ratio": ratio(memory.held, memory.used),
        b"allocator-fragmentation.bytes": max(0, memory.held - memory.used),
        b"rss-overhead.ratio": ratio(memory.resident, memory.held),
        b"rss-overhead.bytes": memory.resident - memory.held,
        b"fragmentation": memory.fragmentation,
        b"fragmentation.bytes": memory.lost,
        **{f"account.{name}".encode(): size for name, size in _accounts(node).items()},
    }


def compression(session: Session, args: list[bytes]) -> Reply:
    """MEMORY COMPRESSION [DETAILS]: tries a sample of the values, and changes nothing."""
    options = [word.upper() for word in args[2:]]
    if options not in ([], [b"DETAILS"]):
        raise CommandError(SYNTAX_ERROR)
    return session.reply_in_steps(trial_steps(session.engine, with_details=bool(options)))


def _accounts(node: ProcessContext) -> dict[str, int]:
    return {
        name.removeprefix("mem_account_"): int(str(size))
        for name, size in at_once(collect(node, {"memory"}))["memory"]
        if name.startswith("mem_account_")
    }


def doctor(session: Session, _args: list[bytes]) -> Reply:
    """MEMORY DOCTOR: what looks wrong, and what to do."""
    node = process_of(session)
    lines = [*_budget_complaints(node), *_tier_complaints(node), *_complaints(node)] or [
        "Nothing looks wrong."
    ]
    accounts = sorted(_accounts(node).items(), key=itemgetter(1), reverse=True)
    lines.append(f"Accounts: {', '.join(f'{name} {human(size)}' for name, size in accounts if size)}.")
    return Verbatim(b"txt", "".join(f"{line}\n" for line in lines).encode())


def _budget_complaints(node: ProcessContext) -> Iterator[str]:
    evictor, events = node.engine.evictor, node.engine.event_counts
    ceiling = evictor.ceiling_bytes
    if not evictor.maxmemory_bytes and 0 < ceiling < 2 * node.engine.keyspace.memory()["used_bytes"]:
        yield f"maxmemory is not set: memory-limit refuses writes at about {human(ceiling)} of data."
    elif 0 < ceiling < evictor.maxmemory_bytes:
        yield f"memory-limit leaves {human(ceiling)} for data, less than maxmemory."
    if count := events["evicted_clients"]:
        yield f"{count} clients were closed for their memory: the log names them."
    if count := events["memory_limit_snapshots_abandoned"] + events["memory_limit_backlog_cuts"]:
        yield f"Snapshots or lagging replicas gave way {count} times: leave more headroom beside maxmemory."
    if count := events["memory_limit_queries_refused"]:
        yield f"{count} queries were refused for their memory: ask for less at once, or raise memory-limit."
    if count := events["memory_limit_syncs_abandoned"]:
        yield f"{count} full syncs did not fit into memory-limit: a replica needs as much as its primary."


def _tier_complaints(node: ProcessContext) -> Iterator[str]:
    info = dict(node.info_sections.get("tiering", tuple)())
    if info.get("tiering_state") == "failed":
        yield f"The disk of tiering-dir has failed: {info['tiering_problem']}."
    elif info.get("tiering_file_system_full"):
        yield "The file system of tiering-dir is full: free some space, or lower tiering-max-bytes."
    elif info.get("tiering_state") == "full":
        yield "The values on disk fill tiering-max-bytes: maxmemory-policy decides what is evicted."
    if count := info.get("tiering_damaged_values"):
        yield f"{count} values were damaged on disk: check the device of tiering-dir."


def purge(session: Session, _args: list[bytes]) -> Reply:
    """MEMORY PURGE: compacts for up to `_PURGE_MS`, and leaves the rest to the background.

    It does not wait for the rest: a proxy shares the connection with other clients.
    """
    compactor = session.engine.compactor
    compactor.purge()
    end_s = time.monotonic() + _PURGE_MS / 1000
    while session.may_block and compactor.purge_some() and time.monotonic() < end_s:
        pass
    return OK


def malloc_stats(session: Session, _args: list[bytes]) -> Reply:
    """MEMORY MALLOC-STATS: the figures of the allocator for keys and values."""
    heap = process_of(session).engine.keyspace.memory()
    lines = (
        f"arenas: {heap['arenas']}",
        f"held from the system: {heap['held_bytes']} bytes",
        f"in use by keys and values: {heap['used_bytes']} bytes",
        f"resident, the whole process: {resident_bytes()} bytes",
    )
    return Verbatim(b"txt", "".join(f"{line}\n" for line in lines).encode())


def _complaints(node: ProcessContext) -> Iterator[str]:
    memory = memory_account(node, resident_bytes())
    used, held, limit = memory.used, memory.held, node.config.integer("maxmemory")
    if used < _TOO_LITTLE_BYTES:
        yield f"Keys and values take {human(used)}: too little to judge by."
        return
    if node.meter.peak_bytes > used * 3 // 2:
        yield (
            f"The peak was {human(node.meter.peak_bytes)}, now {human(used)} are used. MEMORY PURGE returns"
            " arenas that are empty."
        )
    if held > used * 7 // 5:
        yield f"The allocator holds {human(held)} for {human(used)}: entries were deleted between others."
    if limit and used > limit * 9 // 10 and not node.config.text("tiering-dir"):
        yield f"{human(used)} of maxmemory {human(limit)} are used: maxmemory-policy decides what is evicted."
    if memory.clients > used // 2:
        yield f"Clients' buffers take {human(memory.clients)}: CLIENT LIST shows whose (qbuf, omem)."
    if memory.replicas > used // 2:
        yield f"Replicas' buffers take {human(memory.replicas)}: one of them reads slowly (INFO replication)."


_SPECIAL: Final = "nondeterministic_output request_policy:all_shards response_policy:special"
_PURGE_MS: Final = 25
_TOO_LITTLE_BYTES: Final = 5 << 20

_memory = partial(command, group="server", since="4.0.0")

COMMANDS = (
    _memory(
        "memory", -2, "",
        complexity="Depends on the subcommand",
        internal_flags="on_router",
        summary="Container of commands about memory.",
        subcommands=(
            _memory(
                "memory|compression", -2, "",
                handler=compression, tips=_SPECIAL, since="7.0.0", arguments="[DETAILS]",
                console="run",
                report="sums",
                summary="Estimates the size of the data with value-compression, from a sample.",
            ),
            _memory(
                "memory|doctor", 2, "",
                handler=doctor, tips=_SPECIAL,
                console="run",
                report="texts",
                summary="Explains likely memory problems.",
            ),
            help_row(_memory, "memory"),
            _memory(
                "memory|malloc-stats", 2, "",
                handler=malloc_stats, tips=_SPECIAL,
                console="run",
                report="texts",
                summary="Reports the allocator's totals.",
            ),
            _memory(
                "memory|purge", 2, "",
                handler=purge, complexity="O(N) in the number of keys and elements, in steps",
                tips="request_policy:all_shards response_policy:all_succeeded",
                report="done",
                summary="Compacts memory and returns what is free to the system.",
            ),
            _memory(
                "memory|stats", 2, "",
                handler=stats, tips=_SPECIAL,
                console="run",
                report="memory_stats",
                summary="Breaks down memory use, in bytes.",
            ),
            _memory(
                "memory|usage", -3, "readonly",
                handler=usage, keys=(KeySpec("RO", begin=2),), categories="read",
                arguments="key:key [SAMPLES count:integer]",
                console="run",
                internal_flags="key_only",
                summary="Returns the bytes that a key and its value take.",
            ),
        ),
    ),
)  # fmt: skip
