"""conda-forge's Python and Debian's Redis for arm64, and this checkout compiled for them, under qemu."""

import shutil
import subprocess
import sys
import tomllib

from tests.support.pages import ROOT
from tests.systems.cross_compile import COMPILER, PYTHON, PYTHON_HOME
from tests.systems.debian import bootstrap, cache_directory, install_python, require

SUITE = "trixie"
QEMU = "qemu-aarch64-static"
NOT_SOURCES = shutil.ignore_patterns(".*", "__pycache__", "build", "dist", "*.so", "*.c")


class Arm64:
    def __init__(self, directory):
        require("debootstrap", "micromamba", QEMU, COMPILER)
        self._root, self.checkout = directory / "root", directory / "checkout"
        self._python = self._root / PYTHON_HOME
        self._unpack_debian()
        install_python(self._root, "arm64")
        self._install_libraries()

        # In a process of its own, because the builder forks.
        shutil.copytree(ROOT, self.checkout, ignore=NOT_SOURCES)
        command = [sys.executable, "-m", "tests.systems.cross_compile", cache_directory("arm64")]
        subprocess.run(command, cwd=self.checkout, check=True)

    def command(self, program, *words):
        """The command line for python3 or redis-server. Python finds Grapevine if it starts in `checkout`."""
        qemu = (QEMU, "-cpu", "neoverse-n1", "-L", self._root, "-E", f"PYTHONHOME={self._python}")
        home = self._python if program == "python3" else self._root / "usr"
        return [str(word) for word in (*qemu, home / "bin" / program, *words)]

    def _unpack_debian(self):
        """Without the packages' scripts, which would need a kernel that starts qemu by itself."""
        packages = "--include=redis-server"
        bootstrap(SUITE, self._root, "--arch=arm64", "--download-only", packages)
        for package in self._root.glob("var/cache/apt/archives/*.deb"):
            subprocess.run(["dpkg", "--extract", package, self._root], check=True)

    def _install_libraries(self):
        needed = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
        options = [
            *("--quiet", "--no-compile", "--only-binary=:all:", f"--constraint={ROOT}/constraints.txt"),
            *(f"--platform=manylinux{glibc}_aarch64" for glibc in ("2014", "_2_28")),
            *(f"--python-version={PYTHON}", f"--target={self._python}/lib/python{PYTHON}/site-packages"),
        ]
        needed += ["hypothesis", "pytest"]  # transcript.py imports them
        subprocess.run([sys.executable, "-m", "pip", "install", *options, *needed], check=True)
