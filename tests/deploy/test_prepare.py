"""deploy/prepare.sh: what a machine lacks is said in one line, before anything is downloaded or built."""

import os
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
TOOLS_HELP = "(docs/start/install.md, 'Python and GCC')"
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
    place: Path, *, headers: str = "/nowhere", version: str = "3.15.1", new_enough: bool = True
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
    assert f"no python3 here: install Python 3.15 {TOOLS_HELP}" in complaint(prepare(checkout, tools))
    assert "## Python and GCC\n" in (ROOT / "docs/start/install.md").read_text()


def test_an_old_python(checkout: Path, tools: Path) -> None:
    write_python(tools, version="3.14.2", new_enough=False)
    line = complaint(prepare(checkout, tools))

    assert "Python 3.14.2 is too old: Grapevine needs 3.15" in line
    assert TOOLS_HELP in line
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
    assert f"no C compiler here: install GCC 16 {TOOLS_HELP}" in complaint(prepare(checkout, tools))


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
    source, module, orphan = room / "table.pyx", room / "table.cpython-315.so", room / "moved.cpython-315.so"
    for path in (source, module, orphan, room / "table.cpython-311.so", checkout / "setup.py"):
        path.touch()
    binaries = checkout / ".venv" / "bin"
    binaries.mkdir(parents=True)
    (binaries / "Python.h").touch()
    python = binaries / "python"
    python.write_text(
        f'#!/bin/sh\ncase "$*" in *include*) echo {binaries} ;; *build_ext*) touch {module} ;;\n'
        "*EXT_SUFFIX*) echo .cpython-315.so ;; esac\n"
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
    (checkout / ".venv" / ".installed-test").write_text(f"{checkout} release\n")
    assert "compiling node/engine" in prepare(checkout, tools, CC=shutil.which("true") or "/bin/true").stdout

    # An interrupted build, and one of another variant, are not taken for done.
    (room.parent / "testing" / "wrapper.cpython-315.so").touch()
    assert prepare(checkout, tools).stdout == ""
    for stamp, variant in ((".building", "release"), (".built", "debug")):
        (checkout / ".venv" / ".built").unlink()
        (checkout / ".venv" / stamp).write_text(f"{checkout} {variant}\n")
        assert (
            "compiling node/engine" in prepare(checkout, tools, CC=shutil.which("true") or "/bin/true").stdout
        )


def write_environment(checkout: Path, python: Path, *, fails_for: str = "nothing") -> None:
    """A stand-in for the Python of .venv, which notes in `installed` what pip was asked for."""
    python.parent.mkdir(parents=True, exist_ok=True)
    python.write_text(
        '#!/bin/sh\ncase "$*" in\n'
        f'  "- "*) exec {sys.executable} "$@" ;;\n'
        f"  *requirements.txt) tee -a installed <.venv/requirements.txt | grep -q {fails_for} && exit 1 ;;\n"
        f"  *install*{fails_for}*) exit 1 ;;\n"
        f"  *include*) echo {sysconfig.get_path('include')} ;;\n"
        "esac\nexit 0\n"
    )
    python.chmod(0o755)
    (checkout / ".venv/pyvenv.cfg").write_text(f"command = python3 -m venv {checkout}/.venv\n")
    (checkout / ".venv/.built").write_text(f"{checkout} release\n")


@pytest.mark.slow
def test_a_failure_to_compile_lz4_stops_nothing(checkout: Path) -> None:
    write_environment(checkout, checkout / ".venv/bin/python", fails_for="lz4")
    done = prepare(checkout, Path(os.environ["PATH"]))

    assert done.returncode == 0, done.stderr
    assert "could not install lz4" in done.stdout
    assert "PyStemmer" in (checkout / "installed").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("gcc", [15, 16])
def test_an_older_gcc_is_named_and_stops_nothing(checkout: Path, gcc: int) -> None:
    write_environment(checkout, checkout / ".venv/bin/python")
    (checkout / ".venv/.built").unlink()

    done = prepare(checkout, Path(os.environ["PATH"]), CC=f"cc -U__clang__ -U__GNUC__ -D__GNUC__={gcc}")

    assert done.returncode == 0, done.stderr
    assert "compiling node/engine" in done.stdout
    assert (f"older than GCC 16, with which Grapevine is tested {TOOLS_HELP}" in done.stdout) == (gcc < 16)


@pytest.fixture
def old_files(checkout: Path) -> list[Path]:
    """Gives the checkout a .venv of Python 3.11 with the part s3. Returns what a cluster imports from it."""
    files = [
        checkout / ".venv/lib/python3.11/site-packages/trio/__init__.py",
        checkout / "node/engine/table.cpython-311.so",
    ]
    for path in (*files, checkout / "node/engine/table.pyx", checkout / ".venv/bin/activate"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()

    old = write_python(checkout, version="3.11.9", new_enough=False)
    for name in ("python", "python3", "python3.11"):
        (checkout / ".venv/bin" / name).symlink_to(old)
    (checkout / ".venv/pyvenv.cfg").write_text(f"command = python3 -m venv {checkout}/.venv\n")
    for stamp in ("installed-run", "installed-s3", "registered", "built", "compiled"):
        (checkout / f".venv/.{stamp}").write_text(f"{checkout} release\n")
    return files


@pytest.mark.extended
def test_the_environment_of_an_older_python_is_made_anew_beside_its_files(
    checkout: Path, old_files: list[Path]
) -> None:
    """The first run has no package to install from. The second must still know the part s3."""
    path, python = Path(os.environ["PATH"]), checkout / ".venv/bin/python"
    done = prepare(checkout, path, PYTHON=sys.executable, PIP_CONFIG_FILE=os.devnull, PIP_NO_INDEX="1")
    assert "could not install" in done.stderr
    assert python.resolve() == Path(sys.executable).resolve()
    assert not (checkout / ".venv/bin/python3.11").exists()

    python.unlink()
    write_environment(checkout, python)
    done = prepare(checkout, path)

    assert done.returncode == 0, done.stderr
    assert "botocore" in (checkout / "installed").read_text()
    assert all(each.exists() for each in old_files)


def test_without_a_new_python_the_old_environment_stays(
    checkout: Path, tools: Path, old_files: list[Path]
) -> None:
    write_python(tools, version="3.11.9", new_enough=False)

    assert "Python 3.11.9 is too old" in complaint(prepare(checkout, tools))
    assert (checkout / ".venv/bin/python").exists()
    assert (checkout / ".venv/.installed-s3").read_text()


def test_every_file_asks_for_the_same_python() -> None:
    version = (ROOT / ".python-version").read_text().strip()

    assert f'requires-python = ">={version}"' in (ROOT / "pyproject.toml").read_text()
    assert f"version_info < ({version.replace('.', ', ')})" in (ROOT / "deploy/prepare.sh").read_text()
    assert f" python={version} " in (ROOT / "docs/start/install.md").read_text()
    assert f"Python {version} and GCC" in (ROOT / "README.md").read_text()


def test_the_constraints_pin_each_requirement_to_a_version_that_it_allows() -> None:
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    pinned = {
        pin.name: str(pin.specifier).removeprefix("==")
        for pin in (Requirement(line) for line in lines if not line.startswith("#"))
        if not pin.marker or pin.marker.evaluate()
    }

    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    required = settings["build-system"]["requires"] + settings["project"]["dependencies"]
    for extra in settings["project"]["optional-dependencies"].values():
        required += extra

    for each in map(Requirement, required):
        version = pinned.get(canonicalize_name(each.name))
        assert version, f"{each} is not pinned: run make constraints"
        assert version in each.specifier, f"{each} excludes {version}: run make constraints"
