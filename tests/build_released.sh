#!/bin/sh
# Builds the last release from git history below build/, and prints the path of its grapevine command.
# With --sources it only unpacks the release, and prints that directory. Its build.env has the variables for a build.
# Prints nothing if the history lacks that commit, as in a shallow clone.
set -eu
read -r commit _ <tests/last_release.txt
tree="$PWD/build/released-$commit"
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "grapevine: the history lacks the release $commit: the upgrade is a rolling restart of this version" >&2
    exit 0
fi
if [ ! -d "$tree" ]; then
    mkdir -p "$tree.partial"
    git archive "$commit" | tar -x -C "$tree.partial"
    mv "$tree.partial" "$tree"
fi

# Releases before 0.12 pin nothing, and those from 0.9 on have a line that current compilers reject.
if [ -e "$tree/constraints.txt" ]; then
    : >"$tree/build.env"
else
    cp constraints.txt "$tree/pinned.txt"
    pinned=file://$(echo "$tree" | sed 's/ /%20/g')/pinned.txt # pip splits these values at spaces
    printf '%s\n' "PIP_CONSTRAINT=$pinned" CPPFLAGS=-Wno-error=incompatible-pointer-types >"$tree/build.env"
fi
if [ "${1:-}" = --sources ]; then
    echo "$tree"
    exit 0
fi

# The tests swap the two versions' files under one interpreter, so the release gets our Python. Its own pins of lupa and
# PyStemmer have no build for that, so it gets ours too.
python=$PWD/.venv/bin/python pins=$PWD/constraints.txt
cd "$tree"
# shellcheck disable=SC2046  # a list of words
env $(cat build.env) PYTHON="$python" GRAPEVINE_CONSTRAINTS="$pins" sh deploy/prepare.sh run >&2
.venv/bin/python -c 'import Stemmer' 2>/dev/null || .venv/bin/python -m pip install --quiet --constraint "$pins" PyStemmer >&2
# On this Python, 0.12 fails to import that module once it frees docstrings, which it would do for its first text index.
for packages in .venv/lib/python*/site-packages; do echo "import email.policy" >"$packages/early.pth"; done
echo "$tree/.venv/bin/grapevine"
