# Builds the packages for both architectures, and those of the SDKs.
# A tag also gets a draft release, if its commit passes the other workflows.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  slow-suites:
    uses: ./.github/workflows/nightly.yml

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Debian 12: its glibc, 2.36, is the oldest that the binary is sure to run on.
    container: rust:1-bookworm
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Let git read a checkout that the runner's user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      - run: cargo xtask dist --no-sdks --check
      - name: Check that the tag names the binary's version
        if: github.ref_type == 'tag'
        run: test "v$(target/optimized/dist/kelson --version | cut -d' ' -f2)" = "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.runner }}
          path: target/dist/
          if-no-files-found: error

  # The SDK packages are the same for every architecture.
  sdks:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      # The runner has Python, npm, JDK 17, Maven and zip.
      - run: cargo xtask dist --sdks
      - uses: actions/upload-artifact@v4
        with:
          name: packages-sdks
          path: target/dist/
          if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: [ci, slow-suites, build, sdks]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          path: builds
      - name: Merge and verify the checksums
        run: |
          mkdir release
          mv builds/*/kelson* release/
          sort -k2 builds/*/SHA256SUMS > release/SHA256SUMS
          cd release
          sha256sum --check SHA256SUMS
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" release/* --draft --verify-tag --notes "See CHANGELOG.md."
