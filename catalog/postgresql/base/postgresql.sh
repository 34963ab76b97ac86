#!/usr/bin/env bash
# Operations on the data, for all profiles. standalone.sh and patroni.sh source this file.
# Usage: postgresql.sh sql ARGUMENT... | password | dump | backup | restore | FUNCTION [ARGUMENT...]
set -euo pipefail

# A nested call keeps its caller's major version and primary.
if [[ -z ${TASK_DIRECTORY:-} ]]; then
    export TASK_DIRECTORY=$PWD PATH=$PWD/dist/bin:$PATH PGDATA=$PWD/data/cluster
    export PGUSER=kelson PGDATABASE=postgres PGCONNECT_TIMEOUT=3
    export PGHOST=${PRIMARY_HOST:-$HOST} PGPORT=${PRIMARY_PORT_SQL:-${PORT_SQL:-5432}}
fi

fail() { echo "$*" >&2 && exit 1; }
on_primary() { psql -XAtq -v ON_ERROR_STOP=1 "$@"; }
primary_major() { on_primary -c "select current_setting('server_version_num')::int / 10000"; }
major_of() { "$1" --version | sed -E 's/[^0-9]*([0-9]+).*/\1/'; }
zone() { tr / '\n' <<<"$KELSON_NAMESPACE" | tac | paste -sd .; }
# The first field of the control file, in every version.
system_id() { od -An -tu8 -N8 "$1/global/pg_control" | tr -d ' '; }

# PostgreSQL refuses to run as root. Without a sandbox, only this capability lets another user
# into the agent's directories. Secret files are unreadable afterwards.
drop_root() {
    ((EUID == 0)) || return 0
    find . -maxdepth 1 -name '*.key' -type f -exec chown 65534 {} +
    WAS_ROOT=true exec setpriv --reuid=65534 --regid=65534 --clear-groups --securebits=+no_setuid_fixup \
        --inh-caps=+dac_override --ambient-caps=+dac_override bash "$0" "$@"
}

use_major() {
    local own
    own=$(major_of postgres)
    (($1 != own)) || return 0
    (($1 < own)) || fail "the data is of PostgreSQL $1 and cannot be downgraded: set the option version back"
    [[ -x dist-previous/bin/postgres && $(major_of dist-previous/bin/postgres) == "$1" ]] ||
        fail "the data is of PostgreSQL $1: set the option upgradeFrom to its version, or set version back"
    PATH=$PWD/dist-previous/bin:$PATH
}

# Usage: issue_certificate CA NAME
issue_certificate() (
    umask 077
    zone=$(zone)
    openssl req -config /dev/null -x509 -CA "$1" -CAkey "$1" -days 3650 -subj "/CN=$MEMBER" \
        -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout "$2.key" -out "$2.crt" \
        -addext extendedKeyUsage=serverAuth,clientAuth -addext authorityKeyIdentifier=keyid \
        -addext "subjectAltName=DNS:$NAME,DNS:$NAME.$zone.kelson.internal,DNS:*.$NAME.$zone.kelson-task.internal" \
        2>openssl.log || fail "cannot issue a certificate from $1: $(<openssl.log)"
)

enable_tls() { printf "ssl = on\nssl_cert_file = '%s'\nssl_key_file = '%s'\n" "$PWD/$1" "$PWD/$2" >>generated.conf; }

configure() {
    local mib=${MEMORY%[MG]i}
    [[ $MEMORY == *Mi ]] || mib=$((mib * 1024))
    printf 'shared_buffers = %dMB\neffective_cache_size = %dMB\n' $((mib / 4)) $((mib * 3 / 4)) >generated.conf
    if [[ -d workload ]]; then
        # A renewal must not end a long copy or restore. The server installs its own handler.
        trap '' HUP
        local key=workload/tls.key
        # In some containers it is world-readable, which PostgreSQL rejects. A renewal keeps the key.
        [[ $(stat -Lc %a $key) == 600 ]] || { install -m 600 $key server.key && key=server.key; }
        enable_tls workload/tls.crt $key
    elif issue_certificate ca.pem server; then
        enable_tls server.crt server.key
    else
        # An upgraded instance may have an image without OpenSSL 3, and must keep serving.
        [[ $REQUIRE_TLS != true ]] || exit 1
        echo "TLS is off" >&2
    fi
    {
        [[ $REQUIRE_TLS != true ]] || echo 'hostnossl all,replication all all reject'
        cat pg_hba.conf
    } >hba.conf
}

# The limits that a data directory's WAL was written with, as lines of a name and a value.
recorded_limits() {
    LC_ALL=C pg_controldata "$1" | sed -n 's/xact/transaction/; s/^\(max_[a-z_]*\) setting: */\1 /p'
}

