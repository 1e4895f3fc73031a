"""Compiles the engine in the current directory for arm64, against the Debian in ../root.

It runs in a checkout without compiled modules, so it must not import the engine or the tests' helpers.
"""

import os
import sys
from pathlib import Path

from engine_build.builder import Builder
from engine_build.cache import Cache
from engine_build.jobs import job_count
from engine_build.variants import VARIANTS

PYTHON = "3.13"  # Debian 13's
COMPILER = "aarch64-linux-gnu-gcc"


def cross_compile(cache):
    """With the flags of a release. The paths are relative, because they are part of the cache's keys."""
    headers = (f"-I../root/usr/include/python{PYTHON}", "-idirafter", "../root/usr/include")
    compiler = [COMPILER, "-fPIC", "-fno-strict-overflow", "-DNDEBUG", *headers]
    builder = Builder(VARIANTS["release"], compiler, [COMPILER, "-shared"], Cache(cache))

    targets = {source: source.with_suffix(".so") for source in Path("node/engine").rglob("*.pyx")}
    builder.build(targets, job_count(len(os.sched_getaffinity(0))))


if __name__ == "__main__":
    cross_compile(Path(sys.argv[1]))
