"""Debian's Python and Redis for arm64, and this checkout compiled for them. qemu runs them in user mode."""

import shutil
import subprocess
import sys
import tomllib

from tests.support.pages import ROOT
from tests.systems.cross_compile import COMPILER, PYTHON
from tests.systems.debian import bootstrap, cache_directory, require

SUITE = "trixie"
QEMU = "qemu-aarch64-static"
NOT_SOURCES = shutil.ignore_patterns(".*", "__pycache__", "build", "dist", "*.so", "*.c")


class Arm64:
    def __init__(self, directory):
        require("debootstrap", QEMU, COMPILER)
        self._root, self.checkout = directory / "root", directory / "checkout"
        self._unpack_debian()
        self._install_libraries()

        # In a process of its own, because the builder forks.
        shutil.copytree(ROOT, self.checkout, ignore=NOT_SOURCES)
        command = [sys.executable, "-m", "tests.systems.cross_compile", cache_directory("arm64")]
        subprocess.run(command, cwd=self.checkout, check=True)

    def command(self, program, *words):
        """The command line for a program of Debian. Python finds Grapevine if it starts in `checkout`."""
        qemu = (QEMU, "-cpu", "neoverse-n1", "-L", self._root, "-E", f"PYTHONHOME={self._root}/usr")
        return [str(word) for word in (*qemu, self._root / "usr/bin" / program, *words)]

    def _unpack_debian(self):
        """Without the packages' scripts, which would need a kernel that starts qemu by itself."""
        packages = "--include=python3,libpython3-dev,redis-server"
        bootstrap(SUITE, self._root, "--arch=arm64", "--download-only", packages)
        for package in self._root.glob("var/cache/apt/archives/*.deb"):
            subprocess.run(["dpkg", "--extract", package, self._root], check=True)

    def _install_libraries(self):
        needed = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
        options = [
            *("--quiet", "--no-compile", "--only-binary=:all:", f"--constraint={ROOT}/constraints.txt"),
            *(f"--platform=manylinux{glibc}_aarch64" for glibc in ("2014", "_2_28")),
            *(f"--python-version={PYTHON}", f"--target={self._root}/usr/lib/python3/dist-packages"),
        ]
        needed += ["hypothesis", "pytest"]  # transcript.py imports them
        subprocess.run([sys.executable, "-m", "pip", "install", *options, *needed], check=True)
