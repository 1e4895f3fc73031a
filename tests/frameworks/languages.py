"""Installs what the programs of each folder need, below .frameworks."""

import hashlib
import shutil
import subprocess
import sys
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

HERE: Final = Path(__file__).resolve().parent
INSTALLED: Final = HERE.parent.parent / ".frameworks"
INSTALL_LIMIT_S: Final = 1800


@dataclass(frozen=True)
class Language:
    """How the programs of one folder get what they need, and how they are run.

    Args:
        needs: the program without which nothing of it can run.
        install: run in a copy of the folder when any file of it has changed.
        run: what stands before a job's name; `{}` is the copy.
    """

    needs: str
    install: tuple[tuple[str, ...], ...]
    run: tuple[str, ...]


PYTHON: Final = Language(
    sys.executable,
    (
        (sys.executable, "-m", "venv", "venv"),
        ("venv/bin/pip", "install", "--quiet", "-r", "requirements.txt"),
    ),
    ("{}/venv/bin/python",),
)
NODE: Final = Language(
    "npm", (("npm", "install", "--silent", "--no-audit", "--no-fund", "--no-package-lock"),), ("node",)
)
# `go mod tidy` would also download what the libraries' own tests need.
GO: Final = Language("go", (("go", "build", "-mod=mod", "-o", "job"),), ())
JAVA: Final = Language(
    "mvn",
    (("mvn", "-q", "-B", "clean", "package", "dependency:copy-dependencies", "-DincludeScope=runtime"),),
    ("java", "-cp", "target/classes:target/dependency/*"),
)
PHP_REDIS: Final = Language("php", (("php", "-r", "exit(extension_loaded('redis') ? 0 : 1);"),), ("php",))


def older_python(folder: str) -> Language:
    """For libraries without a build for our Python: the folder's .python-version, from conda-forge."""
    version = (HERE / folder / ".python-version").read_text().strip()
    create = ("micromamba", "create", "-qyp", "./python", "--override-channels", "-c", "conda-forge")
    environment = ("python/bin/python", "-m", "venv", "--clear", "venv")
    install = ((*create, f"python={version}"), environment, *PYTHON.install[1:])
    return replace(PYTHON, needs="micromamba", install=install)


LANGUAGES: Final = {
    "python": PYTHON,
    "python_old": PYTHON,
    "python_search": older_python("python_search"),
    "python_llama_index": older_python("python_llama_index"),
    "python_mem0": older_python("python_mem0"),
    "node": NODE,
    "node_search": NODE,
    "java": JAVA,
    "go": GO,
    "go_rueidis": GO,
    "hiccups_python": PYTHON,
    "hiccups_node": NODE,
    "hiccups_go": GO,
    "hiccups_java": JAVA,
    "hiccups_php": PHP_REDIS,
    "dotnet": Language("dotnet", (("dotnet", "build", "--disable-build-servers", "-o", "out"),), ("dotnet",)),
    "rust": Language("cargo", (("cargo", "build", "--quiet"),), ()),
    "ruby": Language("ruby", (("ruby", "-e", "gem 'sidekiq'"),), ("ruby",)),
    "php": Language("php", (("php", "-r", "exit(extension_loaded('memcached') ? 0 : 1);"),), ("php",)),
    "php_redis": PHP_REDIS,
    "ruby_rails": Language("ruby", (("ruby", "-e", "gem 'activesupport'; gem 'redis'"),), ("ruby",)),
    "app_mediawiki": Language(
        "php",
        (("test", "-d", "/usr/share/mediawiki"), ("php", "--ri", "redis"), ("php", "--ri", "pdo_sqlite")),
        (),
    ),
    "app_rspamd": Language("rspamd", (), ()),
    "app_gitea": Language(
        "micromamba",
        (
            (
                "micromamba",
                "create",
                "-qyp",
                "./env",
                "--override-channels",
                "-c",
                "conda-forge",
                "gitea=1.25",
            ),
        ),
        (),
    ),
    "app_synapse": replace(PYTHON, needs="pg_ctlcluster"),
    "app_ray": older_python("app_ray"),
}


def command(name: str, *words: str) -> list[str]:
    """The command line of a language's program, to be run in the copy of its folder."""
    return [*(part.replace("{}", str(INSTALLED / name)) for part in LANGUAGES[name].run), *words]


def prepare(name: str) -> Path | None:
    """A copy of the language's folder with everything installed; None: it cannot be had here."""
    language = LANGUAGES[name]
    if shutil.which(language.needs) is None:
        print(f"{name}: no {language.needs} here", flush=True)
        return None
    place = INSTALLED / name
    stamp = place / ".installed"
    place.mkdir(parents=True, exist_ok=True)
    shutil.copytree(HERE / name, place, dirs_exist_ok=True)
    files = sorted(path for path in (HERE / name).rglob("*") if path.is_file() and path.suffix != ".pyc")
    wanted = hashlib.sha256(b"".join(path.read_bytes() for path in files)).hexdigest()
    if not stamp.exists() or stamp.read_text() != wanted:
        print(f"{name}: installing into {place}", flush=True)
        for words in language.install:
            done = subprocess.run(
                words, cwd=place, capture_output=True, text=True, timeout=INSTALL_LIMIT_S, check=False
            )
            if done.returncode:
                print(f"{name}: {' '.join(words)} failed:\n{done.stdout}{done.stderr}", flush=True)
                return None
        stamp.write_text(wanted)
    return place
