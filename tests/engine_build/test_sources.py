"""What the key of a module depends on."""

from pathlib import Path

import pytest

from engine_build.sources import Sources, without_comments

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("cdef int a\n", "# about a\ncdef int a  # it's 'quoted'\n\n    # more\n"),
        ("cdef struct A:\n    int a\n    int b", 'cdef struct A:\n    int a # """\n\n    int b'),
    ],
)
def test_comments_and_empty_lines_do_not_count(one: str, other: str) -> None:
    assert without_comments(one).strip() == without_comments(other).strip()


@pytest.mark.parametrize(
    "template",
    [
        'cdef extern from *:\n    """\n    #define A {}\n    """',
        "cdef extern from *:\n    '''\n\n    #define A {}\n    '''",
        "cdef inline bint f(char c): return c == '#' or c == {}",
        'cdef inline f(): return "\\" # {}"',
        "# cython: boundscheck={}",
        "#distutils : libraries = {}",
        "cdef int a{}  # b",
    ],
)
def test_strings_and_directives_count(template: str) -> None:
    assert without_comments(template.format(1)) != without_comments(template.format(2))


@pytest.mark.parametrize(
    "line",
    [
        "from top.room.b cimport thing",
        "from top.room.b cimport (  # why\n    one,\n    two,\n)",
        "from top.room cimport (\n    other,\n    b,\n)",
        "from top.room cimport b as c",
        "cimport cython, top.room.b",
        "from .b cimport thing",
        "from . cimport b",
        "from ..room.b cimport thing",
        'include "b.pxd"',
    ],
)
def test_every_form_of_import_is_followed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str) -> None:
    monkeypatch.chdir(tmp_path)
    room = Path("top/room")
    room.mkdir(parents=True)
    files = {
        "a.pyx": line,
        "a.pxd": "",
        "b.pxd": 'cdef extern from "c.h":',
        "c.h": '#include "d.h"',
        "d.h": "",
    }
    for name, text in (files | {"b.pyx": "", "unused.pxd": ""}).items():
        (room / name).write_text(text)
    assert Sources().dependencies(room / "a.pyx") == {room / name for name in files}


@pytest.mark.long
def test_cython_finds_no_dependency_of_the_engine_that_we_miss(monkeypatch: pytest.MonkeyPatch) -> None:
    from Cython.Build.Dependencies import DependencyTree
    from Cython.Compiler.Main import CompilationOptions, Context, default_options

    monkeypatch.chdir(ROOT)
    tree = DependencyTree(Context.from_options(CompilationOptions(default_options, include_path=["."])))
    sources = Sources()
    for module in Path("node/engine").rglob("*.pyx"):
        theirs = {Path(each).resolve() for each in tree.all_dependencies(str(module))}
        ours = {each.resolve() for each in sources.dependencies(module)}
        assert {each for each in theirs if each.is_relative_to(ROOT / "node")} <= ours, module


def test_an_edit_that_was_taken_back_is_noticed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Cython may have read the file in between, as around a `git stash`."""
    monkeypatch.chdir(tmp_path)
    module, declarations, sources = Path("a.pyx"), Path("a.pxd"), Sources()
    module.touch()
    declarations.write_text("cdef int a")
    digest = sources.digest(module)
    assert sources.untouched(module)
    Path("stashed").write_text("cdef int a")
    Path("stashed").replace(declarations)
    assert (Sources().digest(module), sources.untouched(module)) == (digest, False)
