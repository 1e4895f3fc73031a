"""The image, built without a registry. The pods of local_cluster.py run it too.

GRAPEVINE_ARCH=arm64 builds and runs it for that processor. That needs Debian's qemu-user-static.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from importlib.metadata import distributions
from pathlib import Path

import boto3
import pytest
import redis
from packaging.utils import canonicalize_name

from chaos.launching import ServerProcess
from client.ports import free_ports
from node.version import GRAPEVINE_VERSION
from tests.kubernetes.cluster import ROOT
from tests.kubernetes.images import Images, images, run
from tests.support.pages import blocks_of, section_of
from tests.systems.cross_compile import PYTHON_HOME

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]


@pytest.fixture(scope="module")
def image() -> Images:
    return images()


@contextmanager
def container(
    image: Images, directory: Path, words: list[str], ready: str, *namespaces: str
) -> Iterator[int]:
    """Runs the entry point as the image's user, with only /data writable. Yields its process id."""
    config = json.loads(image.buildah("inspect", "--type=image", image.ours))["OCIv1"]["config"]
    volume, log = directory / "volume", directory / "log"
    if not volume.exists():
        run("cp", "-a", image.files / "data", volume)
    log.unlink(missing_ok=True)

    set_up = (
        f'mount --bind -o ro "$0" "$0"; mount --bind {volume} "$0/data"; mount -t proc proc "$0/proc";'
        ' mount --rbind /dev "$0/dev"; ip link set lo up; exec "$@"'
    )
    command = [
        *("unshare", "--mount", *namespaces, "sh", "-ec", set_up, image.files),
        *("chroot", f"--userspec={config['User']}", image.files),
        *("env", "-i", f"--chdir={config['WorkingDir']}", *config["Env"], *config["Entrypoint"], *words),
    ]
    with ServerProcess("the container", command, log) as process:
        process.wait_ready(lambda: ready in log.read_text())
        assert "Uid:\t10001" in Path(f"/proc/{process.pid}/status").read_text()
        assert os.statvfs(f"/proc/{process.pid}/root/tmp").f_flag & os.ST_RDONLY
        yield process.pid
    assert process.returncode == 0, log.read_text()


@contextmanager
def serving(image: Images, directory: Path, command: str) -> Iterator[int]:
    """Runs `grapevine COMMAND` in a container. Yields its port."""
    port = free_ports(1).start
    with container(image, directory, ["grapevine", command, f"--port={port}", "--dir=/data"], "ready"):
        yield port


def test_the_readmes_command_serves_a_drop_in_that_keeps_its_data(image: Images, tmp_path: Path) -> None:
    (block,) = blocks_of(section_of("README.md", "In a container"))
    words = block.rpartition(f" grapevine:{GRAPEVINE_VERSION} ")[2].split()

    for count in ("1", "2"):
        with container(image, tmp_path, words, "stop it", "--net") as pid:
            # A published port brings its clients from another address than loopback.
            run("nsenter", f"--target={pid}", "--net", "ip", "address", "add", "10.79.1.1", "dev", "lo")
            inside = ("nsenter", f"--target={pid}", "--net", "--root")
            assert run(*inside, "redis-cli", "-h", "10.79.1.1", "incr", "starts") == count


def test_the_image_has_the_pinned_libraries(image: Images) -> None:
    (folder,) = image.files.glob("opt/grapevine/lib/*/site-packages")
    installed = {f"{canonicalize_name(each.name)}=={each.version}" for each in distributions(path=[folder])}

    pinned = set((ROOT / "constraints.txt").read_text().split())
    assert installed - pinned == {f"grapevine-cache=={GRAPEVINE_VERSION}"}


def test_the_image_is_small_and_has_no_build_tools(image: Images) -> None:
    assert not list(image.files.glob("usr/bin/*gcc*"))
    assert not list(image.files.glob("opt/grapevine/bin/pip*"))
    assert not list(image.files.glob(f"{PYTHON_HOME}/lib/*/site-packages/pip"))

    # 250 MB with the official base's Python. The one that stands in for it is several times as large.
    assert int(run("du", "-sb", f"--exclude={image.files / PYTHON_HOME}", image.files).split()[0]) < 205e6


def test_the_image_has_what_pods_and_the_manager_load(image: Images) -> None:
    script = (
        "import grapevine, lz4.frame, deploy.kubernetes.pod, manage.kubernetes.pods;"
        "from importlib.resources import files; from manage.kubernetes.kustomization import build;"
        "print(*(each['kind'] for each in build(files('deploy') / 'kubernetes/base')))"
    )
    assert "StatefulSet" in run("chroot", str(image.files), "/opt/grapevine/bin/python", "-Bc", script)


def test_a_node_needs_neither_root_nor_a_writable_image(image: Images, tmp_path: Path) -> None:
    with serving(image, tmp_path, "node") as port, redis.Redis("127.0.0.1", port) as client:
        assert client.eval("return redis.call('incr', KEYS[1])", 1, "key") == 1
        assert client.execute_command("VADD", "set", "VALUES", 2, 1, 0, "first") == 1
        assert client.execute_command("FT.CREATE", "index", "SCHEMA", "colour", "TAG")
        assert client.save()


def test_the_manager_needs_neither_root_nor_a_writable_image(image: Images, tmp_path: Path) -> None:
    with serving(image, tmp_path, "manage") as port:
        session = boto3.Session("owner", (tmp_path / "volume/owner.key").read_text().strip(), None, "local")
        with closing(session.client("elasticache", endpoint_url=f"http://127.0.0.1:{port}")) as client:
            assert client.describe_cache_engine_versions()["CacheEngineVersions"]


def test_the_sbom_lists_debian_and_python_packages(image: Images) -> None:
    if image.sbom is None:
        pytest.skip("syft is not installed (conda-forge)")
    assert image.ours
    packages = {
        each["name"]: each.get("versionInfo") for each in json.loads(image.sbom.read_text())["packages"]
    }
    assert packages["grapevine-cache"] == GRAPEVINE_VERSION
    assert packages.keys() >= {"libssl3t64", "python", "trio", "cryptography"}
