# Runs the linters and the short tests, with the packages that install.md and the README name. `.ci/run` is the whole gate.
name: check

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - name: Install the servers that the tests compare with
        run: |
          sudo apt-get update
          sudo apt-get install -y make redis-tools redis-server memcached git iproute2 iptables
      - name: Restore the build cache
        id: restored
        uses: actions/cache/restore@v6
        with:
          path: ~/.cache/grapevine/engine
          key: engine-check-${{ hashFiles('node/engine/**/*.pyx', 'node/engine/**/*.pxd', 'engine_build/*.py', 'setup.py') }}
          restore-keys: engine-check-
      - run: make lint
      - if: ${{ !cancelled() }}
        run: make test
      # A saved cache never changes, but a new compiler or an interrupted build gives the same sources other modules.
      # So the key ends with a digest of the modules' names. Restoring takes the newest key that begins alike.
      - name: Name the build cache
        id: built
        if: always() && steps.restored.outcome == 'success'
        env:
          SOURCES: ${{ steps.restored.outputs.cache-primary-key }}
        run: |
          cd ~/.cache/grapevine/engine || exit 0
          echo "key=$SOURCES-$(echo ./*.zip | sha256sum | cut -c1-16)" >>"$GITHUB_OUTPUT"
      - name: Save the build cache
        if: always() && steps.built.outputs.key && steps.built.outputs.key != steps.restored.outputs.cache-matched-key
        uses: actions/cache/save@v6
        with:
          path: ~/.cache/grapevine/engine
          key: ${{ steps.built.outputs.key }}
