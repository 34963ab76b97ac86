# Runs the slow suites and the packaging, each in a job of its own.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - name: List the steps of release-check, without the one that ci.yml runs
        id: list
        shell: bash
        run: |
          steps=$(cargo xtask release-check --list | jq --compact-output '. - ["ci"]')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"

  check:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    name: ${{ matrix.step }}
    runs-on: ubuntu-24.04
    # As in ci.yml.
    container:
      image: rust:1-bookworm
      options: --privileged --init --cgroupns=host
      volumes: [/dev:/dev, /tmp:/tmp, /var/tmp:/var/tmp]
    timeout-minutes: 240
    env:
      CARGO_INCREMENTAL: "0"
      CARGO_PROFILE_DEV_DEBUG: none
      STEP: ${{ matrix.step }}
    steps:
      - uses: actions/checkout@v4
        with:
          # Upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prerequisites
      - run: .ci/in-root-cgroup.sh cargo xtask release-check "$STEP"
      - uses: actions/upload-artifact@v4
        if: failure() || cancelled()
        with:
          name: log-${{ matrix.step }}
          path: target/release-check/
