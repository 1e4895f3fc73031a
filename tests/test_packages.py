"""What is packed is whole and no more: the archive of sources builds, and the wheel carries what runs."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tomllib
import venv
import zipfile
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest

import grapevine
from tests.support.import_graph import IMPORT

ROOT = Path(__file__).resolve().parents[1]
MADE = shutil.ignore_patterns(
    *(".git", ".venv", ".frameworks", ".cluster", ".*_cache", ".hypothesis", "__pycache__"),
    *("build", "dist", "*.egg-info", "*.so", "corpus", "results"),
)
# The extras that a file or folder may use besides the dependencies. The longest entry counts.
EXTRAS = {
    ".": (),
    "manage": ("manage",),
    "manage/kubernetes": ("manage", "kubernetes"),
    "node/backups/object_store.py": ("s3",),
    "node/engine/data/compressed_rdb.py": ("lz4",),
    "deploy/kubernetes/kubeconfig.py": ("kubernetes",),
    "deploy/kubernetes/kubeconfig_files.py": ("kubernetes",),
    "deploy/packaging/site.py": ("site",),
    "chaos/lifecycle/application": ("examples",),
    "bench/harness/celery_jobs.py": ("test",),
    "bench/harness/pairs.py": ("examples",),
    "bench/cluster_size.py": ("examples",),
    "bench/namespace_flood.py": ("examples",),
    "bench/sentinel.py": ("examples",),
}


def normalized(requirement: str) -> str:
    return re.sub(r"[-_.]+", "-", re.match(r"[\w.-]+", requirement)[0]).lower()


def test_an_installation_without_extras_has_every_package_that_a_node_imports() -> None:
    """The tests run with all extras installed, so none of them would miss a package."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    providers = packages_distributions()
    known = {*sys.stdlib_module_names, *grapevine.PACKAGES, "libc", "cpython", "posix", "cython"}
    needed, undeclared = set(), []
    for package in grapevine.PACKAGES:
        for file in [*(ROOT / package).rglob("*.py"), *(ROOT / package).rglob("*.pyx")]:
            path = file.relative_to(ROOT)
            extras = EXTRAS[max((each for each in EXTRAS if path.is_relative_to(each)), key=len)]
            wanted = [project["dependencies"], *(project["optional-dependencies"][each] for each in extras)]
            declared = {normalized(each) for group in wanted for each in group}
            names = {(one or other).partition(".")[0] for one, _, other in IMPORT.findall(file.read_text())}
            needed |= names - known
            undeclared += [
                f"{path} imports {name}"
                for name in names - known
                if declared.isdisjoint(map(normalized, providers.get(name, [name])))
            ]
    assert {"trio", "msgspec", "botocore"} <= needed
    assert undeclared == []


