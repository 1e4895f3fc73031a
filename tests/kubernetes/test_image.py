"""The image, built without a registry, and pods that run from it.

GRAPEVINE_ARCH=arm64 builds and runs it for that processor. That needs Debian's qemu-user-static.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import boto3
import pytest
import redis

from chaos.launching import ServerProcess
from client.ports import free_ports
from node.version import GRAPEVINE_VERSION
from tests.kubernetes.cluster import ROOT
from tests.kubernetes.local_cluster import NAMES, lacks, local_cluster
from tests.kubernetes.namespace import Namespace

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

ARCH = os.environ.get("GRAPEVINE_ARCH", "")
BASE = "localhost/debian"
OURS = f"localhost/grapevine:{GRAPEVINE_VERSION}"


def run(*words: str, **environment: str) -> str:
    done = subprocess.run(
        words,
        cwd=ROOT,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=3000 if ARCH else 1500,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-4000:]
    return done.stdout.strip()


def trust(directory: Path) -> list[str]:
    """Volumes for a build where a proxy with a certificate of its own stands before the package index."""
    bundle = os.environ.get("SSL_CERT_FILE")
    if not bundle:
        return []
    settings = directory / "pip.conf"
    settings.write_text("[global]\ncert = /etc/bundle.crt\n")
    return ["--volume", f"{bundle}:/etc/bundle.crt:ro", "--volume", f"{settings}:/etc/pip.conf:ro"]


@dataclass
class Image:
    buildah: tuple[str, ...]  # the command, with its storage
    files: Path
    sbom: Path | None


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Image:
    if os.geteuid() != 0 or not all(map(shutil.which, ("buildah", "debootstrap"))):
        pytest.skip("building an image from nothing takes root, buildah and debootstrap")
    directory = tmp_path_factory.mktemp("image")
    system = directory / "system"
    arch = [f"--arch={ARCH}"] if ARCH else []
    run("debootstrap", *arch, "--variant=minbase", "--include=redis-tools", "trixie", str(system))
    for folder in (
        "var/cache/apt",
        "var/lib/apt/lists",
        "usr/share/locale",
        "usr/share/man",
        "usr/share/doc",
    ):
        shutil.rmtree(system / folder)  # roughly as in Debian's slim image
    buildah = ("buildah", f"--root={directory}/storage", f"--runroot={directory}/run", "--storage-driver=vfs")
    empty = run(*buildah, "from", "scratch")
    run(*buildah, "copy", "--quiet", empty, str(system), "/")
    run(*buildah, "config", *arch, "--cmd", "/usr/bin/sleep infinity", empty)
    run(*buildah, "commit", "--quiet", "--rm", empty, BASE)

    sbom = directory / "sbom.json" if shutil.which("syft") else None
    environment = {"BUILDER": " ".join([*buildah, "build", "--isolation", "chroot"]), "SBOM": str(sbom or "")}
    platform = [f"--platform=linux/{ARCH}", "--pull-never"] if ARCH else []
    run(
        "sh",
        "deploy/packaging/image.sh",
        *platform,
        "--build-arg",
        f"BASE={BASE}",
        *trust(directory),
        **environment,
    )
    return Image(buildah, Path(run(*buildah, "mount", run(*buildah, "from", *platform, OURS))), sbom)


@contextmanager
def serving(image: Image, log: Path, *words: str) -> Iterator[int]:
    """Runs `grapevine WORDS` as the image's user, with only /data writable. Yields its port."""
    config = json.loads(run(*image.buildah, "inspect", "--type=image", OURS))["OCIv1"]["config"]
    mounts = (
        'mount --bind -o ro "$0" "$0"; mount -t tmpfs data "$0/data"; mount -t proc proc "$0/proc";'
        ' mount --rbind /dev "$0/dev"; exec "$@"'
    )
    port = free_ports(1).start
    command = [
        *("unshare", "--mount", "sh", "-ec", mounts, image.files),
        *("chroot", f"--userspec={config['User']}", image.files, "env", "-i", *config["Env"]),
        *("grapevine", *words, f"--port={port}", "--dir=/data"),
    ]
    log.unlink(missing_ok=True)
    with ServerProcess("the container", command, log) as process:
        process.wait_ready(lambda: "ready" in log.read_text())
        assert "Uid:\t10001" in Path(f"/proc/{process.pid}/status").read_text()
        assert os.statvfs(f"/proc/{process.pid}/root/tmp").f_flag & os.ST_RDONLY
        yield port
    assert process.returncode == 0, log.read_text()


def test_the_image_is_small_and_has_no_build_tools(image: Image) -> None:
    assert not list(image.files.glob("usr/bin/*gcc*"))
    assert not list(image.files.glob("opt/grapevine/bin/pip*"))
    assert int(run("du", "-sb", str(image.files)).split()[0]) < 250e6


def test_the_image_has_what_pods_and_the_manager_load(image: Image) -> None:
    script = (
        "import grapevine, deploy.kubernetes.pod, manage.kubernetes.pods;"
        "from importlib.resources import files; from manage.kubernetes.kustomization import build;"
        "print(*(each['kind'] for each in build(files('deploy') / 'kubernetes/base')))"
    )
    assert "StatefulSet" in run("chroot", str(image.files), "/opt/grapevine/bin/python", "-Bc", script)


def test_a_node_needs_neither_root_nor_a_writable_image(image: Image, tmp_path: Path) -> None:
    with serving(image, tmp_path / "log", "node") as port, redis.Redis("127.0.0.1", port) as client:
        assert client.eval("return redis.call('incr', KEYS[1])", 1, "key") == 1
        assert client.execute_command("VADD", "set", "VALUES", 2, 1, 0, "first") == 1
        assert client.execute_command("FT.CREATE", "index", "SCHEMA", "colour", "TAG")
        assert client.save()


def test_the_manager_needs_neither_root_nor_a_writable_image(image: Image, tmp_path: Path) -> None:
    with serving(image, tmp_path / "log", "manage") as port:
        session = boto3.Session("key", "secret", region_name="local")
        with closing(session.client("elasticache", endpoint_url=f"http://127.0.0.1:{port}")) as client:
            assert client.describe_cache_engine_versions()["CacheEngineVersions"]


def test_the_sbom_lists_debian_and_python_packages(image: Image) -> None:
    if image.sbom is None:
        pytest.skip("syft is not installed (conda-forge)")
    packages = {
        each["name"]: each.get("versionInfo") for each in json.loads(image.sbom.read_text())["packages"]
    }
    assert packages["grapevine-cache"] == GRAPEVINE_VERSION
    assert packages.keys() >= {"libssl3", "python3", "trio", "cryptography"}


def test_pods_run_from_the_image(image: Image, tmp_path: Path) -> None:
    if reason := "pods are tested without GRAPEVINE_ARCH" if ARCH else lacks(workers=2):
        pytest.skip(reason)
    archives = []
    for source, name in zip((BASE, BASE, OURS), NAMES, strict=True):
        archives.append(tmp_path / f"{len(archives)}.tar")
        run(
            *image.buildah,
            "push",
            "--quiet",
            source,
            f"docker-archive:{archives[-1]}:docker.io/library/{name}",
        )
    with local_cluster(tmp_path / "cluster", workers=2, images=tuple(archives)) as kubeconfig:
        made = Namespace(kubeconfig, tmp_path / "user")
        made.make_secret()
        made.apply()
        made.wait_ready()
        made.start_client()
        assert made.client("redis-cli", "-c", "-h", "grapevine-client", "set", "greeting", "hello") == "OK\n"
