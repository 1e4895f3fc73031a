"""The entry point of the command `grapevine`, and of every process that it starts.

Our packages have plain names (node, router, deploy, ...) and lie beside this file: at the top of a checkout,
or in the installed folder grapevine/, which is not on the module path. The command looks for them here
first, so a caller's own `deploy` on PYTHONPATH does not get in the way. A program that only imports this file
looks here last, and keeps its own `client`.
"""

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Final

HERE: Final = str(Path(__file__).resolve().parent)
PACKAGES: Final = frozenset(
    {"bench", "chaos", "client", "console", "deploy", "foundation", "gossip", "manage", "node", "router"}
)


class OurPackages:
    """Finds our packages beside this file, if the module path has none. For `sys.meta_path`."""

    @staticmethod
    def find_spec(
        name: str,
        path: Sequence[str] | None = None,  # noqa: ARG004  # None for packages at the top, and only those are named
        target: ModuleType | None = None,
    ) -> ModuleSpec | None:
        """As `importlib.abc.MetaPathFinder.find_spec`: None for what is not ours, or not here."""
        return PathFinder.find_spec(name, [HERE], target) if name in PACKAGES else None


sys.meta_path.append(OurPackages)


def main() -> int:
    """Runs the command that `sys.argv` names, and returns its exit status.

    `grapevine -m MODULE ...` stands in for `python -m MODULE ...`, which works only in a checkout.
    """
    sys.path.insert(0, HERE)  # workers of multiprocessing inherit the path
    if len(sys.argv) > 2 and sys.argv[1] == "-m":
        import runpy

        del sys.argv[:2]
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
        return 0

    from deploy.cli import main as run

    return run()


if __name__ == "__main__":
    sys.exit(main())
