#!/bin/sh
# The tasks of valkey.yaml. The scheduler sets ROLE, PRIMARY_HOST and PRIMARY_PORT_VALKEY.
# The password goes through standard input and the environment, never into arguments or files.
set -eu
PATH="$PWD/dist/bin:$PATH"
export REDISCLI_AUTH="$PASSWORD"

own() { valkey-cli -h "$HOST" -p "$PORT" "$@"; }
primary() { valkey-cli -e -h "$PRIMARY_HOST" -p "$PRIMARY_PORT_VALKEY" "$@"; }

# Whether a replica has all of its primary's data, and has written them to disk.
is_in_sync() {
    wanted='^(master_link_status:up|aof_rewrite_in_progress:0|aof_rewrite_scheduled:0)'
    test "$("$1" info | grep -cE "$wanted")" = 3
}

settings() {
    quoted=$(printf %s "$PASSWORD" | sed 's/[\\"]/\\&/g')
    cat <<EOF
bind $HOST
port $PORT
requirepass "$quoted"
primaryauth "$quoted"
save ""
repl-diskless-sync-delay 0
EOF
}

serve() {
    size=${MAX_MEMORY%B}
    follow=
    if [ "$ROLE" = follower ]; then
        follow="replicaof $PRIMARY_HOST $PRIMARY_PORT_VALKEY"
    fi
    exec valkey-server - <<EOF
$(settings)
$follow
maxmemory ${size%i}b
appendonly yes
appendfsync $APPEND_FSYNC
include extra.conf
dir data
EOF
}

# Serves the backup from a temporary server, which the primary replicates once. The primary keeps
# its address, and passes the data on to its replicas.
restore() {
    valkey-check-rdb "$FILE"
    ln -s "$FILE" dump.rdb
    settings | valkey-server - &
    server=$!
    trap 'primary replicaof no one; kill "$server"' EXIT
    trap 'exit 1' TERM INT
    until [ "$(own ping 2>/dev/null)" = PONG ]; do
        kill -0 "$server"
        sleep 1
    done
    primary replicaof "$KELSON_HOST_ADDRESS" "$KELSON_HOST_PORT_RESTORE"
    until is_in_sync primary; do
        kill -0 "$server"
        sleep 1
    done
}

case "$1.$ROLE" in
serve.*) serve ;;
ready.primary) test "$(own ping)" = PONG ;;
ready.follower) is_in_sync own ;;
backup.*)
    # The rename keeps an earlier backup intact if this one fails.
    umask 077
    primary --rdb "$FILE.partial"
    mv "$FILE.partial" "$FILE"
    ;;
restore.*) restore ;;
esac
