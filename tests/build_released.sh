#!/bin/sh
# Builds the last release from git history below build/, and prints the path of its grapevine command.
# With --sources it only unpacks the release, and prints that directory.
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

if [ "${1:-}" = --sources ]; then
    echo "$tree"
    exit 0
fi

# The tests swap the two versions' files under one interpreter, so the release gets our Python.
python=$PWD/.venv/bin/python
cd "$tree"
PYTHON="$python" sh deploy/prepare.sh run >&2
echo "$tree/.venv/bin/grapevine"
