# Searches for new failures with a new seed. The run's page shows how to repeat each one.
# A run by hand can take parts of the release check instead.
name: nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:
    inputs:
      parts:
        description: Parts of the release check to run instead, such as "extended long timed"
        type: string

permissions:
  contents: read

concurrency:
  group: nightly-${{ github.ref }}-${{ inputs.parts }}

jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      RUN_TARGET: ${{ inputs.parts && 'release-check' || 'suite NAME=nightly' }}
      RUN_LOGS: build/${{ inputs.parts && 'release-check' || 'nightly' }}
      RUN_PARTS: ${{ inputs.parts }}
    # Debian 12 with git. Every step runs as root, and the tests may create namespaces and mounts.
    container:
      image: buildpack-deps:bookworm
      options: --init --privileged --shm-size 2g
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade test builds the last release from the history
          persist-credentials: false
      - name: Let root use the checkout, whose directory belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/tools
      # This cache also holds the sanitizers' variant and the last release.
      - name: Restore the build cache
        id: restored
        uses: actions/cache/restore@v6
        with:
          path: ~/.cache/grapevine/engine
          key: engine-nightly-${{ hashFiles('node/engine/**/*.pyx', 'node/engine/**/*.pxd', 'engine_build/*.py', 'setup.py', 'tests/last_release.txt') }}
          restore-keys: engine-nightly-
      - run: .ci/install --nightly
        timeout-minutes: 20
      - run: make $RUN_TARGET ARGS="$RUN_PARTS"
        timeout-minutes: 210 # below the job's limit, so that a run that hangs leaves its logs
      - name: Put the summary on the run's page
        if: always()
        run: |
          {
            echo '~~~~'
            cat "$RUN_LOGS/summary.txt" || echo 'The run ended without a summary.'
            printf '\n~~~~\n'
          } >>"$GITHUB_STEP_SUMMARY"
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: nightly-${{ github.run_attempt }}
          path: ${{ env.RUN_LOGS }}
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
