"""Runs command lines as a user types them."""

import os
import shlex
import subprocess
import sys
from pathlib import Path


class Shell:
    """A user's terminal, which remembers the exports."""

    def __init__(self, folder):
        self.folder = folder
        self.exports = [f"export PATH={shlex.quote(str(Path(sys.executable).parent))}:$PATH"]

    def start(self, line):
        script = "\n".join(["set -e", *self.exports, f"exec {line}"])
        return subprocess.Popen(
            ["bash", "-c", script], cwd=self.folder, env=os.environ | {"DISPLAY": "", "WAYLAND_DISPLAY": ""},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip

    def run(self, line, status=0):
        with self.start(line) as process:
            output = process.communicate()[0]
        assert process.returncode == status, f"{line}\n{output}"
        return output