def pack(kind: str, place: Path, to: Path, build: str = "none") -> Path:
    """Has setuptools make an `sdist` or a `wheel`, by default without compiled modules; the file."""
    code = f"import sys; from setuptools import build_meta; print(build_meta.build_{kind}(sys.argv[1]))"
    done = subprocess.run(
        [sys.executable, "-c", code, str(to)],
        cwd=place, env={**os.environ, "GRAPEVINE_BUILD": build}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Deprecat" not in done.stderr
    return to / done.stdout.splitlines()[-1]


@pytest.mark.slow
@pytest.mark.long
def test_sources_are_packed_whole_and_the_wheel_has_what_runs(tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    shutil.copytree(ROOT, checkout, ignore=MADE)
    deeper = checkout / "node" / "engine" / "deeper"
    deeper.mkdir()
    for name in ("__init__.py", "one.pyx", "one.pxd", "one.pyi", "one.c"):
        (deeper / name).touch()
    # Before the packing, which writes bytecode into the checkout.
    files = {path.relative_to(checkout) for path in checkout.rglob("*") if path.is_file()}

    with tarfile.open(pack("sdist", checkout, tmp_path)) as archive:
        packed = {Path(*Path(name).parts[1:]) for name in archive.getnames()}
        archive.extractall(tmp_path / "unpacked", filter="data")
    translated = {path for path in files if path.parts[0] == "node" and path.suffix == ".c"}
    assert Path("node/engine/deeper/one.c") in translated
    left_out = {path for path in files - packed - translated if "egg-info" not in str(path)}
    assert {path for path in left_out if path.parts[0] not in {".ci", ".gitignore"}} == set()
    assert packed & translated == set()

    (place,) = (tmp_path / "unpacked").iterdir()
    with zipfile.ZipFile(pack("wheel", place, tmp_path)) as wheel:
        carried = {
            Path(name.removeprefix("grapevine/")) for name in wheel.namelist() if ".dist-info/" not in name
        }
    rooms = {path for path in files if path.parts[0] in {*grapevine.PACKAGES, "grapevine.py"}}
    rooms = {path for path in rooms if not path.is_relative_to("node/engine/testing")}
    wanted = {path for path in rooms if path.suffix in {".py", ".pyi", ".toml"} or path.name == "py.typed"}
    wanted.remove(Path("deploy/helm/grapevine/make_keys.py"))  # the chart's copy of a module
    wanted |= {Path("__init__.py"), Path("__main__.py"), Path("constraints.txt")}
    wanted |= {Path("pytest_grapevine/__init__.py"), Path("pytest_grapevine/py.typed")}
    extra = {
        ("bench", ".c"),
        ("bench", ".cjs"),
        ("bench", ".java"),
        ("bench", ".xml"),
        ("manage", ".json"),
        ("deploy", ".yaml"),
        ("deploy", ".conf"),
    }
    extra |= {("deploy", ".service")}
    wanted |= {Path("deploy/monitoring/dashboard.json")}
    wanted |= {each.relative_to(ROOT) for each in ROOT.glob("deploy/apply/*.sh")}
    extra |= {("console", suffix) for suffix in (".html", ".css", ".js", ".svg", ".txt")}
    assert carried == wanted | {path for path in rooms if (path.parts[0], path.suffix) in extra}


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A virtual environment into which pip has installed the wheel. It cannot see the checkout."""
    place = tmp_path_factory.mktemp("installed")
    checkout, environment = place / "checkout", place / "venv"
    shutil.copytree(
        ROOT, checkout, ignore=shutil.ignore_patterns(".*", "__pycache__", "build", "dist", "tests", "*.c")
    )
    wheel = pack("wheel", checkout, place, "built")
    shutil.rmtree(checkout)
    venv.create(environment, symlinks=True)
    pip = [sys.executable, "-m", "pip", "--python", environment / "bin/python"]
    subprocess.run([*pip, "install", "--no-index", "--no-deps", "--no-compile", wheel], cwd=place, check=True)
    # Python does not read the .pth files of a folder that is added this way, so the checkout stays out.
    (packages,) = environment.glob("lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    return environment


def run(installed: Path, *words: str) -> str:
    """The output of a program of that environment, with no compiler on PATH."""
    done = subprocess.run(
        words,
        cwd=installed,
        env={"PATH": str(installed / "bin")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.extended
def test_the_wheel_takes_no_name_from_other_projects(installed: Path) -> None:
    (metadata,) = installed.glob("lib/*/site-packages/grapevine_cache-*.dist-info")
    assert set(os.listdir(metadata.parent)) == {
        "grapevine",
        "pytest_grapevine",
        metadata.name,
        "dependencies.pth",
    }
    assert (metadata / "top_level.txt").read_text() == "grapevine\npytest_grapevine\n"
    for_users = [path for path in ROOT.glob("node/**/*.pyx") if path.parent.name != "testing"]
    assert len([*metadata.parent.rglob("*.so")]) == len(for_users)
    assert not (metadata.parent / "grapevine/node/engine/testing").exists()
    assert (
        run(installed, "python", "-c", "import importlib.util as u; print(u.find_spec('node'))") == "None\n"
    )


@pytest.mark.extended
@pytest.mark.parametrize("command", ["grapevine bench all", "grapevine -m node"])
def test_commands_start_without_a_checkout(installed: Path, command: str) -> None:
    assert "usage:" in run(installed, *command.split(), "--help")


@pytest.mark.extended
@pytest.mark.parametrize("command", ["grapevine", "python -m grapevine"])
def test_workers_of_a_simulation_campaign_start_without_a_checkout(installed: Path, command: str) -> None:
    campaign = "chaos sim campaign --scenario group --seeds 1 --safety-ms 1 --code installed"
    assert "| `group` | 1 | 0 |" in run(installed, *command.split(), *campaign.split())


@pytest.mark.extended
def test_the_installed_plugin_runs_a_node(installed: Path, tmp_path: Path) -> None:
    (tmp_path / "test_app.py").write_text(
        "import pytest_grapevine, redis\n"
        "def test_node(grapevine_node):\n"
        f"    assert pytest_grapevine.__file__.startswith({str(installed)!r})\n"
        "    pid = redis.Redis.from_url(grapevine_node.url).info()['process_id']\n"
        "    assert 'site-packages/grapevine/node/engine/' in open(f'/proc/{pid}/maps').read()\n"
    )
    assert "1 passed" in run(installed, "python", "-m", "pytest", "-p", "no:cacheprovider", str(tmp_path))


@pytest.mark.extended
def test_mypy_knows_the_types_of_the_installed_plugin(installed: Path) -> None:
    pytest.importorskip("mypy", reason="make lint installs it")
    code = "from pytest_grapevine import Grapevine\nserver: Grapevine\nreveal_type(server.url)"
    (installed / "mypy.ini").write_text("[mypy]\n[mypy-pytest]\nfollow_imports = skip\n")  # it takes long
    assert 'str"' in run(installed, "python", "-m", "mypy", "--strict", "--cache-dir=/dev/null", "-c", code)


@pytest.mark.extended
def test_an_application_that_imports_grapevine_keeps_its_own_modules(installed: Path, tmp_path: Path) -> None:
    (tmp_path / "client.py").write_text("print('a module')")
    (tmp_path / "deploy").mkdir()
    (tmp_path / "deploy/steps.py").write_text("print('a namespace package')")
    (tmp_path / "app.py").write_text("import grapevine, client, deploy.steps, node.version")
    assert run(installed, "python", str(tmp_path / "app.py")) == "a module\na namespace package\n"


@pytest.mark.slow  # it starts an interpreter
def test_folders_of_the_caller_are_not_in_the_way(tmp_path: Path) -> None:
    for name in grapevine.PACKAGES:
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("raise SystemExit('the wrong one')")
    done = subprocess.run(
        [sys.executable, "-P", grapevine.__file__, "--version"],
        cwd=tmp_path, env={**os.environ, "PYTHONPATH": "."}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.stdout.startswith("grapevine "), done.stderr
