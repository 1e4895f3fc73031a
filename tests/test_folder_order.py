"""A folder imports only the folders below it (docs/internals/architecture.md)."""

import re
from functools import cache
from pathlib import Path

import pytest

from tests.support.import_graph import ROOT, imports

# From the ground up. A file belongs to the longest entry that contains it.
NODE = (
    *("config", "version.py", "halting.py", "event_loop.py", "write_refusals.py"),
    *("kinds/change.py", "databases.py", "slot_databases.py", "command_facts.py", "command_table.py"),
    *("network", "acl", "recorders", "engine_factory.py", "namespaces", "snapshots", "shard_state.py"),
    *("replication", "persistence", "memory", "tiering", "slots", "cluster", "backups", "follow"),
    *("lifecycle", "context.py", "removed.py", "kinds", "search", "search_hooks.py", "memcached"),
    *("monitoring", "commands", "apply_config.py", "server.py", "__main__.py"),
)
DEPLOY = (
    *("spec", "local/access", "local", "advice", "backups", "drop_in", "launch", "activity", "following"),
    *("operations", "machines", "apply", "kubernetes", "helm", "packaging"),
)
ORDER = (
    *("foundation", "gossip", "node/__init__.py", "node/engine", "client"),
    *(f"node/{name}" for name in NODE),
    *("engine_build", "router", "deploy"),
    *(f"deploy/{name}" for name in DEPLOY),
    *("console", "manage", "deploy/access_options.py", "chaos", "bench", "deploy/commands"),
)
# The entry point starts every program, and imports one only when it is used.
DISPATCHERS = {Path("deploy/cli.py")}
OPERATIONS = (
    "spec",
    "launch",
    "drop_in",
    "operations",
    "backups",
    "following",
    "machines",
    "apply",
    "advice",
    "activity",
)
PARSES_OR_PRINTS = re.compile(
    r"\bargparse\b|^ *(?:lazy )?(?:from|import) rich\b|(?<![\w.])(?:print|input)\(", re.MULTILINE
)


@cache
def level_of(path: Path) -> int:
    folders = [folder for folder in ORDER if path.is_relative_to(folder)]
    assert folders, f"{path} has no place in ORDER"
    return ORDER.index(max(folders, key=len))


def upward(pairs) -> list[str]:
    return [
        f"{one} imports {other}"
        for one, other in pairs
        if one not in DISPATCHERS and level_of(one) < level_of(other)
    ]


@pytest.mark.extended
def test_no_folder_imports_one_above_it() -> None:
    pairs = list(imports())
    assert len(pairs) > 1_000
    assert [folder for folder in ORDER if not (ROOT / folder).exists()] == []
    assert upward(pairs) == []


def test_each_folder_of_deploy_has_a_place() -> None:
    folders = {each.parent.name for each in ROOT.glob("deploy/*/*.py")}
    assert folders == {name for name in (*DEPLOY, "commands") if "/" not in name}


@pytest.mark.parametrize("folder", OPERATIONS)
def test_operations_neither_parse_arguments_nor_print(folder: str) -> None:
    files = list((ROOT / "deploy" / folder).glob("*.py"))
    assert files
    assert [each.name for each in files if PARSES_OR_PRINTS.search(each.read_text())] == []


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
