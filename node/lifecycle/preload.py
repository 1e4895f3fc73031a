"""Reads at the start all of our code that a server could need later.

An upgrade replaces the files under a running process. A later import would get the next version's module,
which does not fit the others. Tools that only build an engine still import these modules at first use.
"""

import marshal
import sys
import zlib
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import find_spec, spec_from_loader
from pkgutil import iter_modules
from traceback import format_exception
from types import CodeType
from typing import Final, cast

_PACKAGES: Final = (
    "node.engine.bloom",
    "node.engine.json",
    "node.engine.namespaces",
    "node.engine.requests",
    "node.engine.search",
    "node.engine.vector_sets",
    "node.engine.vectors",
)
_KEPT_PACKAGE: Final = "node.search"  # imported, it would cost every server over a megabyte
# A server imports these during its start, or never.
AT_START_OR_NEVER: Final = (
    "node.engine.tiering.disk",
    "node.engine.tiering.tier",
    "node.monitoring.http",
    "node.monitoring.metrics",
)


class _KeptModule(SourceFileLoader):
    """Has the bytecode of a module, which runs at its first import."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._packed = zlib.compress(marshal.dumps(super().get_code(name)), 1)

    def get_code(self, _fullname: str) -> CodeType:
        return cast(CodeType, marshal.loads(zlib.decompress(self._packed)))


class KeptModules(dict[str, _KeptModule]):
    """A finder for `sys.meta_path`."""

    def find_spec(self, name: str, _path: object, _target: object = None) -> ModuleSpec | None:
        # The type stubs still ask for `load_module`, which Python has removed.
        return spec_from_loader(name, self[name]) if name in self else None  # type: ignore[arg-type]


def _modules_of(package: str) -> list[str]:
    return [each.name for each in iter_modules(import_module(package).__path__, f"{package}.")]


@cache  # a forked child must not read the files again
def preload() -> KeptModules:
    """Imports the compiled modules. Returns the others, which an import finds without their files."""
    format_exception(OSError())  # it imports at its first call, which may come without a free descriptor
    for package in _PACKAGES:
        for name in _modules_of(package):
            import_module(name)

    kept = KeptModules()
    for spec in map(find_spec, _modules_of(_KEPT_PACKAGE)):
        if spec is not None and spec.origin is not None:
            kept[spec.name] = _KeptModule(spec.name, spec.origin)
    sys.meta_path.insert(0, kept)
    return kept
