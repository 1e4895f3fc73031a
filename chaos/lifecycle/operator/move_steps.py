"""An owner's moves, restores and accidents with files. See owner_steps.py.

Redis has no `--dir` and no nodes. Where a step touches only those, Redis just restarts, and so shows the data
that the drop-in must serve. The drop-in is also held to three promises:

- No start or save destroys the only copy of any data.
- It never serves older data in silence.
- It starts if its data is clear. Otherwise it may refuse, and must name the way on.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from random import Random
from typing import Final

from chaos.lifecycle.machine import full, mount_disk
from chaos.lifecycle.model import Failure
from chaos.lifecycle.operator.owned import NoStart, Owned
from chaos.lifecycle.operator.owner_steps import BALLAST_DATABASE, dump_of, fetch_dump, shown, write
from client.resp import ErrorReply

NEIGHBOUR_PORT_OFFSET: Final = 400
DISK_BYTES: Final = 64_000_000
BALLAST_BYTES: Final = 1_000_000
MARK: Final = "mark"

Stop = Callable[[Owned], Awaitable[object]]
STOPS: Final[tuple[Stop, ...]] = (Owned.stop, Owned.save_and_stop, Owned.kill)


# ---- the promises ----------------------------------------------------------------------------------------


async def _mark(server: Owned, rng: Random) -> bytes:
    """Writes a value by which files with today's data are found. It is too short to be compressed."""
    mark = b"m" + rng.randbytes(8).hex().encode()
    await server.ask("SET", MARK, mark)
    return mark


def _files_with(server: Owned, mark: bytes) -> list[Path]:
    files = (each for folder in server.directories for each in folder.rglob("*"))
    return [each for each in files if each.is_file() and mark in each.read_bytes()]


async def _check_kept(server: Owned, mark: bytes) -> None:
    """The data that a start has replaced must outlast a save. Then the same command must start again."""
    await server.save_and_stop()
    if server.cluster is not None and not _files_with(server, mark):
        raise Failure(f"no file has the data that the start has replaced: {server.output[-600:]}")
    await server.start()


async def _start_or_restore(server: Owned, dump: Path, *, is_clear: bool) -> None:
    """The owner wants the data of this dump, and says so if the start asks."""
    try:
        await server.start()
    except NoStart:
        if is_clear or "--restore" not in server.output:
            raise
        await server.ended()
        server.restore = dump
        await server.start()
        server.restore = None


# ---- moves -----------------------------------------------------------------------------------------------


def _copy(source: Path, target: Path, *, keeps_times: bool) -> Path:
    """Replaces the target directory."""
    if target.exists():
        shutil.rmtree(target)
    return shutil.copytree(source, target, copy_function=shutil.copy2 if keeps_times else shutil.copy)


def _move(source: Path, place: Path, rng: Random, *, may_stay: bool = True) -> Path:
    """As `mv` or `cp -r` does. The original may stay behind."""
    target = _copy(source, place / source.name, keeps_times=rng.random() < 0.5)
    if rng.random() < 0.7 or not may_stay:
        shutil.rmtree(source)
    return target


def _move_both(server: Owned, place: Path, rng: Random) -> None:
    own_rng = Random(rng.random())  # Redis makes fewer choices, and the later ones must still agree
    server.use_dir(_move(server.data, place, own_rng))
    if server.cluster is not None:
        server.cluster = _move(server.cluster, place, own_rng)


async def move_dir(server: Owned, rng: Random) -> None:
    await rng.choice(STOPS)(server)
    server.use_dir(_move(server.data, server.new_place(), rng))
    await server.start()


async def move_cluster(server: Owned, rng: Random) -> None:
    """Two directories cannot share one dump, so a start refuses a copy beside its original."""
    await rng.choice(STOPS)(server)
    if server.cluster is not None:
        server.cluster = _move(server.cluster, server.new_place(), rng, may_stay=not server.keeps_path)
    await server.start()


async def new_host(server: Owned, rng: Random) -> None:
    """All paths change, also that of a file which the command restores."""
    await rng.choice(STOPS)(server)
    place = server.new_place()
    _move_both(server, place, rng)
    if server.restore is not None:
        server.restore = Path(shutil.move(server.restore, place))
    await server.start()


