"""Where a start puts a drop-in's dump: at Redis's path, or below the cluster's directory."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.login import Login, acting_as
from client.ports import LOCAL_HOST, can_bind
from client.tls import using_tls
from client.topology import Address
from deploy.local.processes import PROC, command_line
from router.dump.record import RECORD_FILE, DumpRecord, Stamp, read_dump_record, stamp_of

if TYPE_CHECKING:
    from deploy.local.wanted_cluster import UpOptions
    from node.config.config import Config

SERVERS: Final = ("redis-server", "valkey-server")


def last_place(options: UpOptions, stored: DumpRecord | None, redis_path: str, name: str) -> DumpRecord:
    """The record that this start begins with.

    Raises:
        Failed: the directory was copied from a drop-in that still keeps its dump at the same path. Each of
            the two would take the other's dump for one that was copied in, and load it.
    """
    if stored is None:
        return DumpRecord(name, redis_path, original=original_stamp(redis_path), is_disputed=True)
    if not _is_copy(options.directory, stored):
        return stored

    keeps_path = options.keeps_dump_path is not False
    if keeps_path and redis_path == stored.redis_path:
        raise Failed(
            f"{options.directory} is a copy of {stored.directory}, whose dump is {stored.redis_path}. Start"
            f" the copy with --no-keep-dump-path, or move {stored.directory} away if the copy replaces it"
        )
    return replace(
        stored, keeps_path=keeps_path, redis_path=redis_path if keeps_path else "", is_disputed=True
    )


def _is_copy(directory: Path, record: DumpRecord) -> bool:
    source = Path(record.directory)
    if not (record.keeps_path and record.directory and os.access(source / RECORD_FILE, os.R_OK)):
        return False
    other = None if source.samefile(directory) else read_dump_record(source)
    return other is not None and other.keeps_path and other.redis_path == record.redis_path


def original_stamp(redis_path: str) -> Stamp | None:
    """None also for a file that this user cannot read: an existing drop-in does not need Redis's files."""
    try:
        return stamp_of(Path(redis_path)) if redis_path else None
    except OSError:
        return None


def is_path_wanted(redis_path: str, redis: Config | None) -> bool:
    """Whether a new drop-in is to keep its dump at Redis's path, although no option says so.

    Without a `dir` line or a dump, that path is merely in the current directory. Where no file is, and we
    cannot write one, no job can copy old data.
    """
    is_named = redis is not None and "dir" in redis.given
    return os.path.lexists(redis_path) or (is_named and _is_writable(Path(redis_path).parent))


def check_writable(redis_path: str) -> None:
    """Raises Failed if the dump cannot be at this path."""
    directory = Path(redis_path).parent
    if not redis_path:
        raise Failed("--keep-dump-path: name Redis's configuration file with --config")
    if not _is_writable(directory):
        raise Failed(
            f"cannot write the dump in {directory}: run as Redis's user, or start with --no-keep-dump-path"
        )


def _is_writable(directory: Path) -> bool:
    return os.access(directory, os.W_OK | os.X_OK)


@dataclass(frozen=True, slots=True)
class Neighbours:
    """The servers that save in the directory of Redis's dump.

    Attributes:
        has_owner: one of them writes that very file.
        warnings: about those that do not tell the name of their file.
    """

    has_owner: bool = False
    warnings: tuple[str, ...] = ()

    @property
    def may_have_owner(self) -> bool:
        return self.has_owner or bool(self.warnings)


def find_neighbours(redis_path: str, redis: Config | None) -> Neighbours:
    """`redis`: the replaced server's configuration, if known."""
    path = Path(redis_path)
    own_ports = {redis.integer("port"), redis.integer("tls-port")} - {0} if redis else set()
    password = redis.text("requirepass") if redis else ""

    warnings = []
    for pid, port in _servers_in(path.parent):
        its_name = path.name if port in own_ports else trio.run(_ask_dbfilename, port, password)
        if its_name == path.name:
            return Neighbours(has_owner=True)
        if its_name is None:
            warnings.append(
                f"warning: another Redis (process {pid}) saves in {path.parent}. Its dbfilename must not"
                f" be {path.name}"
            )
    return Neighbours(warnings=tuple(warnings))


def is_still_served(redis_path: str, redis: Config) -> bool:
    """Whether a server at a port of this configuration may save at this path.

    That finds what `find_neighbours` cannot see: another user's Redis, or another drop-in.
    """
    ports = (redis.integer(name) for name in ("port", "tls-port") if name in redis.given)
    return any(trio.run(_may_save_at, port, Path(redis_path)) for port in ports if port)


async def _may_save_at(port: int, path: Path) -> bool:
    """A server that does not tell us its file counts, because it has the port of this one."""
    if can_bind(port, socket.SOCK_STREAM, LOCAL_HOST):
        return False

    folder = await _ask(port, "dir", Login())
    name = await _ask(port, "dbfilename", Login())
    return folder is None or name is None or Path(folder, name) == path


async def _ask_dbfilename(port: int, password: str) -> str | None:
    """None if the Redis at this port of the machine does not tell us."""
    for login in (Login(), Login(password=password)) if port else ():
        if (name := await _ask(port, "dbfilename", login)) is not None:
            return name
    return None


async def _ask(port: int, parameter: str, login: Login) -> str | None:
    with acting_as(login), using_tls(None), suppress(NoAnswer):
        match await call(Address(LOCAL_HOST, port), "CONFIG", "GET", parameter):
            case [_, bytes(value)]:
                return os.fsdecode(value)
    return None


def _servers_in(directory: Path) -> Iterator[tuple[int, int]]:
    """The pid and the port (0: unknown) of each Redis that we can see with this working directory."""
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or is another user's
            name = (process / "comm").read_text(errors="replace")
            if name.startswith(SERVERS) and (process / "cwd").samefile(directory):
                port = re.search(r":(\d+)(?: |$)", " ".join(command_line(int(process.name))))
                yield int(process.name), int(port[1]) if port else 0
