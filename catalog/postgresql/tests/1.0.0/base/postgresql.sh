#!/usr/bin/env bash
# Usage: postgresql.sh init | serve | ready | healthy | password | backup | restore
set -euo pipefail

# Seconds for which commits wait for a missing standby. By then Kelson no longer promotes it.
DROP_AFTER=50

# PostgreSQL refuses to run as root. Without a sandbox, only this capability lets another user
# into the agent's directories.
if ((EUID == 0)) && [[ $1 == init || $1 == serve ]]; then
    exec setpriv --reuid=65534 --regid=65534 --clear-groups --securebits=+no_setuid_fixup \
        --inh-caps=+dac_override --ambient-caps=+dac_override bash "$0" "$@"
fi

export PATH=$PWD/dist/bin:$PATH PGDATA=$PWD/data/cluster
export PGUSER=kelson PGDATABASE=postgres PGCONNECT_TIMEOUT=3
export PGHOST=${PRIMARY_HOST:-$HOST} PGPORT=${PRIMARY_PORT_SQL:-${PORT_SQL:-5432}}
standby=member$ORDINAL

on_primary() { psql -XAtq -v ON_ERROR_STOP=1 "$@"; }
on_self() { on_primary -h "$HOST" -p "$PORT_SQL" "$@"; }

serve() {
    local mib=${MEMORY%[MG]i}
    [[ $MEMORY == *Mi ]] || mib=$((mib * 1024))
    printf 'shared_buffers = %dMB\neffective_cache_size = %dMB\n' $((mib / 4)) $((mib * 3 / 4)) >memory.conf
    echo "$PRIMARY_EPOCH" >data/epoch
    exec postgres -h "$HOST" -p "$PORT_SQL" -c config_file="$PWD/postgresql.conf" \
        -c hba_file="$PWD/pg_hba.conf" -c ident_file="$PGDATA/pg_ident.conf" "$@"
}

# Makes commits wait for every standby that has streamed within the last DROP_AFTER seconds.
track_standbys() {
    local -A missed=()
    local current streaming name wanted
    until current=$(on_self -c 'show synchronous_standby_names' 2>/dev/null); do sleep 0.2; done
    for name in ${current//[(),]/ }; do [[ $name != member* ]] || missed[$name]=0; done
    while sleep 1; do
        streaming=$(on_self -c "select application_name from pg_stat_replication
            where state = 'streaming' and application_name ~ '^member\d+$'") || continue
        for name in $streaming; do missed[$name]=0; done
        wanted=
        for name in "${!missed[@]}"; do
            if ((missed[$name]++ < DROP_AFTER)); then wanted+=,$name; else unset "missed[$name]"; fi
        done
        wanted=${wanted:+${#missed[@]} (${wanted#,})}
        if [[ $wanted != "$current" ]] &&
            on_self -o /dev/null -c "alter system set synchronous_standby_names = '$wanted'" -c 'select pg_reload_conf()'; then
            current=$wanted
        fi
    done
}

# Whether the primary has removed WAL that this copy may need. File names begin with a timeline.
is_left_behind() {
    local needed
    needed=$(LC_ALL=C pg_controldata | sed -n 's/.*REDO WAL file: *[0-9A-F]\{8\}//p')
    [[ $(on_primary -c "select min(substr(name, 9)) > '$needed' from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$'") == t ]]
}

# Undoes commits that an earlier primary never acknowledged. If the timelines have the same number,
# pg_rewind assumes a common history, which a forced promotion can break.
rewind() {
    rm -f data/epoch "$PGDATA/standby.signal"
    LC_ALL=C pg_rewind --target-pgdata="$PGDATA" --config-file="$PWD/postgresql.conf" \
        --source-server="host=$PGHOST port=$PGPORT" 2>&1 | tee rewind.log &&
        ! grep -q 'same timeline' rewind.log
}

# The old data stays until the copy is complete.
copy_primary() {
    echo "copying the primary's data"
    rm -rf data/epoch data/new
    pg_basebackup --pgdata=data/new --checkpoint=fast
    rm -rf "$PGDATA"
    mv data/new "$PGDATA"
}

case $1.$ROLE in
init.primary)
    if [[ ! -d $PGDATA ]]; then
        rm -rf data/new
        initdb --pgdata=data/new --username=kelson --pwfile=/dev/stdin --auth=scram-sha-256 \
            --encoding=UTF8 --locale=C --locale-provider=builtin --builtin-locale=C.UTF-8 --no-instructions <<<"$PGPASSWORD"
        mv data/new "$PGDATA"
    fi
    ;;
serve.primary)
    # Only one task mounts the volume, so the process in this file has ended.
    rm -f "$PGDATA/postmaster.pid"
    if [[ -f $PGDATA/standby.signal ]]; then
        # No standby of a new primary can be promoted yet, so commits need not wait for one.
        sed -i /^synchronous_standby_names/d "$PGDATA/postgresql.auto.conf"
        (until pg_ctl promote --silent 2>/dev/null || [[ ! -f $PGDATA/standby.signal ]]; do sleep 0.2; done &)
    fi
    (track_standbys &)
    serve
    ;;
serve.follower)
    rm -f "$PGDATA/postmaster.pid"
    if [[ ! -f data/epoch ]] || { [[ $(<data/epoch) != "$PRIMARY_EPOCH" ]] && ! rewind; } || is_left_behind; then
        copy_primary
    fi
    touch "$PGDATA/standby.signal"
    serve -c primary_conninfo="host=$PGHOST port=$PGPORT user=kelson application_name=$standby"
    ;;
ready.primary)
    [[ $(on_self -c 'select pg_is_in_recovery()') == f ]]
    ;;
ready.follower)
    # Commits wait for this standby, and it has all WAL up to the previous probe.
    : <"/dev/tcp/$HOST/$PORT_SQL"
    previous=$(cat position 2>/dev/null || echo FFFFFFFF/0)
    rm -f position
    state=$(on_primary -c "select pg_current_wal_flush_lsn(), flush_lsn >= '$previous' from pg_stat_replication
        where application_name = '$standby' and state = 'streaming' and sync_state = 'sync' limit 1")
    [[ -z $state ]] || echo "${state%|*}" >position
    [[ $state == *'|t' ]] || { echo "the standby has not caught up" && exit 1; }
    ;;
healthy.primary) ;;
healthy.follower)
    # A restart takes a new copy.
    if [[ $(on_self -c 'select count(*) from pg_stat_wal_receiver' 2>/dev/null) == 0 ]] && is_left_behind; then
        echo "the primary has removed WAL that this standby needs" && exit 1
    fi
    ;;
password.*)
    on_primary <<'END'
set log_min_error_statement = panic;
\getenv password PASSWORD
select 'create role postgres superuser login' where to_regrole('postgres') is null \gexec
alter role postgres password :'password';
END
    ;;
backup.*)
    (umask 077 && pg_dump --format=custom --dbname="${DATABASE:?}" --file="$FILE.partial")
    mv "$FILE.partial" "$FILE"
    ;;
restore.*)
    on_primary -v "name=$DATABASE" <<<"select format('create database %I', :'name')
        where not exists (select from pg_database where datname = :'name') \gexec"
    pg_restore --clean --if-exists --single-transaction --dbname="$DATABASE" "$FILE"
    ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
