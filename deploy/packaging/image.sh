#!/bin/sh
# Builds the image with whatever builder is here, as grapevine:VERSION, the name that deploy/kubernetes uses.
#
#   BUILDER='podman build' deploy/packaging/image.sh [options of that command]
#   SBOM=grapevine.spdx.json deploy/packaging/image.sh      also lists the image's packages, with syft
set -eu
cd "$(dirname "$0")/../.."
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml)
if [ -z "${BUILDER:-}" ]; then
    for candidate in docker podman buildah; do
        # A docker without its engine cannot build.
        if command -v $candidate >/dev/null 2>&1 && $candidate info >/dev/null 2>&1; then
            BUILDER="$candidate build"
            break
        fi
    done
fi
[ -n "${BUILDER:-}" ] || {
    echo "grapevine: nothing here can build an image: install podman, docker or buildah" >&2
    exit 1
}
[ -z "${SBOM:-}" ] || command -v syft >/dev/null || {
    echo "grapevine: SBOM=$SBOM needs syft: install it, or unset SBOM" >&2
    exit 1
}
# shellcheck disable=SC2086  # a command with its options
$BUILDER --tag "grapevine:$version" --file deploy/Containerfile "$@" .
echo "grapevine: built grapevine:$version"
[ -n "${SBOM:-}" ] || exit 0

# Through an archive, because syft cannot read every builder's storage.
scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT
tool=$(echo "$BUILDER" | sed -E 's/ (buildx|build|bud)( .*)?$//')
case $tool in
*buildah*) $tool push --quiet "grapevine:$version" "docker-archive:$scratch/image.tar" ;;
*) $tool save --output "$scratch/image.tar" "grapevine:$version" ;;
esac
SYFT_CHECK_FOR_APP_UPDATE=false syft scan "docker-archive:$scratch/image.tar" \
    --source-name grapevine --source-version "$version" --output "spdx-json=$SBOM"
echo "grapevine: wrote $SBOM"
