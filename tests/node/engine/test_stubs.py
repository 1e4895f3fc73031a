"""The engine's stubs describe the built modules, because mypy believes them.

A stub may leave out what only compiled code uses.
"""

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
STUBS = sorted((ROOT / "node/engine").rglob("*.pyi"))
DEFINITION = re.compile(
    r"^(?:cdef )?class (?P<owner>\w+)|^(?P<indent>    )?(?:async )?(?:def|cpdef)\b[^(\n]*?(?P<name>\w+)\(",
    re.M,
)
# Compiled functions carry no signature, so stubtest can only guess. The first test reads the source instead.
NO_SIGNATURE = re.compile(
    r"\.__init__ is inconsistent, (runtime does not have parameter|stub does not have \*)"
    r'|^[a-z_.]+ is inconsistent, stub does not have parameter "self"'  # a module's function without any
)


def parameters_of(text: str) -> list[str]:
    """The names in a parameter list of Python or Cython, up to its closing bracket. `=` marks a default."""
    parts, depth = [""], 0
    for token in re.findall(r"""#.*|"[^"\n]*"|'[^'\n]*'|[^#]""", text):
        depth += (token in ("(", "[", "{")) - (token in (")", "]", "}"))
        if depth < 0:
            break
        if depth == 0 and token == ",":
            parts.append("")
        elif depth == 0 and not token.startswith("#"):
            parts[-1] += token
    names = []
    for part in filter(None, map(str.strip, parts)):
        declared = re.sub(r":.*| (not|or) None", "", part.partition("=")[0], flags=re.S).split()[-1]
        names.append(declared.rpartition("]")[2] + "=" * ("=" in part))
    return names


def signatures_of(source: str) -> dict[str, list[str]]:
    """By `function` or `Class.method`. A class that has no `__init__` takes the arguments of `__cinit__`."""
    found, owner = {}, ""
    for match in DEFINITION.finditer(source):
        if match["owner"]:
            owner = match["owner"]
            continue
        name = f"{owner}.{match['name']}" if match["indent"] else match["name"]
        parameters = parameters_of(source[match.end() : match.end() + 2_000])
        if match["name"] == "__cinit__":
            if parameters != ["self"]:  # otherwise Cython leaves all arguments to a base class
                found.setdefault(f"{owner}.__init__", parameters)
        elif match["name"] == "__init__" or name not in found:  # a property's setter follows its getter
            found[name] = parameters
    return found


def differences(stub: str, source: str) -> Iterator[str]:
    real = signatures_of(source)
    for name, declared in signatures_of(ast.unparse(ast.parse(stub))).items():
        if name in real and declared != real[name] and not name.endswith("__exit__"):
            yield f"{name}: the stub has {declared}, the source {real[name]}"


def test_stubs_have_the_parameters_of_their_sources():
    found = [
        f"{stub.relative_to(ROOT)}: {difference}"
        for stub in STUBS
        for difference in differences(stub.read_text(), stub.with_suffix(".pyx").read_text())
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    ("parameters", "differs"),
    [
        ("self, key: bytes, *, limit: tuple[int, int] = ...", False),
        ("self, name: bytes, *, limit: int = ...", True),
        ("self, key: bytes, limit: int = ...", True),
        ("self, key: bytes, *, limit: int", True),
    ],
)
def test_another_name_kind_or_default_is_a_difference(parameters, differs):
    source = "cdef class A:\n    def __cinit__(self, const char[::1] key not None, *, object limit=(1, 2)):\n"
    assert any(differences(f"class A:\n    def __init__({parameters}) -> None: ...", source)) == differs


@pytest.mark.extended
def test_what_a_stub_declares_is_in_the_built_module():
    modules = [".".join(stub.relative_to(ROOT).with_suffix("").parts) for stub in STUBS]
    options = [
        "--concise",
        "--ignore-missing-stub",
        "--ignore-disjoint-bases",
        "--mypy-config-file=pyproject.toml",
    ]
    done = subprocess.run(
        [sys.executable, "-m", "mypy.stubtest", *options, *modules],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    found = [line for line in (done.stdout + done.stderr).splitlines() if not NO_SIGNATURE.search(line)]
    assert not found, "\n".join(found)
    assert done.returncode == bool(done.stdout)
