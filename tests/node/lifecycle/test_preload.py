"""No module of ours is left to import when another version has replaced the files."""

import re
import subprocess
import sys

import pytest

from node.commands import all_commands
from node.lifecycle.preload import AT_START_OR_NEVER
from tests.support.import_graph import ROOT

LOADED = """
import sys, {server}, node.commands, node.engine.requests.listeners
from node.lifecycle.preload import preload
kept = preload()
ours = ("node", "router", "gossip", "foundation", "client")
for name, module in list(sys.modules.items()):
    if name.partition(".")[0] in ours and hasattr(module, "__path__"):
        module.__path__ = []  # as if the files were gone
for name in kept:
    __import__(name)
print(*sys.modules)
"""


def late_imports(module):
    """The modules that its functions import, and those that it imports lazily."""
    path = ROOT.joinpath(*module.split("."))
    if path.with_suffix(".pyx").exists():
        yield from re.findall(r"(?m)^ +from (\S+) import", path.with_suffix(".pyx").read_text())
    elif path.with_suffix(".py").exists():
        text = path.with_suffix(".py").read_text()
        yield from re.findall(r'import_module\("(.+?)"', text)
        yield from re.findall(r"(?m)^ +(?:from|import) (\S+) .*PLC0415", text)  # ruff demands that mark
        yield from re.findall(r"(?m)^lazy (?:from|import) (\S+)", text)


@pytest.mark.slow
@pytest.mark.parametrize("server", ["node.server", "router.server"])
def test_a_server_has_all_that_its_functions_and_commands_import(server):
    argv = [sys.executable, "-c", LOADED.format(server=server)]
    loaded = set(subprocess.check_output(argv, cwd=ROOT, text=True).split())

    wanted = {name for module in loaded for name in late_imports(module)}
    wanted |= {spec.engine_module for spec in all_commands() if spec.engine_module}
    ours = {name for name in wanted if (ROOT / name.partition(".")[0]).is_dir()}

    assert "node.search.service" in ours
    assert ours - loaded <= set(AT_START_OR_NEVER)
