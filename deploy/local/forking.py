"""Finds out from /proc how a launcher of any version would start its next process."""

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Final

from deploy.local.loaded_files import mapped_code
from deploy.processes import ProcessKey, children_of, command_line, is_forked

_PACKAGES: Final = ("client", "deploy", "gossip", "node", "router")


class Forking(Enum):
    """The state of a launcher's fork server."""

    NONE = "none"
    CURRENT = "current"  # it forks the code that it has loaded
    OUTDATED = "outdated"  # new processes load the installed code, and share no memory


def forking_of(launcher: ProcessKey, *, is_upgrade: bool) -> Forking:
    """What `ForkServer.is_outdated` decides inside this launcher. `is_upgrade`: it runs another version."""
    forks = [each for each in children_of(launcher.pid) if is_forked(each.pid)]
    if not forks:
        return Forking.NONE
    if "--fork" in command_line(launcher.pid):
        return Forking.CURRENT

    server = min(forks, key=lambda each: each.start_ticks)
    booted_s = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    loaded_s = booted_s + server.start_ticks / os.sysconf("SC_CLK_TCK")
    with suppress(OSError):  # a file has been removed or replaced
        # An installer may keep a file's mtime, and a mere chmod changes its ctime.
        found = (each.stat() for each in _code_of(server))
        if all((each.st_ctime if is_upgrade else each.st_mtime) < loaded_s for each in found):
            return Forking.CURRENT
    return Forking.OUTDATED


def _code_of(server: ProcessKey) -> Iterator[Path]:
    """Its libraries, and the Python files of the installation that its children name, or else of ours."""
    with suppress(PermissionError):  # root in a container may not inspect another user's process
        yield from map(Path, mapped_code(str(server.pid)))

    words = (word for each in children_of(server.pid) for word in command_line(each.pid))
    named = (Path(word).parent for word in words if word.endswith("/grapevine.py"))
    tree = next(named, Path(__file__).resolve().parents[2])
    for package in _PACKAGES:
        yield from (tree / package).rglob("*.py")
