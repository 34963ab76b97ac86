#!/usr/bin/env bash
# Usage: volumes.sh sealed | reopened
set -euo pipefail

volumes() {
    kelson exec "$KELSON_PACKAGE_NAME.100" -- bash seaweedfs.sh shell volume.list | grep -i 'volume id:'
}

case $1 in
sealed) volumes | grep -iE 'read_?only: *true' ;;
reopened) until list=$(volumes) && ! grep -qiE 'read_?only: *true' <<<"$list"; do sleep 20; done ;;
*) exit 2 ;;
esac
