"""deploy/prepare.sh: what a machine lacks is said in one line, before anything is downloaded or built."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
TOOLS = (
    "dirname",
    "cat",
    "uname",
    "mkdir",
    "rm",
    "find",
    "grep",
    "head",
    "sed",
    "flock",
    "cut",
    "mv",
    "touch",
)


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """As much of a checkout as the script looks at before it builds."""
    place = tmp_path / "checkout"
    (place / "deploy").mkdir(parents=True)
    shutil.copy(ROOT / "deploy" / "prepare.sh", place / "deploy")
    shutil.copy(ROOT / "pyproject.toml", place)
    shutil.copy(ROOT / "constraints.txt", place)
    return place


@pytest.fixture
def tools(tmp_path: Path) -> Path:
    """A PATH with the usual tools and no Python or compiler."""
    place = tmp_path / "tools"
    place.mkdir()
    for name in TOOLS:
        found = shutil.which(name)
        if found is not None:
            (place / name).symlink_to(found)
    return place


def write_python(
    place: Path, *, headers: str = "/nowhere", version: str = "3.11.9", new_enough: bool = True
) -> Path:
    """A stand-in that answers the script's questions as another Python would."""
    python = place / "python3"
    python.write_text(
        "#!/bin/sh\n"
        'case "$2" in\n'
        f"  *version_info*) exit {0 if new_enough else 1} ;;\n"
        f"  *python_version*) echo {version} ;;\n"
        "  *CC*) echo nocompiler -pthread ;;\n"
        f"  *include*) echo {headers} ;;\n"
        "  *) exit 1 ;;\n"
        "esac\n"
    )
    python.chmod(0o755)
    return python


def prepare(checkout: Path, path: Path, *parts: str, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["/bin/sh", str(checkout / "deploy" / "prepare.sh"), *parts],
        env={"PATH": str(path), **environment}, capture_output=True, text=True, check=False,
    )  # fmt: skip


def complaint(done: subprocess.CompletedProcess[str]) -> str:
    """The one line that was said."""
    assert done.returncode == 1
    assert done.stdout == ""
    (line,) = done.stderr.splitlines()
    assert line.startswith("grapevine: ")
    return line


def test_no_python(checkout: Path, tools: Path) -> None:
    assert "no python3 here: install Python 3.11 or newer" in complaint(prepare(checkout, tools))


def test_an_old_python(checkout: Path, tools: Path) -> None:
    write_python(tools, version="3.9.2", new_enough=False)
    line = complaint(prepare(checkout, tools))

    assert "Python 3.9.2 is too old: Grapevine needs 3.11" in line
    assert "make PYTHON=" in line
    assert "make image" in line


def test_macos_is_sent_to_the_container(checkout: Path, tools: Path) -> None:
    (tools / "uname").unlink()
    (tools / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tools / "uname").chmod(0o755)

    line = complaint(prepare(checkout, tools))

    assert line.endswith("is Darwin: run it in a container, from 'make image' (README.md, 'In a container')")
    assert "# In a container\n" in (ROOT / "README.md").read_text()


def test_no_compiler(checkout: Path, tools: Path) -> None:
    write_python(tools)
    assert "no C compiler here: install gcc or clang" in complaint(prepare(checkout, tools))


def test_a_compiler_that_is_not_there(checkout: Path, tools: Path) -> None:
    write_python(tools)
    assert "CC=fancycc: there is no such compiler" in complaint(prepare(checkout, tools, CC="fancycc"))


def test_a_compiler_that_builds_nothing(checkout: Path, tools: Path) -> None:
    write_python(tools)
    (tools / "gcc").symlink_to(shutil.which("false") or "/bin/false")
    assert "the C compiler 'gcc' cannot build a program" in complaint(prepare(checkout, tools))


@pytest.mark.skipif(shutil.which("musl-gcc") is None, reason="musl-tools is not installed")
def test_a_compiler_for_musl(checkout: Path) -> None:
    done = prepare(checkout, Path(os.environ["PATH"]), PYTHON=sys.executable, CC="musl-gcc")
    assert "Grapevine needs glibc" in complaint(done)


def test_no_python_headers(checkout: Path, tools: Path) -> None:
    write_python(tools, headers="/nowhere/include")
    (tools / "cc").symlink_to(shutil.which("true") or "/bin/true")
    line = complaint(prepare(checkout, tools))
    assert "Python's C headers are missing (/nowhere/include/Python.h)" in line


def test_a_file_where_the_environment_should_be(checkout: Path, tools: Path) -> None:
    (checkout / ".venv").touch()
    assert f"cannot write to {checkout}/.venv" in complaint(prepare(checkout, tools))


def test_an_unknown_part(checkout: Path, tools: Path) -> None:
    assert "unknown part 'everything'" in complaint(prepare(checkout, tools, "everything"))


@pytest.mark.slow
@pytest.mark.long
def test_no_network(checkout: Path) -> None:
    done = prepare(
        checkout, Path(os.environ["PATH"]), PYTHON=sys.executable,
        PIP_CONFIG_FILE=os.devnull, PIP_INDEX_URL="http://127.0.0.1:9/simple", PIP_RETRIES="0",
    )  # fmt: skip
    assert done.returncode == 1
    (line,) = done.stderr.splitlines()
    assert line == (
        "grapevine: could not download Python packages: no network, or the package index does not answer "
        "(details: .venv/prepare.log)"
    )


