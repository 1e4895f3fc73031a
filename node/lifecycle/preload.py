"""Imports at the start all of our code that a server could need later.

An upgrade replaces the files under a running process. A later import would get the next version's module,
which does not fit the others. Tools that only build an engine still import these modules at first use.
"""

from importlib import import_module
from pkgutil import iter_modules
from typing import Final

_PACKAGES: Final = (
    "node.engine.bloom",
    "node.engine.json",
    "node.engine.namespaces",
    "node.engine.search",
    "node.engine.vector_sets",
    "node.engine.vectors",
    "node.search",
)
# A server imports these during its start, or never.
AT_START_OR_NEVER: Final = (
    "node.engine.tiering.disk",
    "node.engine.tiering.tier",
    "node.monitoring.http",
    "node.monitoring.metrics",
)


def preload() -> None:
    """It takes about 50 ms and 2 MB."""
    for package in _PACKAGES:
        for module in iter_modules(import_module(package).__path__, f"{package}."):
            import_module(module.name)
