"""A module works the same without its docstrings and its functions' annotations."""

import subprocess
import sys
from dataclasses import fields
from importlib.util import module_from_spec, spec_from_loader

import pytest

from node.lifecycle.lean_imports import LeanLoader
from tests.support.import_graph import ROOT

SOURCE = """
from dataclasses import dataclass

def word(count: int = 1) -> str:
    "About the function."
    return "word" * count

@dataclass(frozen=True, slots=True)
class Box:
    "About the class."
    size: int

    @property
    def double(self) -> int:
        "About the property."
        return 2 * self.size

    @classmethod
    def small(cls) -> "Box":
        "About the method."
        return cls(1)
"""


def test_only_what_no_server_reads_is_freed(tmp_path):
    (path := tmp_path / "lean.py").write_text(SOURCE)
    loader = LeanLoader("lean", str(path))
    module = module_from_spec(spec_from_loader("lean", loader))
    loader.exec_module(module)

    assert (module.word(), module.Box.small().double) == ("word", 2)
    assert [each.type for each in fields(module.Box)] == [int]
    assert {each.__doc__ for each in (module.word, module.Box, module.Box.double, module.Box.small)} == {""}
    assert "About the function." not in module.word.__code__.co_consts
    assert not module.word.__annotations__


@pytest.mark.slow
def test_a_server_can_read_the_release_of_a_library():
    """A text index does, and that imports email.policy."""
    script = (
        "from node.lifecycle.lean_imports import import_leanly; import_leanly();"
        "from importlib import metadata; metadata.version('PyStemmer')"
    )
    subprocess.run([sys.executable, "-c", script], cwd=ROOT, check=True)
