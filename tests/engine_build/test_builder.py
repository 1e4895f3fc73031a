"""setup.py builds a small engine with the real Cython and compiler."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from engine_build.variants import VARIANTS

pytestmark = pytest.mark.slow
ROOT = Path(__file__).resolve().parents[2]
ENGINE = {
    "__init__.py": "",
    "memory/__init__.py": "",
    "memory/table.pxd": "cdef inline int size(): return 1\n",  # one of the common declarations
    "user.pyx": "from node.engine.memory.table cimport size\nSIZE = size()\n",
    "other.pyx": "",
}


class Checkout:
    def __init__(self, path: Path, cache: Path | str) -> None:
        self.path, self.cache = path, cache
        shutil.copytree(ROOT / "engine_build", path / "engine_build")
        shutil.copy(ROOT / "setup.py", path)
        for name, text in ENGINE.items():
            self.write(name, text)
        (path / "node/__init__.py").touch()
        shutil.copytree(ROOT / "node/memory", path / "node/memory")

    def write(self, name: str, text: str) -> None:
        path = self.path / "node/engine" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def start(self, **variables: str) -> subprocess.Popen[str]:
        """The compiler notes each module that it compiles in the file `compiled`."""
        compiler = self.path.parent / "compiler"
        if not compiler.exists():
            compiler.write_text('#!/bin/sh\necho "$@" | grep -o "[a-z]*\\.c " >>compiled\nexec cc "$@"\n')
            compiler.chmod(0o755)
        (self.path / "compiled").write_text("")
        environment = {**os.environ, "CC": str(compiler), "GRAPEVINE_BUILD_CACHE": str(self.cache)}
        return subprocess.Popen(
            [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"],
            cwd=self.path, env=environment | {"GRAPEVINE_BUILD": "debug"} | variables,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip

    def finish(self, build: subprocess.Popen[str]) -> list[str]:
        output = build.communicate()[0]
        assert build.returncode == 0, output
        return sorted((self.path / "compiled").read_text().split())

    def build(self, **variables: str) -> list[str]:
        return self.finish(self.start(**variables))

    def size(self) -> int:
        code = "from node.engine import other, user; print(user.SIZE)"
        return int(subprocess.check_output([sys.executable, "-S", "-c", code], cwd=self.path))


@pytest.mark.long
def test_nothing_is_compiled_twice_and_every_change_is_compiled(tmp_path: Path) -> None:
    one, other, third = (Checkout(tmp_path / name, tmp_path / "cache") for name in "abc")
    builds = one.start(), other.start()
    assert sorted(one.finish(builds[0]) + other.finish(builds[1])) == ["other.c", "user.c"]
    assert (one.size(), other.size()) == (1, 1)

    third.write("memory/table.pxd", f"# A new comment.\n\n{ENGINE['memory/table.pxd']}")
    assert (third.build(), third.size()) == ([], 1)
    third.write("memory/table.pxd", "cdef inline int size(): return 2\n")
    assert (third.build(), third.size()) == (["user.c"], 2)
    third.write("memory/table.pxd", ENGINE["memory/table.pxd"])
    assert (third.build(), third.size()) == ([], 1)
    assert third.build(CFLAGS="-DOTHER") == ["other.c", "user.c"]


@pytest.mark.long
@pytest.mark.parametrize("name", ["user.pyx", "memory/table.pxd"])
def test_an_error_fails_the_build_and_names_its_line(tmp_path: Path, name: str) -> None:
    checkout = Checkout(tmp_path / "a", "off")
    checkout.write(name, f"{ENGINE[name]}cdef nothing known\n")
    build = checkout.start()
    output = build.communicate()[0]
    assert (build.returncode, "Traceback" in output) == (1, False), output
    assert re.search(rf"{name}:\d+:\d+: 'nothing' is not a type", output)
    checkout.write(name, ENGINE[name])
    assert "user.c" in checkout.build()
    assert checkout.size() == 1


@pytest.mark.parametrize(
    "code",
    [
        "int *f(long *p) { return p; }",
        "int *f(long n) { return n; }",
        "int f(void) { return undeclared(); }",
        "static n;",
    ],
)
@pytest.mark.parametrize("variant", VARIANTS)
def test_every_compiler_rejects_what_gcc_14_rejects(variant: str, code: str) -> None:
    def compiles(text: str) -> bool:
        command = ["cc", "-std=gnu23", *VARIANTS[variant].compile_flags, "-fsyntax-only", "-xc", "-"]
        return subprocess.run(command, input=text, text=True, check=False).returncode == 0

    assert compiles("int n;")
    assert not compiles(code)


@pytest.mark.extended
def test_a_second_checkout_compiles_only_what_the_cache_has_lost(tmp_path: Path) -> None:
    one, other = (Checkout(tmp_path / name, tmp_path / "cache") for name in "ab")
    assert one.build() == ["other.c", "user.c"]
    min((tmp_path / "cache").glob("*.zip")).write_bytes(b"")
    assert len(other.build()) == 1
    assert other.size() == 1


@pytest.mark.long
def test_the_shared_declarations_change_nothing_in_the_c_file(tmp_path: Path) -> None:
    """Only the order of declarations, and with it their indentation and their files' numbers, may differ."""
    module = "node/engine/commands/hash_commands.pyx"
    code = f"""
import sys
from pathlib import Path
from engine_build.sources import Sources
from engine_build.translator import Translator
from engine_build.variants import VARIANTS
translator = Translator(VARIANTS["release"], Sources())
if sys.argv[1] == "shared":
    translator.prepare([Path({module!r})], Path("."))
translator.translate(Path({module!r}))
"""
    made = shutil.ignore_patterns("*.so", "*.c", "__pycache__")
    for folder in ("engine_build", "node/engine"):
        shutil.copytree(ROOT / folder, tmp_path / folder, ignore=made)
    (tmp_path / "node/__init__.py").touch()
    results = []
    for way in ("plain", "shared"):
        subprocess.run([sys.executable, "-c", code, way], cwd=tmp_path, check=True)
        text = (tmp_path / module).with_suffix(".c").read_text()
        results.append(sorted(map(str.strip, re.sub(r"__PYX_ERR\(\d+", "", text).splitlines())))
    assert results[0] == results[1]
