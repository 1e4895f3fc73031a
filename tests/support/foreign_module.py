"""Gives a peer the module `foreign`, with the type `foreigner` and the command `FOREIGN.SET key`."""

import subprocess
from pathlib import Path


def foreign_module(directory: Path) -> tuple[str, str]:
    """Compiles foreign_module.c into `directory`. Returns the server options that load it."""
    library = directory / "foreign_module.so"
    subprocess.run(
        ["cc", "-std=gnu23", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c")], check=True
    )
    return "--loadmodule", str(library)
