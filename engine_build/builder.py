"""Takes each module from the cache, or translates and compiles it in a process of its own."""

import hashlib
import multiprocessing
import os
import platform
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Mapping, Sequence
from importlib.metadata import version
from multiprocessing.connection import wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Final

from engine_build.cache import Cache
from engine_build.progress import Progress
from engine_build.sources import Sources, module_name
from engine_build.translator import BuildError, Translator
from engine_build.variants import CLANG_FLAGS, Variant

# Raise it when a change in this folder alters the modules by anything but their flags and directives.
RECIPE_VERSION: Final = 1
# How every C file of Cython begins. Precompiled, it saves a tenth of the compiler's time.
_PRELUDE: Final = '#define PY_SSIZE_T_CLEAN\n#include "Python.h"\n'
_COMPILER_ENVIRONMENT: Final = ("CPATH", "C_INCLUDE_PATH", "LIBRARY_PATH", "LD_RUN_PATH")


def replace_file(path: Path, content: bytes) -> None:
    """Writes `path` by a rename, so a running node keeps its module and an interruption leaves no half."""
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_name(f"{path.name}.partial")
    partial.write_bytes(content)
    partial.replace(path)


class Builder:
    """Builds modules below the current directory.

    Args:
        compiler, linker: the commands for an extension of this Python, with their flags.
    Raises:
        BuildError: the compiler does not run.
    """

    def __init__(
        self, variant: Variant, compiler: Sequence[str], linker: Sequence[str], cache: Cache
    ) -> None:
        headers = dict.fromkeys(f"-I{sysconfig.get_path(name)}" for name in ("include", "platinclude"))
        self._compiler = [*compiler, *variant.compile_flags, "-pipe"]
        self._linker = [*linker, *variant.link_flags]
        compiler_version = _run([*compiler, "--version"])
        if "clang" in compiler_version:
            self._compiler += CLANG_FLAGS

        self._cache = cache
        self._sources = Sources()
        self._translator = Translator(variant, self._sources)
        self._recipe = repr(
            (
                *(RECIPE_VERSION, variant.directives, version("Cython")),
                *(self._compiler, self._linker, compiler_version),
                *(sys.version, sysconfig.get_config_var("EXT_SUFFIX"), platform.libc_ver()),
                *map(os.environ.get, _COMPILER_ENVIRONMENT),
            )
        ).encode()
        self._compiler += headers  # their path differs between environments of the same Python

    def build(self, targets: Mapping[Path, Path], jobs: int) -> list[Path]:
        """Brings compiled modules, and the C files beside their sources, up to date.

        Args:
            targets: the shared object of each .pyx file.
            jobs: how many modules are built at once, at least 1.
        Returns:
            The modules that were not in the cache.
        Raises:
            BuildError: a source has an error, or the compiler failed.
        """
        missing = [module for module, target in targets.items() if not self._fetch(module, target)]
        if missing:
            # The largest first, so that none of them is left to one processor at the end.
            missing.sort(key=lambda module: -module.stat().st_size)
            with tempfile.TemporaryDirectory(prefix="grapevine-build-") as name:
                scratch = Path(name)
                self._translator.prepare(missing, scratch)
                (scratch / "prelude.h").write_text(_PRELUDE)
                _run([*self._compiler, "-c", scratch / "prelude.h", "-o", scratch / "prelude.h.gch"])
                self._build_in_forks({module: targets[module] for module in missing}, scratch, jobs)
            self._cache.trim()
        return missing

    def _key(self, module: Path) -> str:
        return hashlib.sha256(self._recipe + str(module).encode() + self._sources.digest(module)).hexdigest()

    def _fetch(self, module: Path, target: Path) -> bool:
        key, c_file = self._key(module), module.with_suffix(".c")
        compiled = self._cache.get(key, "module.so")
        if compiled is None:
            return False
        if c_file.exists() and target.exists() and target.read_bytes() == compiled:
            return True
        translated = self._cache.get(key, "module.c")
        if translated is None:
            return False
        replace_file(c_file, translated)
        replace_file(target, compiled)
        return True

    def _build_in_forks(self, targets: Mapping[Path, Path], scratch: Path, jobs: int) -> None:
        fork = multiprocessing.get_context("fork")
        pending, progress = list(reversed(list(targets))), Progress(len(targets))
        running: dict[object, BaseProcess] = {}
        try:
            while pending or running:
                while pending and len(running) < jobs:
                    module = pending.pop()
                    process: BaseProcess = fork.Process(
                        target=self._build_one,
                        args=(module, targets[module], scratch),
                        name=module_name(module),
                    )
                    process.start()
                    running[process.sentinel] = process
                for sentinel in wait([each.sentinel for each in running.values()]):
                    process = running.pop(sentinel)
                    process.join()
                    if process.exitcode:
                        raise BuildError(f"{process.name} could not be built (status {process.exitcode})")
                    progress.advance(process.name)
        finally:
            for process in running.values():
                process.join()
            progress.end()

    def _build_one(self, module: Path, target: Path, scratch: Path) -> None:
        key, c_file = self._key(module), module.with_suffix(".c")
        object_file, library = (scratch / f"{key}{suffix}" for suffix in (".o", ".so"))
        try:
            with self._cache.locked(key):
                if self._fetch(module, target):
                    return
                # The old module must not pass for the result of a build that failed or was interrupted.
                target.unlink(missing_ok=True)
                c_file.unlink(missing_ok=True)
                self._translator.translate(module)
                _run([*self._compiler, "-include", scratch / "prelude.h", "-c", c_file, "-o", object_file])
                _run([*self._linker, object_file, "-o", library])
                files = {"module.so": library.read_bytes(), "module.c": c_file.read_bytes()}
                # After an edit during the build, the key may not describe what Cython read.
                if self._sources.untouched(module):
                    self._cache.put(key, files)
                replace_file(target, files["module.so"])
        except BuildError as error:
            raise SystemExit(str(error)) from None
        except KeyboardInterrupt:
            raise SystemExit(130) from None  # the parent reports it


def _run(command: Sequence[str | Path]) -> str:
    try:
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    except OSError as error:
        raise BuildError(f"cannot run the C compiler: {error}") from error
    except subprocess.CalledProcessError as error:
        raise BuildError(f"{command[0]} ended with status {error.returncode}") from error
