"""An owner's habits with Redis's files: backups, restores, trials, moves and accidents. See owner_steps.py.

Only a node takes them, because a drop-in keeps its own files.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from random import Random
from typing import Final

from chaos.lifecycle.machine import full, mount_disk
from chaos.lifecycle.operator.owned import REDIS, Owned
from chaos.lifecycle.operator.owner_steps import (
    BALLAST_DATABASE,
    content_of,
    fetch_dump,
    interrupt_start,
    save,
    shown,
    write,
)
from client.resp import ErrorReply

NEIGHBOUR_PORT_OFFSET: Final = 400
DISK_BYTES: Final = 64_000_000
BALLAST_BYTES: Final = 1_000_000
LOG_DIRECTORY: Final = "appendonlydir"

Stop = Callable[[Owned], Awaitable[object]]
STOPS: Final[tuple[Stop, ...]] = (Owned.stop, Owned.save_and_stop, Owned.kill)


def _has_log(server: Owned) -> bool:
    return server.line("appendonly") == "yes"


def _copy(source: Path, target: Path, rng: Random) -> Path:
    """Replaces the target directory, as `cp -r` or `cp -a` does."""
    if target.exists():
        shutil.rmtree(target)
    return shutil.copytree(source, target, copy_function=rng.choice((shutil.copy, shutil.copy2)))


async def _until_log_is_rewritten(server: Owned) -> None:
    async def is_done() -> bool:
        info = await server.ask("INFO", "persistence")
        return isinstance(info, bytes) and not re.search(rb"aof_rewrite_(in_progress|scheduled):1", info)

    await server.until(is_done, "rewrite its AOF")


# ---- backups and restores --------------------------------------------------------------------------------


async def nightly_copy(server: Owned, rng: Random) -> object:
    return await save(server, rng), await content_of(server.dump, server)


async def copy_log(server: Owned, rng: Random) -> object:
    """A job copies the AOF's directory of the running server, perhaps after a rewrite."""
    if not _has_log(server):
        return None
    if rng.random() < 0.5:
        await server.ask("BGREWRITEAOF")
        await _until_log_is_rewritten(server)
        await write(server, rng)
    return await content_of(server.data / LOG_DIRECTORY, server)


async def backup_in_place(server: Owned, rng: Random) -> object:
    """A job fetches a dump onto the dump's own path."""
    status = await fetch_dump(server, server.dump)

    await write(server, rng)
    await rng.choice(STOPS)(server)
    await server.start()
    return status


async def copy_back(server: Owned, rng: Random) -> None:
    """Undoes an accident. With an AOF, both ignore the dump."""
    await save(server, rng)
    copy = shutil.copy2(server.dump, server.home / "copy.rdb")

    await (server.ask("FLUSHALL") if rng.random() < 0.5 else write(server, rng))
    await (server.kill() if rng.random() < 0.3 else server.stop())
    rng.choice((shutil.copy, shutil.copy2))(copy, server.dump)
    if rng.random() < 0.3:
        await interrupt_start(server, rng)
    await server.start()


async def restore_dir(server: Owned, rng: Random) -> None:
    """The whole `dir` returns to an earlier day."""
    await rng.choice(STOPS)(server)
    copy = _copy(server.data, server.new_place(), rng)
    await server.start()

    await write(server, rng)
    await rng.choice(STOPS)(server)
    _copy(copy, server.data, rng)
    await server.start()


# ---- trials and the way back -----------------------------------------------------------------------------


async def trial(server: Owned, rng: Random) -> object:
    """A second server gets a copy of `dir`, and the same redis.conf with another port."""
    await server.ask("SAVE")
    other = Owned("the trial", server.new_place(), server.first_port + NEIGHBOUR_PORT_OFFSET)
    _copy(server.data, other.data, rng)
    shutil.copy(server.conf, other.conf)
    other.edit("port", str(other.first_port))
    other.command = server.command
    other.options = ["--dir", str(other.data)]

    await other.start()
    seen = await other.read(), await write(other, rng), await other.read()
    await other.save_and_stop()
    return seen, await content_of(server.dump, server)


async def trial_in_place(server: Owned, rng: Random) -> object:
    """The stopped server starts once without saves. Its files must then be as they were."""
    await server.save_and_stop()
    server.options = ["--save", "", "--appendonly", "no"]
    await server.start()
    seen = await server.read(), await write(server, rng)
    await server.stop()

    server.options = []
    await server.start()
    return seen


async def way_back(server: Owned, rng: Random) -> object:
    """redis-server runs for a while with the same redis.conf, and so with the dump or the AOF."""
    command = server.command
    await rng.choice(STOPS)(server)
    server.command = [REDIS]
    await server.start()
    seen = await server.read(), await write(server, rng)

    await rng.choice(STOPS)(server)
    server.command = command
    await server.start()
    return seen


