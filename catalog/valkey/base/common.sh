# shellcheck shell=sh disable=SC2153 # The task sets the variables.
# Functions for the other scripts. Passwords never appear in a program's arguments.
# TLS is the directory of the workload certificate, or empty for plaintext.
PATH="$PWD/dist/bin:$PATH"

fail() { echo "$*" >&2 && exit 1; }
quote() {
    case $1 in *[\\\"]*) set -- "$(printf %s "$1" | sed 's/[\\"]/\\&/g')" ;; esac
    printf '"%s"' "$1"
}
password=$(quote "$PASSWORD") internal=$(quote "$INTERNAL")
# While one secret rotates, the other one still authenticates.
login="auth default $password
auth kelson $internal"
rights='on ~* &* +@all'

# Checks use the server's Unix socket, since starting a TLS client costs several times as much CPU.
socket=kelson.sock

cli() { REDISCLI_AUTH=$PASSWORD valkey-cli "$@"; }

# Usage: exchange FLAGS COMMAND...
# Prints the replies, which may be errors. Fails if the server does not answer or let it in.
exchange() (
    flags=$1
    shift
    # shellcheck disable=SC2086 # No flag has a space.
    replies=$(printf '%s\n' "$login" 'ping replies:' "$@" | timeout "${PATIENCE:-2}" valkey-cli $flags 2>&1) || exit 1
    case $replies in
    *replies:*) printf '%s\n' "${replies#*replies:}" | sed '1d; s/\r$//' ;;
    *NOAUTH*) exit 3 ;;
    *) exit 1 ;;
    esac
)
# Usage: send HOST PORT COMMAND...
send() { flags="${TLS:+--tls --cacert $TLS/ca.crt} -h $1 -p $2" && shift 2 && exchange "$flags" "$@"; }
own() { exchange "-s $socket" "$@"; }
primary() { send "$PRIMARY_HOST" "$PRIMARY_PORT_VALKEY" "$@"; }

is_alive() { valkey-cli -s $socket ping >/dev/null; }

# Usage: check_protocol HOST PORT
# A port serves either TLS or plaintext, so a rolling change of `tls` would split the members.
check_protocol() {
    set -- -h "$1" -p "$2"
    [ -n "$TLS" ] || set -- --tls --insecure "$@"
    case $(timeout 2 valkey-cli "$@" ping 2>&1) in
    NOAUTH* | PONG) fail "a change of tls restarts all members at once: set updateStrategy=parallel, or revert it" ;;
    esac
}

certificate_sum() { cksum "$TLS/tls.crt" "$TLS/ca.crt"; }

# Part of a server's readiness check.
load_renewed_certificate() {
    [ -n "$TLS" ] || return 0
    sum=$(certificate_sum)
    [ "$sum" != "$(cat certificate.sum)" ] || return 0
    reply=$(own "config set tls-cert-file $(quote "$PWD/$TLS/tls.crt")") || fail "the server does not answer"
    [ "$reply" = OK ] || fail "cannot load the renewed certificate: $reply"
    echo "$sum" >certificate.sum
}

# Whether a replica hears its primary, has all of its data, and has written them to disk.
is_in_sync() {
    wanted='master_link_status:up|master_last_io_seconds_ago:[0-3]|aof_rewrite_(in_progress|scheduled):0'
    test "$("$1" 'info replication persistence' | grep -cxE "$wanted")" = 4
}

listener_settings() {
    printf '%s\n' "bind $HOST" "unixsocket $socket" "requirepass $password"
    if [ -n "$TLS" ]; then
        printf '%s\n' 'port 0' "tls-port $PORT" 'tls-replication yes' 'tls-auth-clients no' \
            "tls-cert-file $(quote "$PWD/$TLS/tls.crt")" "tls-key-file $(quote "$PWD/$TLS/tls.key")" \
            "tls-ca-cert-file $(quote "$PWD/$TLS/ca.crt")"
    else
        echo "port $PORT"
    fi
    has_acl_file || printf '%s\n' "user kelson $rights $(quote ">$INTERNAL")"
}

# Valkey accepts no other user beside such a file.
has_acl_file() { grep -qsi '^ *aclfile ' extra.conf; }

