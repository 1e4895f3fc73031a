"""Where a start puts a drop-in's dump: at Redis's path, or below the cluster's directory."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.login import Login, acting_as
from client.ports import LOCAL_HOST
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


def check_place_of_redis(redis_path: str, redis: Config | None) -> list[str]:
    """Returns warnings about a dump at this path. `redis`: the replaced server's configuration, if known.

    Raises:
        Failed: it cannot be written, or a Redis still writes it.
    """
    directory = Path(redis_path).parent
    if not redis_path:
        raise Failed("--keep-dump-path: name Redis's configuration file with --config")
    if not os.access(directory, os.W_OK | os.X_OK):
        raise Failed(
            f"cannot write the dump in {directory}: run as Redis's user, or start with --no-keep-dump-path"
        )

    name = Path(redis_path).name
    own_ports = {redis.integer("port"), redis.integer("tls-port")} - {0} if redis else set()
    password = redis.text("requirepass") if redis else ""
    warnings = []
    for pid, port in _servers_in(directory):
        its_name = name if port in own_ports else trio.run(_ask_dbfilename, port, password)
        if its_name == name:
            raise Failed(f"a Redis still saves in {directory}: stop it, or start with --no-keep-dump-path")
        if its_name is None:
            warnings.append(
                f"warning: another Redis (process {pid}) saves in {directory}. Its dbfilename must not"
                f" be {name}"
            )
    return warnings


async def _ask_dbfilename(port: int, password: str) -> str | None:
    """None if the Redis at this port of the machine does not tell us."""
    for login in (Login(), Login(password=password)) if port else ():
        with acting_as(login), using_tls(None), suppress(NoAnswer):
            match await call(Address(LOCAL_HOST, port), "CONFIG", "GET", "dbfilename"):
                case [_, bytes(name)]:
                    return os.fsdecode(name)
    return None


def _servers_in(directory: Path) -> Iterator[tuple[int, int]]:
    """The pid and the port (0: unknown) of each Redis that we can see with this working directory."""
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or is another user's
            name = (process / "comm").read_text(errors="replace")
            if name.startswith(SERVERS) and (process / "cwd").samefile(directory):
                port = re.search(r":(\d+)(?: |$)", " ".join(command_line(int(process.name))))
                yield int(process.name), int(port[1]) if port else 0