async def switch_log(server: Owned, _rng: Random) -> object:
    """Turns the AOF on or off in the way that loses no data: first in the running server."""
    value = "no" if _has_log(server) else "yes"
    reply = await server.ask("CONFIG", "SET", "appendonly", value)
    await _until_log_is_rewritten(server)
    server.edit("appendonly", value)
    return shown(reply)


# ---- moves and losses ------------------------------------------------------------------------------------


def _move(server: Owned, place: Path, rng: Random) -> None:
    source = server.data
    server.use_dir(_copy(source, place / source.name, rng))
    if rng.random() < 0.7:
        shutil.rmtree(source)


async def move_dir(server: Owned, rng: Random) -> None:
    await rng.choice(STOPS)(server)
    _move(server, server.new_place(), rng)
    await server.start()


async def rename_dump(server: Owned, rng: Random) -> None:
    await server.save_and_stop()
    dump = server.dump
    server.edit("dbfilename", f"dump-{rng.randrange(3)}.rdb")
    dump.rename(server.dump)
    await server.start()


async def lose_dir(server: Owned, rng: Random) -> None:
    """The owner clears the files away, to start empty."""
    await rng.choice(STOPS)(server)
    shutil.rmtree(server.data)
    server.data.mkdir()
    await server.start()


async def damaged_dump(server: Owned, rng: Random) -> object:
    """The start fails and leaves the file alone, until the owner puts a whole one there."""
    if _has_log(server):
        return None
    await server.save_and_stop()
    whole = server.dump.read_bytes()
    damaged = whole[: rng.choice((0, len(whole) // 2, len(whole) - 1))]
    server.dump.write_bytes(damaged)

    server.spawn()
    seen = await server.ended(), server.dump.read_bytes() == damaged
    server.dump.write_bytes(whole)
    await server.start()
    return seen


async def torn_log(server: Owned, _rng: Random) -> None:
    """A power failure leaves half a command at the end of the AOF."""
    if not _has_log(server):
        return
    await server.kill()
    increments = (server.data / LOG_DIRECTORY).glob("appendonly.aof.*.incr.aof")
    with max(increments, key=lambda path: int(path.name.split(".")[2])).open("ab") as last:
        last.write(b"*3\r\n$3\r\nSET\r\n$4\r\nto")
    await server.start()


# ---- neighbours and disks --------------------------------------------------------------------------------


async def second_instance(server: Owned, rng: Random) -> object:
    """Another instance shares `dir`, and comes up first. Neither may take or change the other's data."""
    other = Owned("the second instance", server.new_place(), server.first_port + NEIGHBOUR_PORT_OFFSET)
    other.command = rng.choice((server.command, [REDIS]))
    other.use_dir(server.data)
    other.edit("dbfilename", "other.rdb")
    other.edit("appendfilename", "other.aof")
    other.edit("appendonly", "yes")

    await server.stop()
    await other.start()
    await server.start()
    seen = [await write(other, rng), shown(await other.ask("SAVE")), shown(await server.ask("SAVE"))]
    seen.append(await other.read())

    await other.cli(["shutdown", "nosave"])
    await other.ended()
    return seen, await content_of(other.dump, server)


def _move_to_small_disk(server: Owned, rng: Random) -> Path:
    disk = server.new_place()
    mount_disk(disk, DISK_BYTES)
    _move(server, disk, rng)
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
        return len(re.findall("Errors trying to shut down|cannot shut down", text))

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
    """A start and a save have room for few copies of the data, and lose nothing."""
    ballast = rng.randbytes(BALLAST_BYTES)
    await server.ask("SET", "ballast", ballast, database=BALLAST_DATABASE)
    await server.save_and_stop()
    disk = _move_to_small_disk(server, rng)

    room = disk / "room"
    room.write_bytes(bytes(int(BALLAST_BYTES * rng.choice((0.5, 1.5, 2.5)))))
    with full(disk):
        room.unlink()
        await server.start()
        await server.ask("SAVE")  # it may fail, but must leave the last copy whole
        await server.kill()

    await server.start()
    return await server.ask("GETDEL", "ballast", database=BALLAST_DATABASE) == ballast


FILE_STEPS: Final[Mapping[str, Callable[[Owned, Random], Awaitable[object]]]] = {
    step.__name__: step
    for step in (
        nightly_copy, copy_log, backup_in_place, copy_back, restore_dir, trial, trial_in_place, way_back,
        switch_log, move_dir, rename_dump, lose_dir, damaged_dump, torn_log, second_instance, full_disk,
        small_disk,
    )
}  # fmt: skip
