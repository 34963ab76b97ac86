#!/usr/bin/env bash
# Prints an image archive with one static executable. Usage: image.sh NAME:TAG FILE [ARGUMENT...]
set -euo pipefail
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

tar -cf "$work/layer.tar" --mode=755 -C "$(dirname "$2")" "${2##*/}"
read -r digest _ < <(sha256sum "$work/layer.tar")
entrypoint=$(printf '"%s",' "/${2##*/}" "${@:3}")
cat >"$work/config.json" <<EOF
{"os": "linux", "architecture": "amd64", "config": {"Entrypoint": [${entrypoint%,}]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$digest"]}}
EOF
echo "[{\"RepoTags\": [\"$1\"], \"Config\": \"config.json\", \"Layers\": [\"layer.tar\"]}]" >"$work/manifest.json"
tar -c -C "$work" manifest.json config.json layer.tar
