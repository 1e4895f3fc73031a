"""`make wheel`: packs the compiled checkout as a manylinux wheel.

auditwheel checks that the modules need no library beyond those of every Linux, and tags the wheel with the
oldest glibc that has all their symbols.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path


def _drop_library_paths(wheel: Path, folder: Path, environment: dict[str, str]) -> None:
    """conda-forge's Python has each module search its own folder, which on another machine may be anybody's.

    auditwheel writes the files' checksums anew afterwards.
    """
    shutil.unpack_archive(wheel, folder, "zip")
    subprocess.run(
        ["patchelf", "--remove-rpath", *folder.rglob("*.so")],
        env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=True,
    )  # fmt: skip
    Path(shutil.make_archive(str(folder), "zip", folder)).replace(wheel)


def build_wheel(checkout: Path, target: Path) -> Path:
    """Writes the wheel for this Python into the directory `target`, and returns its path.

    Args:
        checkout: its modules are compiled for this Python.
    Raises:
        subprocess.CalledProcessError: pip, patchelf or auditwheel failed; `stdout` has its output.
    """
    programs = f"{Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', '')}"  # has patchelf
    environment = {**os.environ, "GRAPEVINE_BUILD": "built", "PATH": programs}

    def run(*words: str | Path) -> None:
        subprocess.run(
            [sys.executable, "-m", *words],
            env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=True,
        )  # fmt: skip

    with tempfile.TemporaryDirectory() as scratch:
        plain, tagged = Path(scratch, "plain"), Path(scratch, "tagged")
        run("pip", "wheel", "--no-deps", "--no-build-isolation", "-w", plain, checkout.absolute())
        (packed,) = plain.iterdir()
        _drop_library_paths(packed, Path(scratch, "unpacked"), environment)
        run("auditwheel", "repair", "-w", tagged, packed)
        (wheel,) = tagged.iterdir()
        target.mkdir(parents=True, exist_ok=True)
        # `pip install dist/*.whl` must find only one.
        for older in target.glob("grapevine_cache-*.whl"):
            older.unlink()
        return Path(shutil.move(wheel, target))


def main() -> int:
    """Packs the current directory into dist/."""
    try:
        print(build_wheel(Path(), Path("dist")))
    except subprocess.CalledProcessError as error:
        tool = error.cmd[2] if error.cmd[0] == sys.executable else error.cmd[0]
        print(f"{error.stdout}grapevine: {tool} could not make the wheel", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
