"""`make suite NAME=lowest`: runs nodes and clusters with the lowest declared version of each dependency.

The packages go into build/lowest. Arguments replace the list of tests.
"""

import subprocess
import sys
import tomllib
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
ENVIRONMENT = ROOT / "build" / "lowest"
TESTS = ["tests/test_node_life.py"]
TEST_PACKAGES = ("pytest", "hypothesis", "redis")


def main(tests: list[str]) -> int:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    lowest = [
        each.replace(">=", "==") for each in project["dependencies"] + extras["manage"] + extras["kubernetes"]
    ]
    for_tests = [each for each in extras["test"] if each.startswith(TEST_PACKAGES)]
    python = ENVIRONMENT / "bin" / "python"
    venv.create(ENVIRONMENT, symlinks=True)
    pip = [sys.executable, "-m", "pip", "--python", python, "--disable-pip-version-check"]
    if subprocess.run(
        [*pip, "install", "--quiet", "--no-compile", "--prefer-binary", *lowest, *for_tests], check=False
    ).returncode:
        print("grapevine: the lowest versions in pyproject.toml cannot be installed", file=sys.stderr)
        return 1
    # Old versions may warn of their own deprecated calls.
    words = [python, "-m", "pytest", "-q", "-W", "ignore::DeprecationWarning", *tests]
    return subprocess.run(words, cwd=ROOT, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or TESTS))
