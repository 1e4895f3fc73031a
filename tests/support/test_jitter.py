"""The library of `make suite NAME=jitter` delays calls, and changes nothing else."""

import os
import subprocess
import sys
from pathlib import Path

FLUSH_UNTIL_LATE = """
import errno, os, time
for _ in range(10_000):
    began_s = time.monotonic()
    try:
        os.fsync(10_000)
    except OSError as error:
        assert error.errno == errno.EBADF
        if time.monotonic() - began_s >= 0.001:
            print("late")
            break
"""


def test_a_call_is_late_and_keeps_its_result(tmp_path):
    library = tmp_path / "jitter.so"
    source = Path(__file__).with_name("jitter.c")
    subprocess.run(["cc", "-std=gnu23", "-shared", "-fPIC", "-o", library, source], check=True)
    environment = {**os.environ, "LD_PRELOAD": str(library)}
    assert subprocess.check_output([sys.executable, "-c", FLUSH_UNTIL_LATE], env=environment) == b"late\n"
