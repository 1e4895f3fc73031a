"""The steps of the release workflow that need no container engine."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from chaos.lifecycle.machine import Unavailable, check_available, private
from node.version import GRAPEVINE_VERSION

ROOT = Path(__file__).resolve().parents[2]
WORKFLOW = ROOT / ".github/workflows/release.yml"
REPOSITORY = "registry.example.com/team"


def needs(tool: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(shutil.which(tool) is None, reason=f"{tool} is not on PATH (make peers)")


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """What the script reads, with a changelog that is ready."""
    shutil.copytree(ROOT / "deploy/helm/grapevine", tmp_path / "deploy/helm/grapevine")
    shutil.copytree(ROOT / "deploy/packaging", tmp_path / "deploy/packaging")
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "CHANGELOG.md").write_text(f"## {GRAPEVINE_VERSION} (2027-01-31)\n")
    return tmp_path


def release(checkout: Path, *words: str, repository: str = REPOSITORY) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["sh", checkout / "deploy/packaging/release.sh", *words],
        env={**os.environ, "REPOSITORY": repository}, capture_output=True, text=True, check=False,
    )  # fmt: skip


@needs("actionlint")
@pytest.mark.parametrize("workflow", sorted(WORKFLOW.parent.iterdir()), ids=lambda path: path.name)
def test_the_workflow_is_valid(workflow: Path) -> None:
    done = subprocess.run(["actionlint", workflow], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, ""), done.stderr


def test_the_compose_file_runs_this_version() -> None:
    assert f"grapevine:{GRAPEVINE_VERSION}}}" in (ROOT / "deploy/compose.yaml").read_text()


def test_nothing_is_published_before_everything_is_tested() -> None:
    jobs = yaml.safe_load(WORKFLOW.read_text())["jobs"]
    assert set(jobs["publish"]["needs"]) == jobs.keys() - {"publish", "version"}
    assert [name for name, job in jobs.items() if "secrets." in str(job) or "id-token" in str(job)] == [
        "publish"
    ]


def test_nothing_that_is_published_comes_from_a_cache() -> None:
    assert "actions/cache" not in WORKFLOW.read_text()


def test_a_tag_must_name_the_version_of_everything(checkout: Path) -> None:
    tag = f"v{GRAPEVINE_VERSION}"
    assert release(checkout, "check", tag).returncode == 0
    assert "but pyproject.toml has version" in release(checkout, "check", "v0.0.1").stderr
    assert "IMAGE_REPOSITORY" in release(checkout, "check", tag, repository="").stderr
    (checkout / "CHANGELOG.md").write_text(f"## {GRAPEVINE_VERSION} (not released)\n")
    assert "CHANGELOG.md has no date" in release(checkout, "check", tag).stderr
    (checkout / "deploy/helm/grapevine/Chart.yaml").write_text("version: 0.0.1\n")
    assert "version in Chart.yaml" in release(checkout, "check", tag).stderr


@needs("helm")
@pytest.mark.slow
def test_the_packed_chart_names_the_published_image(checkout: Path) -> None:
    done = release(checkout, "chart")
    assert done.returncode == 0, done.stdout + done.stderr
    chart, values = (
        checkout / f"dist/grapevine-chart-{GRAPEVINE_VERSION}.tgz",
        "tests/kubernetes/release_values.yaml",
    )
    text = subprocess.check_output(["helm", "template", "cache", chart, "--values", ROOT / values], text=True)
    images = {line.split()[-1].strip('"') for line in text.splitlines() if line.strip().startswith("image:")}
    assert images == {f"{REPOSITORY}/grapevine:{GRAPEVINE_VERSION}"}


def test_the_chart_and_the_image_get_paths_of_their_own_directly_below_the_repository(checkout, monkeypatch):
    """Docker Hub has no deeper paths. These stand-ins only print what they were told."""
    for tool in ("docker", "helm"):
        (checkout / tool).write_text('#!/bin/sh\n[ "$1" != push ] || echo "$@"\n')
        (checkout / tool).chmod(0o755)
    monkeypatch.setenv("PATH", f"{checkout}:{os.defpath}")
    for name in ("REGISTRY_USER", "REGISTRY_PASSWORD"):
        monkeypatch.setenv(name, "any")
    assert release(checkout, "push").stdout.splitlines() == [
        *(f"push {REPOSITORY}/grapevine:{GRAPEVINE_VERSION}-{arch}" for arch in ("amd64", "arm64")),
        f"push dist/grapevine-chart-{GRAPEVINE_VERSION}.tgz oci://{REPOSITORY}",
    ]


def test_the_images_test_starts_the_drop_in_of_the_manual() -> None:
    for name in ("docs/operate/one-machine.md", "deploy/packaging/release.sh"):
        text = (ROOT / name).read_text()
        assert "grapevine up --drop-in --set bind=0.0.0.0" in text
        assert "redis-cli -e exists health" in text


@needs("redis-cli")
@pytest.mark.long
@pytest.mark.failure_detection
def test_the_images_test_passes_with_this_checkout(checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The stand-in for Docker gives each command an empty directory, and a network with only the loopback."""
    try:
        check_available()
    except Unavailable as error:
        pytest.skip(str(error))
    container = private(["env", "-i", f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}"])
    (checkout / "docker").write_text(f"""#!/bin/sh -e
        until [ "$1" = grapevine:{GRAPEVINE_VERSION} ]; do shift; done
        shift
        cd "$(mktemp -d data.XXXXXX)"
        exec {shlex.join(container)} HOME="$PWD" "$@"
    """)
    (checkout / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(checkout), prepend=os.pathsep)
    done = release(checkout, "test-image")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "the drop-in kept its keys" in done.stdout
