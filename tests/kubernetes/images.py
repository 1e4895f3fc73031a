"""Builds deploy/Containerfile without a registry, on Debian from debootstrap and Python from conda-forge."""

from __future__ import annotations

import atexit
import os
import re
import shutil
import subprocess
import tempfile
from functools import cache, cached_property
from pathlib import Path

from node.version import GRAPEVINE_VERSION
from tests.systems.cross_compile import PYTHON_HOME
from tests.systems.debian import bootstrap, cache_directory, install_python, require

ROOT = Path(__file__).parents[2]
PROGRAMS = ("buildah", "debootstrap", "micromamba")
# The sources of the last release, as `tests/build_released.sh --sources` prints them.
RELEASED = Path(_sources) if (_sources := os.environ.get("GRAPEVINE_RELEASED")) else None
RELEASED_TAG = "released"
DEBIAN = "localhost/debian"
ARCH = os.environ.get("GRAPEVINE_ARCH", "")
ARCH_OPTIONS = [f"--arch={ARCH}"] if ARCH else []
NOT_IN_SLIM = ("var/cache/apt", "usr/share/locale", "usr/share/man", "usr/share/doc")


def run(*words: str | Path, **environment: str) -> str:
    done = subprocess.run(words, env=os.environ | environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-4000:]
    return done.stdout.strip()


def base_of(checkout: Path) -> str:
    return re.findall(r"ARG BASE=(\S+)", (checkout / "deploy/Containerfile").read_text())[0]


class Images:
    """A storage of buildah's, in which each image is built when it is first needed."""

    def __init__(self, directory: Path) -> None:
        require(*PROGRAMS)
        self._directory = directory
        self._buildah = ("buildah", f"--root={directory}/storage", f"--runroot={directory}/run")
        self._buildah += ("--storage-driver=vfs",)
        self._platform = ["--pull-never", *([f"--platform=linux/{ARCH}"] if ARCH else [])]
        self.sbom = directory / "sbom.json" if shutil.which("syft") else None

        self._base = base_of(ROOT)
        self._suite = self._base.rpartition("-")[2]
        self._make_bases()

    def buildah(self, *words: str | Path) -> str:
        return run(*self._buildah, *words)

    @cached_property
    def ours(self) -> str:
        """The name of this checkout's image."""
        self._build(ROOT, SBOM=str(self.sbom or ""))
        return f"localhost/grapevine:{GRAPEVINE_VERSION}"

    @cached_property
    def files(self) -> Path:
        """The root directory of a container of that image."""
        return Path(self.buildah("mount", self.buildah("from", *self._platform, self.ours)))

    @cached_property
    def archives(self) -> list[Path]:
        """All images that the machines of a local Kubernetes need."""
        images = {
            f"grapevine:{GRAPEVINE_VERSION}": self.ours,
            "pause:1": self._derive(DEBIAN, "pause", "--cmd=/usr/bin/sleep infinity"),
            "redis:8": self._derive(self.ours, "redis", "--entrypoint=[]", "--cmd=bash"),  # for its redis-cli
        }
        if RELEASED:
            images[f"grapevine:{RELEASED_TAG}"] = self._build_released()

        archives = [self._directory / f"{number}.tar" for number in range(len(images))]
        for archive, (name, image) in zip(archives, images.items(), strict=True):
            self.buildah("push", "--quiet", image, f"docker-archive:{archive}:docker.io/library/{name}")
        return archives

    def _make_bases(self) -> None:
        """DEBIAN, and the same with Python under the name that the Containerfile asks for."""
        system = self._directory / "system"
        bootstrap(self._suite, system, *ARCH_OPTIONS)
        for folder in NOT_IN_SLIM:
            shutil.rmtree(system / folder)
        self._commit(system, DEBIAN)

        # Not in /usr/local, where its libraries would hide Debian's.
        install_python(system, ARCH)
        (system / "usr/local/bin/python3").symlink_to(f"/{PYTHON_HOME}/bin/python3")
        self._commit(system, self._base)

    def _commit(self, system: Path, name: str) -> None:
        container = self.buildah("from", "scratch")
        self.buildah("copy", "--quiet", container, system, "/")
        self.buildah("config", *ARCH_OPTIONS, "--cmd=bash", container)
        self.buildah("commit", "--quiet", "--rm", container, name)

    def _derive(self, image: str, name: str, *settings: str) -> str:
        container = self.buildah("from", *self._platform, image)
        self.buildah("config", *settings, container)
        self.buildah("commit", "--quiet", "--rm", container, f"localhost/{name}")
        return f"localhost/{name}"

    def _build_released(self) -> str:
        self._build(RELEASED, f"--build-arg=BASE={self._base}", "--tag=released")
        return "localhost/released"

    def _build(self, checkout: Path, *options: str, **environment: str) -> None:
        """As `make image`, but the compiled modules outlive the build."""
        builder = " ".join([*self._buildah, "build", "--isolation=chroot"])
        options += (*self._platform, f"--volume={cache_directory(self._suite)}:/root/.cache")
        run("sh", checkout / "deploy/packaging/image.sh", *options, BUILDER=builder, **environment)


@cache
def images() -> Images:
    """The images of this process. They are deleted at its end."""
    directory = tempfile.mkdtemp(prefix="images-")
    atexit.register(shutil.rmtree, directory)
    return Images(Path(directory))
