"""Runs Cython, and does once what all modules have in common.

Loading Cython's own support code and analysing our declarations takes four fifths of the time of a typical
module. The building process does both, and each module is translated in a fork of it.
"""

import gc
from pathlib import Path
from typing import Any, Final

from engine_build.sources import Sources, module_name
from engine_build.variants import Variant

# Declarations that many modules need. Each one depends on those after it.
COMMON: Final = tuple(
    Path("node/engine", name) for name in ("requests/session.pxd", "data/keyspace.pxd", "memory/table.pxd")
)
_WARM_UP: Final = """
cdef class Warm:
    cdef int number
    cpdef object call(self, bytes text, int count=0):
        return [f"{text}{each}" for each in range(count)]
"""


class BuildError(Exception):
    """A module cannot be built. Cython or the compiler has printed the details."""


class Translator:
    """Translates .pyx files to C files beside them."""

    def __init__(self, variant: Variant, sources: Sources) -> None:
        self._variant = variant
        self._sources = sources
        self._contexts: dict[Path, Any] = {}

    def prepare(self, modules: list[Path], scratch: Path) -> None:
        """Does the common work of `modules`. Without it, `translate` is slower and gives the same program.

        Raises:
            BuildError: a common declaration has an error.
        """
        from Cython.Compiler import Errors, Main

        # The collector would take half of Cython's time, and the processes are short-lived.
        gc.disable()
        (scratch / "warm.pyx").write_text(_WARM_UP)
        Main.compile_single(str(scratch / "warm.pyx"), self._options(), "warm")
        Errors.open_listing_file(None, echo_to_stderr=True)
        for common in set(map(self._common_of, modules)):
            if common is not None:
                context = self._contexts[common] = Main.Context.from_options(self._options())
                context.find_module(module_name(common))
                if Errors.get_errors_count():
                    raise BuildError(f"Cython found errors in {common} or in what it imports")

    def translate(self, module: Path) -> None:
        """Writes the C file. It uses up what `prepare` made, so each call needs a fork of its own.

        Raises:
            BuildError: the source has an error.
        """
        from Cython.Compiler import Main

        common = self._common_of(module)
        context = self._contexts.get(common) if common else None
        result = Main.compile_single(str(module), self._options(), module_name(module), context=context)
        if result.num_errors:
            raise BuildError(f"Cython found errors in {module}")

    def _common_of(self, module: Path) -> Path | None:
        """The largest common file that `module` needs in any case, and that does not declare `module`."""
        needed, own = self._sources.dependencies(module), module.with_suffix(".pxd")
        usable = (each for each in COMMON if each in needed and own not in self._sources.dependencies(each))
        return next(usable, None)

    def _options(self) -> Any:
        from Cython.Compiler import Main

        return Main.CompilationOptions(
            Main.default_options, compiler_directives=self._variant.directives, include_path=["."]
        )
