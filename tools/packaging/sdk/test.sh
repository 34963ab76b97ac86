#!/bin/sh
# Usage: test.sh DIST LANGUAGE
# Moves a new project to the SDK package in DIST, as docs/schedulers/sdk-packages.md describes, and
# runs its unit tests, its build and its scenarios. Needs `kelson` and the language's tools on PATH.
set -eux
dist=$(realpath "$1") language=$2
source=$(realpath "$(dirname "$0")/../../../sdk")
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$source/rust/Cargo.toml")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
(cd "$dist" && sha256sum --check --quiet SHA256SUMS)

# `kelson` gets only templates, WIT and build scripts to extract, so that a build fails if it
# falls back to .kelson/sdk.
export KELSON_SDK="$work/build-scripts"
mkdir "$KELSON_SDK"
(cd "$source" && cp -r --parents templates rust/wit ./*/toolchain.json ./*/build.* \
    js/package.json js/state-as-text.js js/src/origins.js "$KELSON_SDK")

cd "$work"
kelson framework new --lang "$language" lamps
cd lamps
rm -r .kelson

case $language in
rust)
    tar -xf "$dist/kelson-sdk-$version.crate" -C "$work"
    # Released projects require this version.
    sed -i "s|\.kelson/sdk\"|$work/kelson-sdk-$version\", version = \"0.1\"|" Cargo.toml
    unit_tests() { cargo test; }
    ;;
python)
    python3 -m venv .venv
    .venv/bin/pip install --quiet --no-index "$dist"/kelson_sdk-*.whl
    .venv/bin/pip install --quiet pytest
    sed -i -e 's|, "\.kelson/sdk"||' -e '/^mypy_path/d' \
        -e "/^requires-python/a dependencies = [\"kelson-sdk==$version\"]" pyproject.toml
    mypy --python-executable .venv/bin/python scheduler.py
    unit_tests() { .venv/bin/pytest; }
    ;;
js | ts)
    npm install --no-audit --no-fund "$dist/kelson-sdk-$version.tgz"
    node -e 'assert(!require("./node_modules/@kelson/sdk/package.json").private)'
    npm pkg set 'imports.#kelson=@kelson/sdk' 'imports.#kelson/testing=@kelson/sdk/testing'
    if [ "$language" = ts ]; then
        npm pkg set 'scripts.test=node node_modules/@kelson/sdk/run-tests.js'
        sed -i '/"strict"/a "maxNodeModuleJsDepth": 10,' tsconfig.json
        npm run check
    fi
    unit_tests() { npm test; }
    ;;
go)
    module=github.com/kelson/kelson/sdk/go
    # A private module cache: the shared one would keep an earlier build of this version.
    export GOMODCACHE="$work/modules" GOFLAGS="-modcacherw -trimpath"
    tar -xf "$dist/kelson-sdk-go-$version.tar.gz" -C "$work"
    go mod edit -dropreplace $module -require "$module@v$version"
    GOPROXY="file://$work/kelson-sdk-go-$version" GONOSUMDB=$module go mod tidy
    unit_tests() { go test ./...; }
    ;;
c)
    tar -xf "$dist/kelson-sdk-c-$version.tar.gz" -C "$work"
    sed -i "s|\.kelson/sdk|$work/kelson-sdk-c-$version|" compile_flags.txt
    unit_tests() { sh "$work/kelson-sdk-c-$version/native/test.sh"; }
    ;;
java)
    # A private repository, so that the user's does not get these artifacts.
    export MAVEN_OPTS="${MAVEN_OPTS:-} -Dmaven.repo.local=$work/maven"
    for file in "kelson-parent-$version.pom" "kelson-sdk-$version.jar"; do
        (cd "$dist" &&
            mvn --batch-mode --quiet install:install-file -Dfile="$file" -DpomFile="${file%.*}.pom")
    done
    sdk="<groupId>kelson</groupId><artifactId>kelson-sdk</artifactId><version>$version</version>"
    sed -i -e "s|<version>0<|<version>$version<|" -e 's|<relativePath>.*|<relativePath/>|' \
        -e "/<\/project>/i <dependencies><dependency>$sdk</dependency></dependencies>" pom.xml
    unit_tests() { mvn --batch-mode --quiet test; }
    ;;
*)
    echo "no package test for $language" >&2
    exit 2
    ;;
esac

unit_tests
kelson framework build
kelson framework test --component frameworks/lamps.wasm
