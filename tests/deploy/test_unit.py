"""The units for systemd, as systemd reads them."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

DEPLOY = Path(__file__).parents[2] / "deploy"
PROGRAM = "/opt/grapevine/bin/grapevine"


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
@pytest.mark.parametrize("name", ["grapevine", "grapevine-router"])
def test_systemd_understands_the_unit(tmp_path: Path, name: str) -> None:
    text = (DEPLOY / f"{name}@.service").read_text()
    assert PROGRAM in text
    (tmp_path / f"{name}@.service").write_text(text.replace(PROGRAM, "/bin/true"))  # it has to exist
    done = subprocess.run(
        ["systemd-analyze", "verify", str(tmp_path / f"{name}@cache.service")],
        capture_output=True, text=True, timeout=30, check=False,
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (0, "")
