#!/bin/sh
# Installs the Debian 12 packages that `cargo xtask release-check` needs. Run it as root.
# It also needs rustup, Node.js, Go and micromamba, whose Debian packages are missing or too old.
set -eu
apt-get update
DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
    buildah ca-certificates curl default-jdk-headless dpkg-dev e2fsprogs gcc \
    gcc-aarch64-linux-gnu git gnupg libc6-dev libc6-dev-arm64-cross make maven openssh-client \
    openssl procps python3-pip python3-venv uidmap xfsprogs zip