initialize() {
    rm -rf data/new
    initdb --pgdata=data/new --username=kelson --pwfile=/dev/stdin --auth=scram-sha-256 --data-checksums \
        --encoding=UTF8 --locale=C --locale-provider=builtin --builtin-locale=C.UTF-8 --no-instructions <<<"$PGPASSWORD"
}

# Sets `socket` and `private`, the options of a server that clients cannot reach.
make_private() {
    socket=$(mktemp -dp /tmp)
    echo 'local all kelson trust' >"$socket/hba.conf"
    private=("--config_file=$PWD/postgresql.conf" "--hba_file=$socket/hba.conf" --ident_file=/dev/null --statement_timeout=0
        --listen_addresses= "--unix_socket_directories=$socket" --synchronous_standby_names= --archive_mode=off)
}

# Usage: with_private_server DIRECTORY COMMAND [OPTION...]
with_private_server() (
    make_private
    export PGHOST=$socket PGPORT=5432
    postgres -D "$1" -p "$PGPORT" "${private[@]}" "${@:3}" &
    server=$!
    trap 'kill -INT "$server" 2>/dev/null && wait "$server"; rm -rf "$socket"' EXIT
    until pg_isready --quiet; do
        kill -0 "$server" 2>/dev/null || fail "PostgreSQL has stopped; its log above says why"
        sleep 0.5
    done
    "$2"
)

set_internal_password() {
    INTERNAL=${INTERNAL:-$PGPASSWORD} on_primary <<'END'
set log_min_error_statement = panic; set log_statement = none; set log_min_duration_statement = -1;
\getenv password INTERNAL
alter role kelson password :'password';
END
}

# Waits until this task's server accepts the internal password. Kept volumes may have another one,
# which a primary replaces through its socket. The commit cannot wait for the locked-out standbys.
# Usage: await_internal_password SOCKET_DIRECTORY
await_internal_password() {
    local error
    until error=$(LC_ALL=C sql -c '' 2>&1); do
        if [[ $error == *'password authentication failed'* &&
            $(on_primary -h "$1" -p "$PORT_SQL" -c 'select pg_is_in_recovery()') == f ]]; then
            echo "the data has another internal password: setting the one from git"
            PGHOST=$1 PGPORT=$PORT_SQL PGOPTIONS='-c synchronous_commit=local' set_internal_password || true
        fi
        sleep 1
    done
}

load_dump() {
    tail -n 8 data/dump.sql | grep -q '^-- PostgreSQL database cluster dump complete' ||
        fail "dump.sql is incomplete: restore another backup"
    local edits='0,/^CREATE ROLE kelson;$/{//d}' stops=1
    if [[ $LENIENT_RESTORE == true ]]; then
        edits+="; /^SELECT pg_catalog.set_config('search_path', '', false);$/s/''/'public'/" stops=0
        mkdir -p data/dumps
        ln -f data/dump.sql data/dumps/restored.sql
    fi
    LC_ALL=C sed "$edits" data/dump.sql | on_primary -v "ON_ERROR_STOP=$stops" -o /dev/null ||
        fail "the dump does not load: see the error above, and the option lenientRestore"
    set_internal_password
    analyze
}

analyze() { vacuumdb --all --analyze-only --quiet; }

# Makes a complete directory the data directory. Data of another cluster is kept beside it.
switch_to() {
    rm -rf data/obsolete
    if [[ -d $PGDATA ]] && ! rmdir "$PGDATA" 2>/dev/null; then
        if [[ $(system_id "$PGDATA") == "$(system_id "$1")" ]]; then
            mv "$PGDATA" data/obsolete
        else
            mv -vT "$PGDATA" "data/previous-$(date -u +%Y%m%dT%H%M%S)"
        fi
    fi
    mv -T "$1" "$PGDATA"
    sync data/
    rm -rf data/obsolete
}

# Creates the database, from the dump that a restore has put into the volume if there is one.
create() {
    initialize
    if [[ -f data/dump.sql ]]; then
        echo "loading the restored dump"
        with_private_server data/new load_dump --synchronous_commit=off
    fi
    switch_to data/new
    rm -f data/dump.sql
}

copy_primary() {
    echo "copying the primary's data"
    rm -rf data/epoch data/new
    # With a slot it reports a flush position, and so acknowledges commits while Patroni, for lack of
    # standbys, has set synchronous_standby_names to *. wal_keep_size covers the lag of its stream.
    pg_basebackup --pgdata=data/new --checkpoint=fast --no-slot
    touch data/new/standby.signal
    switch_to data/new
}

# Whether the primary has removed WAL that this copy may need. File names begin with a timeline.
is_left_behind() {
    local needed
    needed=$(LC_ALL=C pg_controldata | sed -n 's/.*REDO WAL file: *[0-9A-F]\{8\}//p')
    [[ $(on_primary -c "select min(substr(name, 9)) > '$needed' from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$'") == t ]]
}

