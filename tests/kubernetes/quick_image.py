"""An image that is made in an instant: empty, with this machine's programs and this checkout mounted there.

Pods then run what is in the checkout now. `make image` builds the real one, see test_image.py.
"""

from __future__ import annotations

import hashlib
import io
import json
import os
import platform
import re
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
# The checkout of the last release. The variable has its command, as tests/build_released.sh prints it.
RELEASED = Path(_command).parents[2] if (_command := os.environ.get("GRAPEVINE_RELEASED")) else None
RELEASED_TAG = "released"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
PAUSE = Path("/usr/bin/sleep")  # keeps a pod's namespaces, and finds nothing mounted
LINKS = ("bin", "lib", "lib64", "sbin")


def mounts() -> list[dict[str, Any]]:
    """What containers of such an image need, as the runtime's specification has it."""
    found = dict.fromkeys(str(path) for path in (Path("/usr"), Path(sys.base_prefix), ROOT, RELEASED) if path)
    return [
        {"destination": path, "source": path, "type": "bind", "options": ["rbind", "ro"]}
        for path in found
        if path == "/usr" or not path.startswith("/usr/")
    ]


def write_image(path: Path, names: tuple[str, ...], checkout: Path = ROOT) -> None:
    """An archive as `docker save` writes it, with one image that has all these names."""
    layer = _layer()
    config = {
        "architecture": ARCHITECTURES.get(platform.machine(), platform.machine()), "os": "linux",
        "config": {
            "Env": [f"PATH={checkout}/.venv/bin:/usr/bin:/bin", "PYTHONDONTWRITEBYTECODE=1"],
            "WorkingDir": str(checkout),  # where `python -m` finds the tests' own programs
            "Cmd": [str(PAUSE), "infinity"],
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }  # fmt: skip
    manifest = [{"Config": "config.json", "RepoTags": list(names), "Layers": ["layer.tar"]}]
    with tarfile.open(path, "w") as archive:
        for name, data in (
            ("manifest.json", json.dumps(manifest).encode()),
            ("config.json", json.dumps(config).encode()),
            ("layer.tar", layer),
        ):
            _add(archive, name, data)


def _layer() -> bytes:
    """A root as Debian has it, without its programs."""
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as archive:
        for name in ("etc", "usr", "var", "tmp"):
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o1777 if name == "tmp" else 0o755
            archive.addfile(entry)
        for name in LINKS:
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, f"usr/{name}"
            archive.addfile(entry)
        for name in ("passwd", "group", "nsswitch.conf", "ld.so.cache"):
            _add(archive, f"etc/{name}", Path("/etc", name).read_bytes())
        for path in _parts(PAUSE):
            _add(archive, f"usr{str(path).removeprefix('/usr')}", path.read_bytes(), 0o755)
    return made.getvalue()


def _parts(program: Path) -> list[Path]:
    """A program and the libraries that it needs."""
    listed = subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout
    return [program, *map(Path, re.findall(r"(/\S+) \(0x", listed))]


def _add(archive: tarfile.TarFile, name: str, data: bytes, mode: int = 0o644) -> None:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = len(data), mode
    archive.addfile(entry, io.BytesIO(data))
