"""Which files a module is made of, and a digest of what they say."""

import hashlib
import re
from pathlib import Path
from typing import Final

_STRING: Final = (
    r'''"""(?:\\.|[^\\])*?"""|\'\'\'(?:\\.|[^\\])*?\'\'\'|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*\''''
)
# `# cython:` and `# distutils:` are options, not comments.
_COMMENT: Final = r"[ \t]*\#(?![ \t]*(?:cython|distutils)[ \t]*:)[^\n]*"
_IGNORED: Final = re.compile(rf"({_STRING})|\n(?:{_COMMENT}|[ \t]*)(?=\n)|{_COMMENT}", re.DOTALL)
_CIMPORT: Final = re.compile(
    r"^[ \t]*(?:from[ \t]+([\w.]+)[ \t]+)?cimport\b(\s*\([^)]*\)|(?:\\\n|.)*)", re.MULTILINE
)
_INCLUDE: Final = re.compile(
    r"""^[ \t]*(?:include|cdef[ \t]+extern[ \t]+from|\#[ \t]*include)[ \t]+["']([^"']+)["']""", re.MULTILINE
)


def without_comments(text: str) -> str:
    """Cython source without its comments and empty lines. Strings stay whole."""
    return _IGNORED.sub(lambda found: found[1] or "", f"\n{text}\n")


def module_name(path: Path) -> str:
    """`node.engine.memory.span` for `node/engine/memory/span.pyx`."""
    return ".".join(path.with_suffix("").parts)


class Sources:
    """The files below the current directory, each read at most once."""

    def __init__(self) -> None:
        self._digests: dict[Path, bytes] = {}
        self._imports: dict[Path, set[Path]] = {}
        self._states: dict[Path, tuple[int, ...] | None] = {}

    def dependencies(self, path: Path) -> set[Path]:
        """`path`, and all our files that Cython or the C compiler reads because of it."""
        found, pending = {path}, [path]
        while pending:
            new = self._read(pending.pop()) - found
            found |= new
            pending += new
        return found

    def digest(self, path: Path) -> bytes:
        """Changes with `path` and its dependencies, but not with a comment or empty line in a `.pxd` file."""
        total = hashlib.sha256()
        for each in sorted(self.dependencies(path)):
            total.update(f"{each}\0".encode() + self._digests[each])
        return total.digest()

    def untouched(self, path: Path) -> bool:
        """Whether none of its files was written since it was read, not even back to the same content."""
        return all(_state(each) == self._states[each] for each in self.dependencies(path))

    def _read(self, path: Path) -> set[Path]:
        if path not in self._imports:
            self._states[path] = _state(path)
            text = path.read_text(encoding="utf-8")
            code = without_comments(text) if path.suffix in {".pyx", ".pxd", ".pxi"} else text
            # The line numbers of a .pyx file appear in tracebacks, so its comments count.
            self._digests[path] = hashlib.sha256((code if path.suffix == ".pxd" else text).encode()).digest()
            named = {path.with_suffix(".pxd")}
            named |= {folder / name for name in _INCLUDE.findall(code) for folder in (path.parent, Path())}
            for package, names in _CIMPORT.findall(code):
                named |= _declaration_files(path, package, names)
            self._imports[path] = {each for each in named if each.is_file()}
        return self._imports[path]


def _state(path: Path) -> tuple[int, ...] | None:
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_ino, status.st_ctime_ns, status.st_size


def _declaration_files(importer: Path, package: str, names: str) -> set[Path]:
    """The files that `from PACKAGE cimport NAMES` or, without a package, `cimport NAMES` may read."""
    dots = len(package) - len(package.lstrip("."))
    start = (importer.parents[dots - 1] if dots else Path()).joinpath(*package.split("."))
    places = {start.joinpath(*name.split(".")) for name in re.findall(r"[\w.]+", names)} | {start}
    folders = {folder for place in places for folder in (place, *place.parents)}
    return {Path(f"{place}.pxd") for place in places} | {folder / "__init__.pxd" for folder in folders}
