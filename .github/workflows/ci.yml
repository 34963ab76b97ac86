# Runs .ci/run for each change.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    # The tests need Debian 12, and root with namespaces, cgroups and loop devices.
    container:
      image: rust:1-bookworm
      options: --privileged --init --cgroupns=host
      # An overlay's upper directory cannot be on the container's own overlay.
      volumes: [/dev:/dev, /tmp:/tmp, /var/tmp:/var/tmp]
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/prerequisites
      - uses: actions/cache@v4
        with:
          path: ~/.cache/kelson/ci
          key: crates-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      - run: .ci/in-root-cgroup.sh .ci/run
