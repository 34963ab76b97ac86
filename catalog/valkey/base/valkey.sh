#!/bin/sh
# The tasks of valkey.yaml. The scheduler sets ROLE, PRIMARY_HOST and PRIMARY_PORT_VALKEY.
set -eu
# shellcheck source-path=SCRIPTDIR
. ./common.sh

successor() { send "$SUCCESSOR_HOST" "$SUCCESSOR_PORT_VALKEY" "$@"; }
offset_of() { "$1" 'info replication' | sed -n 's/^master_repl_offset://p' | grep .; }

await_successor() {
    written=$(offset_of primary) || fail "the primary does not answer"
    for _ in $(seq 30); do
        received=$(offset_of successor) || fail "the successor does not answer"
        [ "$received" -lt "$written" ] || return 0
        sleep 0.1
    done
    fail "the successor does not keep up with the primary"
}

# Replication is asynchronous, so a ready replica can lack writes. The pause outlasts the stop.
catch_up() {
    # A broken link must not pause writes at each attempt.
    await_successor
    trap 'primary "client unpause"' EXIT
    trap 'exit 1' TERM INT
    [ "$(primary 'client pause 60000 write')" = OK ] || fail "cannot pause writes"
    await_successor
    trap - EXIT
}

case "$1.$ROLE" in
serve.primary) run_server ;;
serve.follower)
    # The primary is updated last, so it may lack this user or have its previous password.
    primary "acl setuser kelson $rights $(quote ">$INTERNAL")" 'config set repl-ping-replica-period 1' >/dev/null || {
        check_protocol "$PRIMARY_HOST" "$PRIMARY_PORT_VALKEY"
        fail "cannot log in to the primary; if both secrets have changed, rotate one at a time"
    }
    run_server "replicaof $PRIMARY_HOST $PRIMARY_PORT_VALKEY"
    ;;
ready.primary) load_renewed_certificate && own ping >/dev/null ;;
ready.follower) load_renewed_certificate && is_in_sync own ;;
alive.*) is_alive ;;
catch-up.*) catch_up ;;
dump.*) dump ;;
backup.*) back_up_to_file ;;
restore.*)
    valkey-check-rdb "$FILE"
    restore_from_file true
    ;;
esac
