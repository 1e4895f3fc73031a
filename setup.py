"""Has node/engine compiled, and lays out the wheel. Everything else is in pyproject.toml.

GRAPEVINE_BUILD selects a variant. docs/start/install.md describes the variants and the wheel.
"""

import os
import sys
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.install_egg_info import install_egg_info
from setuptools.command.install_lib import install_lib

if sys.platform != "linux":
    raise SystemExit("Grapevine runs on Linux only: run it in a container (README.md, 'In a container')")

sys.path.insert(0, str(Path(__file__).resolve().parent))  # pip's builds leave this folder off the path

from engine_build.builder import Builder, replace_file
from engine_build.cache import Cache, choose_directory
from engine_build.jobs import job_count
from engine_build.sources import module_name
from engine_build.translator import BuildError
from engine_build.variants import VARIANTS

ENGINE = Path("node/engine")
VARIANT = os.environ.get("GRAPEVINE_BUILD", "release")
CHOICES = ("none", "built", *VARIANTS)
if VARIANT not in CHOICES:
    raise SystemExit(f"GRAPEVINE_BUILD={VARIANT!r}: choose one of {', '.join(CHOICES)}")

FOR_TESTS = VARIANT == "sanitize" or os.environ.get("GRAPEVINE_TEST_MODULES") == "1"
sources = sorted(ENGINE.rglob("*.pyx")) if VARIANT != "none" else []
sources = [path for path in sources if FOR_TESTS or not path.is_relative_to(ENGINE / "testing")]
if VARIANT != "none" and not sources:
    raise SystemExit(f"{ENGINE} holds no sources (*.pyx): this copy of Grapevine is incomplete")


class BuildEngine(build_ext):
    """Leaves the work to engine_build/, with the compiler that setuptools has chosen."""

    def run(self) -> None:
        # While it builds, setuptools pretends that --inplace was not given.
        self._targets = {
            Path(each.sources[0]): Path(self.get_ext_fullpath(each.name)) for each in self.extensions
        }
        super().run()

    def copy_extensions_to_source(self) -> None:
        """They were built there."""

    def build_extensions(self) -> None:
        if VARIANT == "built":
            for source, target in self._targets.items():
                built = Path(self.get_ext_filename(module_name(source)))
                if not built.exists():
                    raise SystemExit(
                        f"{built} is missing: GRAPEVINE_BUILD=built takes what `make build` has made"
                    )
                replace_file(target, built.read_bytes())
            return
        cache = Cache(choose_directory(os.environ))
        try:
            builder = Builder(VARIANTS[VARIANT], self.compiler.compiler_so, self.compiler.linker_so, cache)
            compiled = builder.build(self._targets, jobs=job_count(len(os.sched_getaffinity(0))))
        except BuildError as error:
            raise SystemExit(f"error: {error}") from None
        print(
            f"grapevine: compiled {len(compiled)} of {len(self._targets)} modules; the cache had the others"
        )


# It is installed as a package beside grapevine/, because only a package can tell type checkers to read it.
PYTEST_PLUGIN = "pytest_grapevine"
MAIN = """\
from grapevine import main

if __name__ == "__main__":
    raise SystemExit(main())
"""
# In a checkout, grapevine.py does the work of both.
ENTRY_FILES = {
    "grapevine/__init__.py": "from grapevine.grapevine import main as main\n",
    "grapevine/__main__.py": MAIN,
}


class InstallInOneFolder(install_lib):
    """Installs everything below grapevine/, where names such as `node` cannot clash with other projects'."""

    def install(self) -> list[str]:
        folder = Path(self.install_dir, "grapevine")
        plugin = Path(self.install_dir, PYTEST_PLUGIN)
        # Not all of build/: it may hold files that were deleted from the checkout since an earlier build.
        built = self.get_finalized_command("build_py").get_outputs(include_bytecode=False)
        if self.distribution.has_ext_modules():
            built += self.get_finalized_command("build_ext").get_outputs()
        for source in built:
            path = Path(source).relative_to(self.build_dir)
            to = plugin / "__init__.py" if path.stem == PYTEST_PLUGIN else folder / path
            to.parent.mkdir(parents=True, exist_ok=True)
            self.copy_file(source, str(to))
        (plugin / "py.typed").touch()
        self.copy_file("constraints.txt", str(folder))  # grapevine apply installs these versions
        for name, text in ENTRY_FILES.items():
            Path(self.install_dir, name).write_text(text)
        return [str(path) for path in folder.rglob("*") if path.is_file()]


class InstallMetadata(install_egg_info):
    """Lists that folder and the plugin as the only top-level names."""

    def run(self) -> None:
        super().run()
        Path(self.target, "top_level.txt").write_text(f"grapevine\n{PYTEST_PLUGIN}\n")


setup(
    cmdclass={
        "build_ext": BuildEngine,
        "install_lib": InstallInOneFolder,
        "install_egg_info": InstallMetadata,
    },
    ext_modules=[Extension(module_name(path), [str(path)]) for path in sources],
)