def test_a_compiled_module_that_is_gone_is_made_again_and_one_without_a_source_goes(
    checkout: Path, tools: Path
) -> None:
    """The stamps say that everything is there. Modules may lie in sub-packages."""
    room = checkout / "node" / "engine" / "memory"
    room.mkdir(parents=True)
    source, module, orphan = room / "table.pyx", room / "table.cpython-311.so", room / "moved.cpython-311.so"
    for path in (source, module, orphan, checkout / "setup.py"):
        path.touch()
    binaries = checkout / ".venv" / "bin"
    binaries.mkdir(parents=True)
    (binaries / "Python.h").touch()
    python = binaries / "python"
    python.write_text(
        f'#!/bin/sh\ncase "$*" in *include*) echo {binaries} ;; *build_ext*) touch {module} ;; esac\n'
    )
    python.chmod(0o755)
    (checkout / ".venv" / "pyvenv.cfg").write_text(f"command = python3 -m venv {checkout}/.venv\n")
    for stamp in ("installed-run", "registered", "built", "compiled"):
        (checkout / ".venv" / f".{stamp}").write_text(f"{checkout} release\n")

    assert (prepare(checkout, tools).stdout, orphan.exists()) == ("", False)
    module.unlink()
    done = prepare(checkout, tools, CC=shutil.which("true") or "/bin/true")
    assert "compiling node/engine" in done.stdout, done.stderr
    assert module.exists()

    # Modules for tests count only once the tests are installed.
    (room.parent / "testing").mkdir()
    (room.parent / "testing" / "wrapper.pyx").touch()
    (checkout / ".venv" / ".built").touch()
    assert prepare(checkout, tools).stdout == ""
    (checkout / ".venv" / ".installed-test").touch()
    assert "compiling node/engine" in prepare(checkout, tools, CC=shutil.which("true") or "/bin/true").stdout

    # An interrupted build, and one of another variant, are not taken for done.
    (room.parent / "testing" / "wrapper.cpython-311.so").touch()
    assert prepare(checkout, tools).stdout == ""
    for stamp, variant in ((".building", "release"), (".built", "debug")):
        (checkout / ".venv" / ".built").unlink()
        (checkout / ".venv" / stamp).write_text(f"{checkout} {variant}\n")
        assert (
            "compiling node/engine" in prepare(checkout, tools, CC=shutil.which("true") or "/bin/true").stdout
        )


@pytest.mark.slow
@pytest.mark.parametrize(("missing", "other"), [("lz4", "PyStemmer"), ("PyStemmer", "lz4")])
def test_a_rare_library_that_cannot_be_installed_stops_nothing(
    checkout: Path, missing: str, other: str
) -> None:
    python = checkout / ".venv/bin/python"
    python.parent.mkdir(parents=True)
    python.write_text(
        '#!/bin/sh\ncase "$*" in\n'
        f'  "- "*) exec {sys.executable} "$@" ;;\n'
        f"  *requirements.txt) ! grep -q {missing} .venv/requirements.txt ;;\n"
        f"  *install*{missing}*) exit 1 ;;\n"
        '  *install*) echo "$*" >>installed ;;\n'
        "esac\n"
    )
    python.chmod(0o755)
    (checkout / ".venv/pyvenv.cfg").write_text(f"command = python3 -m venv {checkout}/.venv\n")
    (checkout / ".venv/.built").write_text(f"{checkout} release\n")
    done = prepare(checkout, Path(os.environ["PATH"]))
    assert done.returncode == 0, done.stderr
    assert f"could not install {missing}" in done.stdout
    assert other in (checkout / "installed").read_text()


@pytest.mark.parametrize("minor", range(11, 16))
def test_pip_installs_the_rare_libraries_unasked_where_they_have_wheels(minor: int) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    installed = {
        each.partition(";")[0]
        for each in project["dependencies"]
        if ";" not in each or Marker(each.partition(";")[2]).evaluate({"python_version": f"3.{minor}"})
    }
    for extra in ("lz4", "stemming"):
        assert installed.issuperset(project["optional-dependencies"][extra]) == (minor < 15)


@pytest.mark.parametrize("minor", range(11, 15))
def test_the_constraints_pin_each_requirement_to_a_version_that_it_allows(minor: int) -> None:
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    pinned = {
        pin.name: str(pin.specifier).removeprefix("==")
        for pin in (Requirement(line) for line in lines if not line.startswith("#"))
        if not pin.marker or pin.marker.evaluate({"python_full_version": f"3.{minor}.0"})
    }

    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    required = settings["build-system"]["requires"] + settings["project"]["dependencies"]
    for extra in settings["project"]["optional-dependencies"].values():
        required += extra

    for each in map(Requirement, required):
        version = pinned.get(canonicalize_name(each.name))
        assert version, f"{each} is not pinned: run make constraints"
        assert version in each.specifier, f"{each} excludes {version}: run make constraints"
