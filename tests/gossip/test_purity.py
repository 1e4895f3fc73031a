"""The cores of this room do no I/O: they import no trio, no socket, no time, and roll no random source of
their own.
"""

import ast
from pathlib import Path

import pytest

import foundation
import gossip

ROOM = Path(gossip.__file__).parent
SHELLS = (
    "service",
    "transport",
    "tcp_exchanges",
    "seed_search",
    "handover",
    "tunnels",
    "start_checks",
    "kernel",
    "state_writer",
    "state",
    "log_names",
    "__init__",
)
FOUNDATION = Path(foundation.__file__).parent
CORES = {path.stem: path for path in sorted(ROOM.glob("*.py")) if path.stem not in SHELLS}
CORES |= {name: FOUNDATION / f"{name}.py" for name in ("slots", "timer_alignment")}  # the cores call these
FORBIDDEN = (
    "trio",
    "socket",
    "time",
    "select",
    "threading",
    "asyncio",
    "secrets",
    "os",
    "uuid",
    "datetime",
    "logging",
)


def imported(path: Path) -> set[str]:
    names: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            names.update(alias.name.split(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            names.add((node.module or "").split(".")[0])
    return names


@pytest.mark.parametrize("core", CORES)
def test_cores_do_no_io(core: str) -> None:
    assert not imported(CORES[core]).intersection(FORBIDDEN)


@pytest.mark.parametrize("core", CORES)
def test_cores_roll_no_dice_of_their_own(core: str) -> None:
    """They may name the class random.Random, given to them; never the functions of the module."""
    tree = ast.parse(CORES[core].read_text())
    modules = {
        alias.asname or alias.name
        for node in ast.walk(tree)
        if isinstance(node, ast.Import)
        for alias in node.names
        if alias.name == "random"
    }
    used = {
        node.attr
        for node in ast.walk(tree)
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in modules
    }
    taken = {
        alias.name
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom) and node.module == "random"
        for alias in node.names
    }
    assert used | taken <= {"Random"}


def test_the_room_imports_nothing_of_ours() -> None:
    for path in ROOM.glob("*.py"):
        assert not imported(path).intersection({"node", "router", "deploy", "chaos", "bench"})


def test_the_cores_are_the_ones_we_think() -> None:
    assert {
        *("detector", "members", "suspicion", "awareness", "broadcast", "messages", "lease"),
        *("member_core", "membership", "voting"),
    } <= set(CORES)