server_settings() {
    listener_settings
    if has_acl_file; then
        printf '%s\n' "primaryauth $password"
    else
        printf '%s\n' 'primaryuser kelson' "primaryauth $internal"
    fi
    printf '%s\n' 'save ""' 'repl-diskless-sync-delay 0' 'repl-ping-replica-period 1'
}

# Usage: run_server SETTING...
run_server() {
    [ -z "$TLS" ] || certificate_sum >certificate.sum
    check_persistence
    load_dump
    # The path is relative, because an absolute one can be too long for a socket.
    ln -sf data/$socket $socket
    size=${MAX_MEMORY%B}
    exec valkey-server - <<EOF
$(server_settings)
$(printf '%s\n' "$@")
maxmemory ${size%i}b
appendonly yes
appendfsync $APPEND_FSYNC
include extra.conf
dir data
unixsocket $socket
EOF
}

# Valkey reads only the files of its current mode, so another mode would start with stale data.
check_persistence() {
    append_only=$(tr -d "\"'\r" <extra.conf | awk 'tolower($1) == "appendonly" { it = tolower($2) } END { print it ? it : "yes" }')
    [ -s data/appendonly ] || echo "$append_only" >data/appendonly
    [ "$(cat data/appendonly)" = "$append_only" ] ||
        fail "config changes appendonly, which would hide this volume's data: revert it, and restore a backup to change it"
}

# Loads the file of `kelson backup restore`, normally as the base of a new append-only file.
load_dump() {
    [ -f data/kelson-backup.rdb ] || return 0
    valkey-check-rdb data/kelson-backup.rdb
    [ "$append_only" = yes ] || { mv data/kelson-backup.rdb data/dump.rdb && return; }
    mkdir -p data/appendonlydir
    echo 'file appendonly.aof.1.base.rdb seq 1 type b' >data/appendonlydir/appendonly.aof.manifest
    sync data/appendonlydir/appendonly.aof.manifest
    mv data/kelson-backup.rdb data/appendonlydir/appendonly.aof.1.base.rdb
}

# Usage: snapshot HOST PORT FILE
snapshot() {
    umask 077
    cli ${TLS:+--tls --cacert "$TLS/ca.crt"} -e -h "$1" -p "$2" --rdb "$3" >&2
    valkey-check-rdb "$3" >&2
}

# Only a file can be verified, so the snapshot is not streamed.
dump() {
    trap 'rm -f snapshot.rdb' EXIT
    snapshot "$HOST" "$PORT" snapshot.rdb
    cat snapshot.rdb
}

# The rename keeps an earlier backup intact if this one fails.
back_up_to_file() {
    fix='set the option backupStore, or mount a host path; then stop this plan'
    folder=$(cd "$(dirname "$FILE")" && pwd -P) || fail "the task cannot see the folder of $FILE: $fix"
    case $folder/ in "$(pwd -P)"/*) is_private=yes ;; *) is_private= ;; esac
    # In a container or a sandbox, only a mounted host path lasts.
    if [ "$PWD" = /kelson ] || grep -q '^[^ ]* /proc proc ro' /proc/mounts; then
        case $(stat -f -c %T "$folder") in tmpfs | ramfs) is_private=yes ;; esac
        [ "$(stat -c %d "$folder")" != "$(stat -c %d /)" ] || is_private=yes
    fi
    [ -z "$is_private" ] || fail "$FILE would be deleted with this task: $fix"
    snapshot "$PRIMARY_HOST" "$PRIMARY_PORT_VALKEY" "$FILE.partial"
    sync "$FILE.partial"
    mv "$FILE.partial" "$FILE"
    sync "$folder"
}

# Serves the backup from a temporary server, which the primary replicates once. The primary keeps
# its address, and passes the data on to its replicas. The argument is a command to run just before.
restore_from_file() {
    ln -s "$FILE" dump.rdb
    server_settings | valkey-server - &
    server=$!
    trap 'set +e; PATIENCE=8 primary "replicaof no one"; kill "$server"' EXIT
    trap 'exit 1' TERM INT
    until own ping >/dev/null; do
        kill -0 "$server"
        sleep 1
    done
    "$1"
    primary "replicaof $KELSON_HOST_ADDRESS $KELSON_HOST_PORT_RESTORE"
    until is_in_sync primary; do
        kill -0 "$server"
        sleep 1
    done
}
