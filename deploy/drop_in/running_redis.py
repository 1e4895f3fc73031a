"""Finds out whether a Redis still uses its files. In doubt it does, because then nothing there changes."""

from __future__ import annotations

import fcntl
import os
import re
import socket
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.login import Login, acting_as
from client.ports import LOCAL_HOST, can_bind
from client.tls import using_tls
from client.topology import Address
from deploy.processes import PROC, command_line
from gossip.state import LOCK_FILE
from node.persistence.file_locks import lock_name

if TYPE_CHECKING:
    from node.persistence.redis_files import RedisFiles

SERVERS: Final = ("redis-server", "valkey-server")


def is_redis_running(redis: RedisFiles, ports: Collection[int], password: str) -> bool:
    """`ports` and `password`: those of its configuration file, if there is one."""
    if any(_is_locked(Path(redis.dir, name)) for name in (lock_name(redis.dbfilename), LOCK_FILE)):
        return True

    for port in _servers_in(Path(redis.dir)):
        if port in ports or trio.run(_ask_dbfilename, port, password) in (None, redis.dbfilename):
            return True

    # The list of processes lacks another user's Redis.
    return any(trio.run(_may_save_at, port, redis.dump) for port in ports)


def _is_locked(path: Path) -> bool:
    """A stand-alone node locks its snapshot's name. Up to 0.13 it locked the whole directory."""
    try:
        with path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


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


def _servers_in(directory: Path) -> Iterator[int]:
    """The port (0: unknown) of each Redis that we can see with this working directory."""
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or is another user's
            name = (process / "comm").read_text(errors="replace")
            if name.startswith(SERVERS) and (process / "cwd").samefile(directory):
                port = re.search(r":(\d+)(?: |$)", " ".join(command_line(int(process.name))))
                yield int(port[1]) if port else 0