# Writes a copy of the stopped database in the new major version to data/upgraded.
upgrade() {
    local options
    # pg_upgrade needs a clean shutdown.
    PATH=$PWD/dist-previous/bin:$PATH with_private_server "$PGDATA" true
    PATH=$PWD/dist/bin:$PATH
    make_private
    trap 'find data/new -path "*/pg_upgrade_output.d/*" -type f \( -name "*.txt" -o -name "*.log" \) \
        -exec tail -vn 10 {} + >&2 2>/dev/null || true; rm -rf data/new "$socket"' EXIT
    initialize
    options=${private[*]@Q}
    env -u PGHOST pg_upgrade --old-bindir=dist-previous/bin --old-datadir="$PGDATA" --new-datadir=data/new \
        --socketdir="$socket" --old-options="$options" --new-options="$options"
    sed /^synchronous_standby_names/d "$PGDATA/postgresql.auto.conf" >data/new/postgresql.auto.conf
    with_private_server data/new true
    mv -T data/new data/upgraded
    sync data/
}

password() {
    local major
    major=$(primary_major)
    ((major >= $(major_of postgres))) || fail "the major upgrade has failed; the primary's log says why"
    [[ $APPLICATION != true || ! $APP_USER =~ ^(postgres|kelson)$ ]] ||
        fail "the role $APP_USER is reserved: change the option user"
    on_primary -v "application=$APPLICATION" -v "user=$APP_USER" -v "database=$APP_DATABASE" <<'END'
set log_min_error_statement = panic; set log_statement = none; set log_min_duration_statement = -1;
\getenv password PASSWORD
select 'create role postgres superuser login' where to_regrole('postgres') is null \gexec
alter role postgres password :'password';
\if :application
\getenv password APP_PASSWORD
select format('create role %I login', :'user') where to_regrole(:'user') is null \gexec
alter role :"user" password :'password';
select format('create database %I owner %I', :'database', :'user')
where not exists (select from pg_database where datname = :'database') \gexec
\endif
END
}

sql() { on_primary -h "$HOST" -p "$PORT_SQL" "$@"; }
dump() { pg_dumpall --host="$HOST" --port="$PORT_SQL" --lock-wait-timeout=10min; }

# Whether a directory outlives this task. In a sandbox or a container, only mounted ones do.
is_persistent() {
    [[ -d $1 && $(realpath "$1")/ != "$(pwd -P)"/* ]] || return 1
    [[ $PWD == /kelson ]] || grep -q '^[^ ]* /proc proc ro' /proc/mounts || return 0
    [[ $(stat -fc %T "$1") != tmpfs && $(stat -c %d "$1") != "$(stat -c %d /)" ]]
}

write_dump() {
    trap 'rm -f "$FILE.partial"' EXIT
    (umask 077 && pg_dump --format=custom --dbname="${DATABASE:?}" --file="$FILE.partial")
    mv -T "$FILE.partial" "$FILE"
    sync "$(dirname "$FILE")"
}

read_dump() {
    [[ -f $FILE ]] || fail "there is no file $FILE"
    on_primary -v "name=$DATABASE" <<<"select format('create database %I', :'name')
        where not exists (select from pg_database where datname = :'name') \gexec"
    pg_restore --clean --if-exists --single-transaction --dbname="$DATABASE" "$FILE"
}

# Only the server's task mounts the volume, so the server runs the function.
through_server() {
    on_primary -v "function=$1" -v "file=$FILE" -v "database=$DATABASE" <<'END' || fail "the primary's log says why"
set statement_timeout = 0;
copy (select :'function', :'file', :'database') to program 'cd "$TASK_DIRECTORY" && bash postgresql.sh in_volume';
END
}

in_volume() {
    local function
    IFS=$'\t' read -r function FILE DATABASE
    mkdir -p data/dumps
    FILE=data/dumps/$FILE
    "$function"
}

# libpq takes a name with = or :// for a connection string, and COPY escapes backslashes.
check_parameters() {
    [[ $APPLICATION != true ]] || : "${DATABASE:=$APP_DATABASE}"
    : "${DATABASE:=postgres}"
    [[ $DATABASE != *=* && $DATABASE != *://* && $FILE$DATABASE != *[\\[:cntrl:]]* ]] ||
        fail "DATABASE cannot contain = or ://, and no parameter a backslash or a control character"
}

backup() {
    check_parameters
    if [[ $FILE != */* ]]; then
        through_server write_dump
    elif is_persistent "$(dirname "$FILE")"; then
        write_dump
    else
        fail "the directory of $FILE is missing or ends with this task: stop the plan, and use a" \
            "file name without a directory, which is stored in the volume, or the option backupStore"
    fi
}

restore() {
    check_parameters
    if [[ $FILE == */* ]]; then read_dump; else through_server read_dump; fi
}

[[ ${BASH_SOURCE[0]} != "$0" ]] || "$@"
