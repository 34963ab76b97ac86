#!/bin/sh
# valkey-cli for `kelson exec`, logged in to this task's server.
set -eu
# shellcheck source-path=SCRIPTDIR
. ./common.sh

cli -s "$socket" "$@"
