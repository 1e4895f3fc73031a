# Runs the linters and the short tests, with the packages that the README names. `.ci/run` is the whole check.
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
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the compiler and the servers that the tests compare with
        run: |
          sudo apt-get update
          sudo apt-get install -y python3-dev python3-venv gcc libc6-dev make redis-tools redis-server memcached git iproute2 iptables
      - run: make lint
      - if: ${{ !cancelled() }}
        run: make test
