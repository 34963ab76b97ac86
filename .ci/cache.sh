#!/usr/bin/env bash
# Keeps third-party crates and JARs between runs on one machine. Kelson's own are always built.
# It also keeps the caches of Cranelift, Go and Zig, whose entries are keyed by their input.
# Usage, in the repository's root: cache.sh restore|save
set -euo pipefail
directory=${KELSON_CI_CACHE-${XDG_CACHE_HOME:-$HOME/.cache}/kelson/ci}
[ -n "$directory" ] || exit 0
archive=$directory/crates-$(cat Cargo.lock Cargo.toml rust-toolchain.toml | sha256sum | cut -c-16).tar

if [ "$1" = restore ] && [ -f "$archive" ] && [ ! -e target/debug ]; then
    echo "not a cold build: third-party crates come from $archive"
    tar -xf "$archive" || { rm -rf target/{debug,guests,lint-jars,tmp} "$archive" && exit 1; }
elif [ "$1" = save ] && [ ! -f "$archive" ]; then
    mkdir -p "$directory"
    rm -f "$directory"/crates-*.tar*
    # Cargo compares modification times, whose fractions only this format keeps.
    # A pattern applies to the paths after it.
    tar --format=posix -cf "$archive.part" --exclude='*.'{description,bad,part} \
        target/tmp/{compiled,cache/kelson/components,go,zig} \
        --exclude='*kelson*' --exclude='xtask-*' \
        target/debug/{.fingerprint,build} target/debug/deps/{lib*,*.d} \
        target/guests/{guest,*/guest}/{.fingerprint,build,deps} target/lint-jars
    mv "$archive.part" "$archive"
fi
