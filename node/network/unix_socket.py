"""Listening Unix sockets [unixsocket, memcached-unixsocket]."""

from __future__ import annotations

import errno
import grp
import os
import socket
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from node.config.config import Config, StartError
from node.config.system_call_filter import chown
from node.network.kept_listeners import KEPT
from node.network.listeners import PortTaken


@contextmanager
def listening_at_path(config: Config, parameter: str) -> Iterator[list[socket.socket]]:
    """The socket at the path that `parameter` names, or none if it is empty.

    The block's end removes it, unless a launcher keeps it open.

    Raises:
        PortTaken: another process listens there.
        StartError: the path cannot be made, or `unixsocketgroup` cannot own it.
    """
    name = config.text(parameter)
    if not name:
        yield []
        return
    path = Path(name)
    kept = KEPT.take(lambda bound: bound == name and path.is_socket())
    with kept or socket.socket(socket.AF_UNIX) as listener:
        try:
            if not kept:
                with suppress(FileNotFoundError):  # also if its server removes it just now
                    _remove_if_abandoned(path)
                listener.bind(name)
            made = path.stat()
        except OSError as error:
            kind = PortTaken if error.errno == errno.EADDRINUSE else StartError
            raise kind(f"cannot listen on {parameter} {name}: {error.strerror or error}") from error
        try:
            _restrict(config, path)  # no client can connect before `listen`
            listener.setblocking(False)
            listener.listen(config.integer("tcp-backlog") or 511)
            KEPT.add(listener)
            yield [listener]
        finally:
            with suppress(FileNotFoundError):
                is_ours = os.path.samestat(made, path.stat())  # otherwise a newer process owns the path
                if is_ours and listener not in KEPT.held():
                    path.unlink()


def _remove_if_abandoned(path: Path) -> None:
    """Removes a socket left by a killed process. Raises OSError for any other file, or a socket in use."""
    if not stat.S_ISSOCK(path.stat().st_mode):
        raise OSError(errno.EEXIST, "a file that is no socket is there; choose another path")
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        result = probe.connect_ex(str(path))
    if result in (0, errno.EAGAIN):
        raise OSError(errno.EADDRINUSE, "another process listens there; choose another path")
    if result != errno.ECONNREFUSED:
        raise OSError(result, os.strerror(result))
    path.unlink()


def _restrict(config: Config, path: Path) -> None:
    group, mode = config.text("unixsocketgroup"), config.integer("unixsocketperm")
    try:
        if group:
            chown(path, -1, grp.getgrnam(group).gr_gid)
        if mode:
            path.chmod(mode)
    except KeyError:
        raise StartError(f"unixsocketgroup {group}: there is no such group") from None
    except OSError as error:
        raise StartError(f"cannot set the group and permissions of {path}: {error.strerror}") from error
