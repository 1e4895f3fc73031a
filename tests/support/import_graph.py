"""The imports between our folders. `python -m tests.support.import_graph [CHECKOUT]` counts rooms and arrows.

A room is a folder, or a module that lies loose in node/. An arrow is a pair of rooms of which one imports the
other.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Cython sources count too, so `ast` cannot do this.
IMPORT = re.compile(r"^ *(?:lazy )?(?:from ([\w.]+) c?import (\([^)]*\)|.*)|c?import ([\w.]+))", re.MULTILINE)
SUFFIXES = (".py", ".pyx", ".pxd", ".pyi")


def imports(root: Path = ROOT) -> Iterator[tuple[Path, Path]]:
    """Pairs of importing and imported file, relative to `root`. Lazy and type-only imports count."""
    files = sorted(
        path.relative_to(root)
        for package in root.glob("*/__init__.py")
        for path in package.parent.rglob("*")
        if path.suffix in SUFFIXES
    )
    modules = {".".join(path.with_suffix("").parts).removesuffix(".__init__"): path for path in files}
    for path in files:
        for package, names, module in IMPORT.findall((root / path).read_text()):
            members = [f"{package}.{name}" for name in re.findall(r"\w+", names.partition("#")[0])]
            for name in [each for each in members if each in modules] or [package or module]:
                if name in modules:
                    yield path, modules[name]


def folder_of(path: Path) -> str:
    """The folder, two levels deep at most."""
    return "/".join(path.parent.parts[:2])


def room_of(path: Path) -> str:
    return str(path.with_suffix("")) if folder_of(path) == "node" else folder_of(path)


def main() -> None:
    pairs = list(imports(Path(sys.argv[1]) if sys.argv[1:] else ROOT))
    arrows = {(room_of(one), room_of(other)) for one, other in pairs if room_of(one) != room_of(other)}
    rooms = {room for arrow in arrows for room in arrow}
    mutual = sorted((one, other) for one, other in arrows if one < other and (other, one) in arrows)
    print(f"{len(rooms)} rooms, {len(arrows)} arrows, {len(mutual)} pairs that import each other")
    for one, other in mutual:
        print(f"  {one} <-> {other}")


if __name__ == "__main__":
    main()
