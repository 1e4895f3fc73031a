#!/bin/sh
# `make constraints`: brings constraints.txt in line with pyproject.toml.
# Pinned versions stay, unless the arguments are uv's `--upgrade` or `--upgrade-package NAME`.
set -eu
cd "$(dirname "$0")/../.."

# Not in .venv, which cannot be prepared while the two files contradict each other.
tools=build/constraints
"${PYTHON:-python3}" -m venv $tools
$tools/bin/pip install --quiet --disable-pip-version-check uv

$tools/bin/python - >$tools/build.in <<'PY'
import tomllib

with open("pyproject.toml", "rb") as file:
    print(*tomllib.load(file)["build-system"]["requires"], sep="\n")
PY
$tools/bin/uv pip compile --quiet --universal --python-version 3.15 --all-extras --no-annotate \
    --custom-compile-command "make constraints" --output-file constraints.txt "$@" pyproject.toml $tools/build.in