# ---- losses ----------------------------------------------------------------------------------------------


def _forget_cluster(server: Owned, dump: Path) -> None:
    """Leaves only Redis's `dir`, with the last dump in it."""
    if server.cluster is None:
        return
    if not server.keeps_path:
        shutil.copy(dump, server.data)
    shutil.rmtree(server.cluster)
    server.restore = None  # a new cluster would rightly load that file


async def lose_cluster(server: Owned, rng: Random) -> None:
    """The command gets a new `--dir`, or only Redis's `dir` reaches a new host."""
    dump = await dump_of(server)
    await server.save_and_stop()
    _forget_cluster(server, dump)
    if rng.random() < 0.5:
        server.use_dir(_move(server.data, server.new_place(), rng))
    await server.start()


async def lose_dir(server: Owned, rng: Random) -> None:
    """Only `--dir` reaches a new host, or the owner clears Redis's files away."""
    await rng.choice(STOPS)(server)
    if server.cluster is not None:
        shutil.rmtree(server.data)
        server.data.mkdir()
    await server.start()


def _harm(node: Path, how: str) -> None:
    """With a log, the snapshots include its base."""
    if how == "no directory":
        shutil.rmtree(node)
        return
    for file in list(node.rglob("*.rdb")):
        if how != "no data":
            os.truncate(file, 0 if how == "empty" else file.stat().st_size // 2)
        elif file.parent == node:
            file.unlink()
        elif file.exists():
            shutil.rmtree(file.parent)


async def harm_nodes(server: Owned, rng: Random) -> None:
    """The files of one node or of all are lost or damaged. The dump is whole."""
    dump = await dump_of(server)
    await server.save_and_stop()

    nodes = [] if server.cluster is None else sorted(server.cluster.glob("node-*"))
    how = rng.choice(("no data", "no directory", "empty", "cut"))
    harmed = rng.choice((nodes, nodes, nodes[:1], nodes[-1:]))
    for node in harmed:
        _harm(node, how)
    await _start_or_restore(server, dump, is_clear=harmed == nodes or "--shards" not in server.command)


# ---- backups and restores --------------------------------------------------------------------------------


async def backup_in_place(server: Owned, rng: Random) -> object:
    """A job fetches a dump onto the dump's own path, or onto the path that it had under Redis."""
    path = await dump_of(server)
    if rng.random() < 0.3:
        path = server.data / "dump.rdb"
        await server.ask("SAVE")  # the job is one for Redis, but not for a drop-in whose dump is elsewhere
    status = await fetch_dump(server, path)

    await write(server, rng)
    await rng.choice(STOPS)(server)
    await server.start()
    return status


async def _go_back(server: Owned, rng: Random, directories: list[Path]) -> bytes:
    """Copies these directories, works on, stops, and puts the copies back. Returns the mark of that work."""
    await server.save_and_stop()
    copies = {each: _copy(each, server.new_place(), keeps_times=True) for each in directories}
    await server.start()

    mark = await _mark(server, rng)
    await server.save_and_stop()
    keeps_times = rng.random() < 0.5
    for directory, copy in copies.items():
        _copy(copy, directory, keeps_times=keeps_times)
    return mark


async def restore_both(server: Owned, rng: Random) -> None:
    await _go_back(server, rng, server.directories)
    await server.start()


async def restore_dir(server: Owned, rng: Random) -> None:
    """Only the directory with the dump returns to an earlier day."""
    dump = await dump_of(server)
    mark = await _go_back(server, rng, [dump.parent])
    await _start_or_restore(server, dump, is_clear=server.line("appendonly") != "yes")
    await _check_kept(server, mark)


async def restore_cluster(server: Owned, rng: Random) -> None:
    """Only `--dir` returns to an earlier day, so a dump outside it is the only copy of today's data."""
    dump = await dump_of(server)
    await _go_back(server, rng, [server.cluster] if server.cluster and server.keeps_path else [])
    await _start_or_restore(server, dump, is_clear=False)


async def restore_option(server: Owned, rng: Random) -> None:
    """`--restore` gets into the command, and stays there. Redis's owner puts the directory back."""
    backup = server.new_place() / "backup.rdb"
    await fetch_dump(server, backup)
    if server.cluster is None:
        mark = await _go_back(server, rng, [server.data])
    else:
        mark = await _go_back(server, rng, [])
        server.restore = backup
    await server.start()
    await write(server, rng)
    await _check_kept(server, mark)


# ---- neighbours and disks --------------------------------------------------------------------------------


async def second_redis(server: Owned, rng: Random) -> object:
    """Another instance shares `dir`, and comes up first. Neither may take or change the other's data."""
    other = Owned("the second Redis", server.new_place(), server.first_port + NEIGHBOUR_PORT_OFFSET)
    other.use_dir(server.data)
    other.edit("dbfilename", "other.rdb")

    dump = await dump_of(server)
    await server.save_and_stop()
    if rng.random() < 0.3:
        _forget_cluster(server, dump)
    await other.start()
    mark = await _mark(other, rng)
    await other.ask("SAVE")

    await server.start()
    reply = await server.ask("SAVE")
    await other.cli(["shutdown", "nosave"])
    await other.ended()
    return shown(reply), mark in (server.data / "other.rdb").read_bytes()


def _move_to_small_disk(server: Owned, rng: Random) -> Path:
    disk = server.new_place()
    mount_disk(disk, DISK_BYTES)
    _move_both(server, disk, rng)
    return disk


async def full_disk(server: Owned, rng: Random) -> object:
    """A save, each stop and PING fail, and the data can still be read. With room, all works again."""
    await server.stop()
    disk = _move_to_small_disk(server, rng)
    await server.start()
    await server.ask("SAVE")
    await write(server, rng)

    with full(disk):
        seen: list[object] = [await server.cli(["save"]), await server.cli(["shutdown", "save"])]
        if await server.parameter("save"):  # otherwise these stops need no room
            seen.append(await server.cli(["shutdown"]))
            await _terminate_in_vain(server)
            await server.ask("BGSAVE")  # Redis refuses writes only after this kind of save
            if await server.parameter("stop-writes-on-bgsave-error") == "yes":
                await _until_ping(server, fails=True)
        seen.append(await server.read())

    seen.append(shown(await server.ask("SAVE")))
    await _until_ping(server, fails=False)
    return seen


async def _terminate_in_vain(server: Owned) -> None:
    def count_refusals() -> int:
        log = server.line("logfile")
        text = server.output + ((server.data / log).read_text(errors="replace") if log else "")
        return len(re.findall("Errors trying to shut down|the stop is called off", text))

    async def has_refused() -> bool:
        return count_refusals() > before

    before = count_refusals()
    server.process.terminate()
    await server.until(has_refused, "call its stop off")


async def _until_ping(server: Owned, *, fails: bool) -> None:
    async def holds() -> bool:
        return isinstance(await server.ask("PING"), ErrorReply) == fails

    await server.until(holds, "refuse PING" if fails else "answer PING")


async def small_disk(server: Owned, rng: Random) -> object:
    """A start or a take-over has room for few copies of the data. It may ask for more, and loses nothing."""
    ballast = rng.randbytes(BALLAST_BYTES)
    await server.ask("SET", "ballast", ballast, database=BALLAST_DATABASE)
    dump = await dump_of(server)
    await server.save_and_stop()

    is_take_over = rng.random() < 0.5
    if is_take_over and server.cluster is not None:
        _forget_cluster(server, dump)
        server.cluster.mkdir()
    disk = _move_to_small_disk(server, rng)

    room = disk / "room"
    room.write_bytes(bytes(int(BALLAST_BYTES * rng.choice((0.5, 1.5, 2.5, 3.5)))))
    with full(disk):
        room.unlink()
        try:
            await server.start()
            await server.ask("SAVE")  # it may fail, but must leave the last copies whole
        except NoStart:
            if not is_take_over or not re.search("space|room|free", server.output):
                raise
        await server.kill()

    await server.start()
    return await server.ask("GETDEL", "ballast", database=BALLAST_DATABASE) == ballast


MOVE_STEPS: Final[Mapping[str, Callable[[Owned, Random], Awaitable[object]]]] = {
    step.__name__: step
    for step in (
        move_dir, move_cluster, new_host, lose_cluster, lose_dir, harm_nodes, backup_in_place, restore_both,
        restore_dir, restore_cluster, restore_option, second_redis, full_disk, small_disk,
    )
}  # fmt: skip
