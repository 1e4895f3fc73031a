"""The options of Cython and of the C compiler for each value of GRAPEVINE_BUILD."""

from dataclasses import dataclass
from typing import Final

# GCC 14 and current Clang reject these. Older compilers only warn, so a fault would show on users' machines.
_ERRORS: Final = (
    "implicit-function-declaration",
    "implicit-int",
    "incompatible-pointer-types",
    "int-conversion",
)
CLANG_FLAGS: Final = (
    # Clang counts a lost `const` among those errors, and Cython's temporaries lose some. GCC refuses this.
    "-Wno-error=incompatible-pointer-types-discards-qualifiers",
    "-Wno-unknown-attributes",  # it has no `optimize`
)
_EVERYWHERE: Final = (
    "-fno-strict-aliasing",
    "-fsigned-char",  # as on amd64, where the tests run; arm64 defaults to unsigned
    "-ffp-contract=off",  # arm64 would fuse a * b + c, and round it differently from amd64
    *("-Wno-unused-function", "-Wno-unreachable-code"),
    *(f"-Werror={name}" for name in _ERRORS),
)
_SANITIZERS: Final = "-fsanitize=address,undefined"
# A module's initialization runs once, and optimizing it fully would take a fifth of the compiler's time.
# O0 is quicker still, but its larger code would take 4 MB of each node's memory limit.
_PLAIN_INITIALIZATION: Final = '-DCYTHON_SMALL_CODE=__attribute__((cold,optimize("Og")))'


@dataclass(frozen=True)
class Variant:
    """How the modules are compiled.

    Attributes:
        compile_flags, link_flags: they follow the flags that Python was built with, and so override them.
        checked: Cython checks bounds and initialization, and quotes the source in the C file.
    """

    compile_flags: tuple[str, ...]
    link_flags: tuple[str, ...] = ()
    checked: bool = False

    @property
    def directives(self) -> dict[str, bool | int]:
        """Cython's compiler directives."""
        return {
            "language_level": 3,
            "boundscheck": self.checked,
            "wraparound": False,
            "cdivision": True,
            "initializedcheck": self.checked,
            "embedsignature": False,
            # What functions carry for inspection is half of a small module, and of its compile time.
            "binding": False,
            "auto_pickle": False,
            "emit_code_comments": self.checked,
        }


VARIANTS: Final = {
    "release": Variant(
        (
            *("-O2", "-g0", "-Wno-all", "-fno-plt", _PLAIN_INITIALIZATION),
            *("-DGRAPEVINE_PLAIN_MALLOC=0", *_EVERYWHERE),
        )
    ),
    "debug": Variant(("-O0", "-g", "-DGRAPEVINE_PLAIN_MALLOC=0", *_EVERYWHERE), checked=True),
    "sanitize": Variant(
        (
            *("-Og", "-g0", "-g1", "-Wno-all", "-fno-omit-frame-pointer"),
            *(_SANITIZERS, "-fsanitize-coverage=trace-pc"),
            # The sanitizers watch malloc's blocks, not those that our own arenas hand out.
            *("-DGRAPEVINE_PLAIN_MALLOC=1", *_EVERYWHERE),
        ),
        link_flags=(_SANITIZERS,),
        checked=True,
    ),
}
