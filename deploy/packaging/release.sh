#!/bin/sh
# The steps of .github/workflows/release.yml that are more than one command.
#
#   deploy/packaging/release.sh version       prints the version
#   deploy/packaging/release.sh check TAG     fails unless TAG, the chart and the changelog name that version
#   deploy/packaging/release.sh chart         packs the chart into dist/, with $REPOSITORY as the place of its image
#   deploy/packaging/release.sh sdist         packs the sources into dist/, and builds and runs Grapevine from that archive
#   deploy/packaging/release.sh test-image    runs a cluster and a drop-in in the image that `make image` has built
#   deploy/packaging/release.sh push          pushes dist/image-*.tar and the chart to $REPOSITORY
set -eu
cd "$(dirname "$0")/../.."
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml)

fail() {
    echo "grapevine: $*" >&2
    exit 1
}

check() {
    [ "$1" = "v$version" ] || fail "the tag is $1, but pyproject.toml has version $version"
    for field in version appVersion; do
        grep -qxF "$field: $version" deploy/helm/grapevine/Chart.yaml || fail "$field in Chart.yaml is not $version"
    done
    grep -qE "^## $version \([0-9-]{10}\)$" CHANGELOG.md || fail "CHANGELOG.md has no date for $version"
    [ -n "${REPOSITORY:-}" ] || fail "set the variable IMAGE_REPOSITORY, such as registry.example.com/team"
}

chart() {
    scratch=$(mktemp -d)
    trap 'rm -r "$scratch"' EXIT
    cp -RL deploy/helm/grapevine "$scratch"
    sed -i "/^image:/,/^[a-z]/s|^  registry: \"\"|  registry: \"${REPOSITORY:-}\"|" "$scratch/grapevine/values.yaml"
    # Helm pushes a chart under its name. Docker Hub has no deeper paths, and the image has the name grapevine.
    sed -i "s/^name: grapevine$/name: grapevine-chart/" "$scratch/grapevine/Chart.yaml"
    mv "$scratch/grapevine" "$scratch/grapevine-chart"
    helm lint --strict "$scratch/grapevine-chart"
    helm package --destination dist "$scratch/grapevine-chart"
}

sdist() {
    scratch=$(mktemp -d)
    trap 'rm -r "$scratch"' EXIT
    python3 -m venv "$scratch/venv"
    "$scratch/venv/bin/pip" install --quiet build
    "$scratch/venv/bin/python" -m build --sdist --outdir dist
    "$scratch/venv/bin/pip" install --quiet "dist/grapevine_cache-$version.tar.gz"
    cd "$scratch"
    venv/bin/grapevine --version | grep -F "$version"
    venv/bin/grapevine up --detach --dir cluster
    venv/bin/grapevine down --dir cluster
}

test_image() {
    # shellcheck disable=SC2016  # the container's shell expands it
    docker run --rm --init --read-only --tmpfs /data:mode=1777 "grapevine:$version" sh -ec '
        grapevine --version | grep -F "$0"
        grapevine up --detach --dir cluster --router-mode proxy
        redis-cli set greeting hello
        grapevine chaos kill-primary --port 7000 --rounds 1
        [ "$(redis-cli get greeting)" = hello ]
        grapevine down --dir cluster' "$version"

    # The command and the health check of docs/operate/one-machine.md. `docker stop` sends SIGTERM too.
    # shellcheck disable=SC2016
    docker run --rm --init --read-only --tmpfs /data:mode=1777 "grapevine:$version" sh -ec '
        start() {
            grapevine up --drop-in --set bind=0.0.0.0 &
            launcher=$!
            for _ in $(seq 120); do
                redis-cli -e exists health >/dev/null 2>&1 && return
                kill -0 "$launcher" || break
                sleep 1
            done
            echo "grapevine: the drop-in did not become healthy" >&2
            exit 1
        }
        stop() {
            kill -TERM "$launcher"
            wait "$launcher"
        }
        start
        redis-cli info cluster | grep -F cluster_enabled:0
        redis-cli -e mset greeting hello name world
        stop
        start
        [ "$(redis-cli mget greeting name | xargs)" = "hello world" ]
        stop
        echo "grapevine: the drop-in kept its keys"'
}

push() {
    image=$REPOSITORY/grapevine:$version
    for client in docker "helm registry"; do
        printf %s "$REGISTRY_PASSWORD" | $client login "${REPOSITORY%%/*}" --username "$REGISTRY_USER" --password-stdin
    done
    for arch in amd64 arm64; do
        docker load --input "dist/image-$arch.tar"
        docker tag "grapevine:$version" "$image-$arch"
        docker push "$image-$arch"
    done
    docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
    helm push "dist/grapevine-chart-$version.tgz" "oci://$REPOSITORY"
}

case ${1:-} in
version) echo "$version" ;;
check) check "${2:?name the tag}" ;;
chart) chart ;;
sdist) sdist ;;
test-image) test_image ;;
push) push ;;
*) fail "release.sh: choose version, check, chart, sdist, test-image or push" ;;
esac
