"""Compiles the engine in the current directory for arm64, against the Python in ../root.

It runs in a checkout without compiled modules, so it must not import the engine or the tests' helpers.
"""

import os
import sys
import sysconfig
from pathlib import Path

from engine_build.builder import Builder
from engine_build.cache import Cache
from engine_build.jobs import job_count
from engine_build.variants import VARIANTS

PYTHON = sysconfig.get_python_version()
PYTHON_HOME = "opt/python"  # below a system's root
COMPILER = "aarch64-linux-gnu-gcc"


def cross_compile(cache):
    """With the flags of a release. The paths are relative, because they are part of the cache's keys."""
    headers = f"-I../root/{PYTHON_HOME}/include/python{PYTHON}"
    compiler = [COMPILER, "-fPIC", "-fno-strict-overflow", "-DNDEBUG", headers]
    builder = Builder(VARIANTS["release"], compiler, [COMPILER, "-shared"], Cache(cache))

    targets = {source: source.with_suffix(".so") for source in Path("node/engine").rglob("*.pyx")}
    builder.build(targets, job_count(len(os.sched_getaffinity(0))))


if __name__ == "__main__":
    cross_compile(Path(sys.argv[1]))
