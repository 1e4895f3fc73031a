"""A folder imports only the folders below it (docs/internals/architecture.md)."""

from pathlib import Path

import pytest

from tests.support.import_graph import imports

# From the ground up. A file belongs to the longest entry that contains it.
ORDER = (
    *("engine_build", "gossip", "node/engine", "client", "node/config", "node", "router"),
    *("deploy", "deploy/commands", "console", "manage", "chaos", "bench"),
)
# These name every subcommand, and import one only when it is used.
DISPATCHERS = {Path("deploy/cli.py"), Path("deploy/commands/completion.py")}
# The protocol of `Engine.context`. The engine names it in annotations, and never imports it at run time.
CONTEXT = Path("node/context.py")


def level_of(path: Path) -> int:
    return ORDER.index(max((folder for folder in ORDER if path.is_relative_to(folder)), key=len))


def upward(pairs) -> list[str]:
    return [
        f"{one} imports {other}"
        for one, other in pairs
        if one not in DISPATCHERS and level_of(one) < level_of(other)
        if not (other == CONTEXT and one.is_relative_to("node/engine"))
    ]


@pytest.mark.extended
def test_no_folder_imports_one_above_it() -> None:
    pairs = list(imports())
    assert {level_of(one) for one, _ in pairs} == set(range(len(ORDER)))
    assert upward(pairs) == []


@pytest.mark.parametrize(
    "line",
    ["import node.server", "from node import (\n    server,\n)", "    from node.server cimport Node"],
)
def test_every_form_of_an_upward_import_is_found(tmp_path: Path, line: str) -> None:
    for name in ("node/__init__.py", "node/server.py", "client/__init__.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "client/call.py").write_text(line)
    assert upward(imports(tmp_path)) == ["client/call.py imports node/server.py"]
