"""The units for systemd, as systemd reads them, and the image's recipe."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import botocore.credentials
import botocore.tokens
import pytest

DEPLOY = Path(__file__).parents[2] / "deploy"
PROGRAM = "/opt/grapevine/bin/grapevine"


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
@pytest.mark.parametrize("name", ["grapevine@", "grapevine-router@", "grapevine-drop-in", "grapevine-node"])
def test_systemd_understands_the_unit(tmp_path: Path, name: str) -> None:
    text = (DEPLOY / f"{name}.service").read_text()
    assert PROGRAM in text
    assert all(re.search(rf"^{key}=.*time-sync.target", text, re.MULTILINE) for key in ("Wants", "After"))
    assert "router" in name or "\nOOMPolicy=continue\n" in text
    (tmp_path / f"{name}.service").write_text(text.replace(PROGRAM, "/bin/true"))  # it has to exist
    done = subprocess.run(
        ["systemd-analyze", "verify", str(tmp_path / f"{name}.service".replace("@", "@cache"))],
        capture_output=True, text=True, timeout=30, check=False,
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (0, "")


def test_the_image_keeps_each_service_that_botocore_asks_for_credentials() -> None:
    source = "".join(Path(each.__file__).read_text() for each in (botocore.credentials, botocore.tokens))
    asked = re.findall(r"""(?:_client_creator\(|nested_client\(self._session,)\s*['"]([\w-]+)""", source)
    (kept,) = re.findall(r"\(\$keep\|(.*?)\)", (DEPLOY / "Containerfile").read_text())
    assert {"sso", "sso-oidc"} <= set(asked) <= set(kept.split("|"))


def test_the_image_declares_its_volume() -> None:
    recipe = (DEPLOY / "Containerfile").read_text()
    assert "\nVOLUME /data\n" in recipe
