"""Every module of the compiled room may be the first one that somebody imports.

They name each other's functions in circles, which works as long as no circle needs a class of a module that
is still being read.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

import node.engine

ROOM = Path(node.engine.__file__).parent

# One interpreter that has read nothing yet, and a child of it for each module.
SCRIPT = """
import importlib, os, sys
for name in sys.argv[1:]:
    child = os.fork()
    if child == 0:
        importlib.import_module(name)
        os._exit(0)
    if os.waitpid(child, 0)[1] != 0:
        print("cannot be imported first:", name)
"""


@pytest.mark.long
def test_each_module_can_be_imported_first() -> None:
    names = [f"node.engine.{path.parent.name}.{path.stem}" for path in sorted(ROOM.glob("*/*.pyx"))]
    assert len(names) > 50
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT, *names],
        cwd=ROOM.parents[1],
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert done.stdout == "", done.stdout + done.stderr
    assert done.returncode == 0, done.stderr


# Each folder uses itself and those before it; nothing looks up.
FOLDERS = (
    *("memory", "vectors", "structures", "data", "requests", "commands", "bloom", "json", "vector_sets"),
    *("search", "memcached", "files", "sockets", "tiering", "proxy", "scripts", "namespaces", "forecast"),
    *("compression", "reports", "testing"),
)
IMPORT = re.compile(r"^\s*from node\.engine(?:\.(\w+))?(?:\.\w+)? c?import", re.MULTILINE)


def test_folders_use_only_those_below_them() -> None:
    assert {path.parent.name for path in ROOM.rglob("*.pyx")} == set(FOLDERS)
    upwards = [
        f"{path.relative_to(ROOM)} uses {used or 'node.engine'}"
        for path in sorted([*ROOM.rglob("*.p[yx][xd]"), *ROOM.glob("*/*.py")])
        for used in IMPORT.findall(path.read_text())
        if used != "redis_version"  # a constant; it imports nothing
        if used not in FOLDERS or FOLDERS.index(used) > FOLDERS.index(path.parent.name)
    ]
    assert upwards == []
