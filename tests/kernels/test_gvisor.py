"""A drop-in under gVisor, the sandbox of GKE Sandbox and others. Debian has it as the package runsc."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from tests.kernels.drop_in_life import ROOT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.skipif(shutil.which("runsc") is None or os.geteuid() != 0, reason="needs runsc and root"),
]

HOME = "/var/tmp"  # in the sandbox. A mount on /tmp could hide the checkout


def in_sandbox(bundle, *arguments):
    """Runs Python, and returns its output. It has only a loopback, and cannot write to our files."""
    config = {
        "ociVersion": "1.0.0",
        "root": {"path": "/", "readonly": True},
        "mounts": [{"destination": HOME, "type": "tmpfs"}, {"destination": "/proc", "type": "proc"}],
        "process": {
            "user": {"uid": 0, "gid": 0},
            "cwd": str(ROOT),
            "args": ["sh", "-c", '"$@"; exit $?', "sh", sys.executable, *arguments],  # it reaps orphans
            "env": [f"PATH={os.defpath}", f"HOME={HOME}", f"TMPDIR={HOME}"],
        },
    }
    (bundle / "config.json").write_text(json.dumps(config))

    runsc = ["runsc", f"--root={bundle / 'state'}", "--network=none", "--ignore-cgroups"]
    name = f"grapevine-{os.getpid()}"
    try:
        words = [*runsc, "run", "--bundle", bundle, name]
        done = subprocess.run(words, input="", capture_output=True, text=True, timeout=600, check=False)
    finally:
        subprocess.run([*runsc, "delete", "--force", name], capture_output=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_whole_life_of_a_drop_in(tmp_path):
    in_sandbox(tmp_path, "-m", "tests.kernels.drop_in_life", HOME)


def test_each_sandbox_is_another_boot(tmp_path):
    """Pids and start times repeat there, so an old record would otherwise name the new processes."""
    script = "from deploy.processes import boot_id; print(boot_id())"
    assert in_sandbox(tmp_path, "-c", script) != in_sandbox(tmp_path, "-c", script)
