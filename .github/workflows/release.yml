# Builds the wheels, the source archive, the image and the chart from a tag such as v0.14.0, tests each, and then publishes them all.
# CONTRIBUTING.md lists the settings that the repository needs. A run by hand publishes nothing.
#
# No job here uses the build cache. A tag's run can read the caches of main, where any test or dependency may have written
# them, and nothing proves that a cached module comes from its source. No later tag could read what this run saves.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - if: github.event_name == 'push'
        run: sh deploy/packaging/release.sh check "$GITHUB_REF_NAME"

  wheel:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/tools # its compiler brings its own glibc, so the runner's does not decide the wheel's
      - name: Build the wheel, install it without a compiler, and take a cluster through a failover
        run: make suite NAME=wheel-check
      - uses: actions/upload-artifact@v7
        with:
          name: wheel-${{ runner.arch }}
          path: dist/*.whl
          if-no-files-found: error

  sdist:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/tools
      - run: sh deploy/packaging/release.sh sdist
      - uses: actions/upload-artifact@v7
        with:
          name: sdist
          path: dist/*.tar.gz
          if-no-files-found: error

  image:
    needs: version
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, arch: amd64}
          - {runner: ubuntu-24.04-arm, arch: arm64}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - run: make image
      - run: sh deploy/packaging/release.sh test-image
      - run: docker save --output "image-${{ matrix.arch }}.tar" "grapevine:$(sh deploy/packaging/release.sh version)"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.arch }}
          path: image-${{ matrix.arch }}.tar
          if-no-files-found: error

  chart:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: azure/setup-helm@v5
      - run: sh deploy/packaging/release.sh chart
      - uses: actions/download-artifact@v8
        with:
          name: image-amd64
      - uses: helm/kind-action@v1
        with:
          cluster_name: release
      - name: Install the packed chart with the image of this run, under the name that it will have
        run: |
          version=$(sh deploy/packaging/release.sh version)
          docker load --input image-amd64.tar
          docker tag "grapevine:$version" "${REPOSITORY:+$REPOSITORY/}grapevine:$version"
          kind load docker-image --name release "${REPOSITORY:+$REPOSITORY/}grapevine:$version"
          helm install cache "dist/grapevine-chart-$version.tgz" --wait --timeout 10m --values tests/kubernetes/release_values.yaml
          helm test cache
      - uses: actions/upload-artifact@v7
        with:
          name: chart
          path: dist/*.tgz
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: [wheel, sdist, image, chart]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      id-token: write # the package index trusts this workflow, so there is no token to keep
    steps:
      - uses: actions/checkout@v7
      - uses: azure/setup-helm@v5
      - uses: actions/download-artifact@v8
        with:
          pattern: "{wheel-*,sdist}"
          merge-multiple: true
          path: packages
      - uses: actions/download-artifact@v8
        with:
          pattern: "{image-*,chart}"
          merge-multiple: true
          path: dist
      - name: Push the image and the chart
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: sh deploy/packaging/release.sh push
      # Last, because a published wheel cannot be replaced.
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: packages
          skip-existing: true
