#!/bin/sh
# The tasks of valkey.yaml. The scheduler sets ROLE, PRIMARY_HOST and PRIMARY_PORT_VALKEY.
set -eu
# shellcheck source-path=SCRIPTDIR
. ./common.sh

case "$1.$ROLE" in
serve.primary) run_server ;;
serve.follower)
    # The primary is updated last, so it may lack this user or have its previous password.
    primary "acl setuser kelson $rights $(quote ">$INTERNAL")" 'config set repl-ping-replica-period 1' >/dev/null ||
        fail "cannot log in to the primary; if both secrets have changed, rotate one at a time"
    run_server "replicaof $PRIMARY_HOST $PRIMARY_PORT_VALKEY"
    ;;
ready.primary) own ping >/dev/null ;;
ready.follower) is_in_sync own ;;
dump.*) dump ;;
backup.*) back_up_to_file ;;
restore.*)
    valkey-check-rdb "$FILE"
    restore_from_file true
    ;;
esac
