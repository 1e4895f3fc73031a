#!/bin/sh
# Builds the last release from git history below build/, and prints the path of its grapevine command.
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
(cd "$tree" && sh deploy/prepare.sh run >&2)
echo "$tree/.venv/bin/grapevine"
