#!/usr/bin/env bash
# A server without Patroni, whose role Stateful assigns.
# Usage: standalone.sh init | serve | ready | healthy
# shellcheck source=/dev/null
. ./postgresql.sh
if [[ $1 == init || $1 == serve ]] && [[ ! -v WAS_ROOT ]]; then
    configure
    drop_root "$@"
fi

# Seconds for which commits wait for a missing standby. By then Kelson no longer promotes it.
DROP_AFTER=50
standby=member$ORDINAL

serve() {
    use_major "$(<"$PGDATA/PG_VERSION")"
    echo "$PRIMARY_EPOCH" >data/epoch
    exec postgres -h "$HOST" -p "$PORT_SQL" -c config_file="$PWD/postgresql.conf" \
        -c hba_file="$PWD/hba.conf" -c ident_file="$PGDATA/pg_ident.conf" "$@"
}

# Makes commits wait for every standby that has streamed. Ordinals below AWAITED_MEMBERS are never
# dropped: a primary that is not fenced may be the one that is cut off, and about to be replaced.
track_standbys() {
    local -A missed=()
    local current streaming name wanted
    until current=$(sql -c 'show synchronous_standby_names' 2>/dev/null); do sleep 0.2; done
    for name in ${current//[(),]/ }; do [[ $name != member* ]] || missed[$name]=0; done
    while sleep 1; do
        streaming=$(sql -c "select application_name from pg_stat_replication
            where state = 'streaming' and application_name ~ '^member\d+$'") || continue
        for name in $streaming; do missed[$name]=0; done
        wanted=
        for name in "${!missed[@]}"; do
            if ((${name#member} < AWAITED_MEMBERS || missed[$name]++ < DROP_AFTER)); then
                wanted+=,$name
            else
                unset "missed[$name]"
            fi
        done
        wanted=${wanted:+${#missed[@]} (${wanted#,})}
        if [[ $wanted != "$current" ]] &&
            sql -o /dev/null -c "alter system set synchronous_standby_names = '$wanted'" -c 'select pg_reload_conf()'; then
            current=$wanted
        fi
    done
}

# Undoes commits that an earlier primary never acknowledged. If the timelines have the same number,
# pg_rewind assumes a common history, which a forced promotion can break.
rewind() {
    rm -f data/epoch "$PGDATA/standby.signal"
    LC_ALL=C pg_rewind --target-pgdata="$PGDATA" --config-file="$PWD/postgresql.conf" \
        --source-server="host=$PGHOST port=$PGPORT" 2>&1 | tee rewind.log &&
        ! grep -q 'same timeline' rewind.log
}

# A standby does not start with lower limits than its primary's.
inherit_limits() {
    local name value
    on_primary -F ' ' -c "select name, setting from pg_settings where name in ('max_connections',
        'max_prepared_transactions', 'max_locks_per_transaction', 'max_wal_senders', 'max_worker_processes')" |
        cat - <(recorded_limits "$PGDATA") | sort -k 2n | while read -r name value; do
        ((value <= $(postgres -C "$name" -c config_file="$PWD/postgresql.conf"))) || echo "--$name=$value"
    done
}

# A server that is being created, upgraded or recovered refuses connections at once.
check_responds() {
    [[ $(LC_ALL=C PGCONNECT_TIMEOUT=15 sql -c '' 2>&1) != *'timeout expired'* ]] || fail "the server hangs"
}

case $1.$ROLE in
init.primary)
    [[ -d $PGDATA || -d data/upgraded ]] || create
    ;;
serve.primary)
    [[ ! -d data/upgraded ]] || switch_to data/upgraded
    [[ -d $PGDATA || ! -f data/dump.sql ]] || create
    # Only one task mounts the volume, so the process in this file has ended.
    rm -f "$PGDATA/postmaster.pid"
    major=$(<"$PGDATA/PG_VERSION")
    (use_major "$major")
    if [[ -f $PGDATA/standby.signal ]]; then
        # No standby of a new primary can be promoted yet, so commits need not wait for one.
        sed -i /^synchronous_standby_names/d "$PGDATA/postgresql.auto.conf"
        (until pg_ctl promote --silent 2>/dev/null || [[ ! -f $PGDATA/standby.signal ]]; do sleep 0.2; done &)
    elif [[ $major != $(major_of postgres) ]] && bash postgresql.sh upgrade; then
        switch_to data/upgraded
    fi
    # The socket exists only until the password works.
    socket=$(mktemp -dp /tmp)
    sed -i '1i local all kelson trust' hba.conf
    ({ trap 'rm -rf "$socket"' EXIT && await_internal_password "$socket"; } &)
    (track_standbys &)
    serve -c unix_socket_directories="$socket"
    ;;
serve.follower)
    rm -rf "$PGDATA/postmaster.pid" data/upgraded
    major=$(primary_major)
    use_major "$major"
    if [[ ! -f data/epoch || $(<"$PGDATA/PG_VERSION") != "$major" ]] ||
        { [[ $(<data/epoch) != "$PRIMARY_EPOCH" ]] && ! rewind; } || is_left_behind; then
        copy_primary
    fi
    mapfile -t limits < <(inherit_limits)
    touch "$PGDATA/standby.signal"
    serve "${limits[@]}" -c primary_conninfo="host=$PGHOST port=$PGPORT user=kelson application_name=$standby"
    ;;
ready.primary)
    [[ $(sql -c 'select pg_is_in_recovery()') == f ]]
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
healthy.primary) check_responds ;;
healthy.follower)
    check_responds
    # A restart takes a new copy.
    if [[ $(sql -c 'select count(*) from pg_stat_wal_receiver' 2>/dev/null) == 0 ]] && major=$(primary_major); then
        [[ $major == "$(<"$PGDATA/PG_VERSION")" ]] || fail "the primary has another major version"
        use_major "$major"
        ! is_left_behind || fail "the primary has removed WAL that this standby needs"
    fi
    ;;
*) fail "unknown command: $1" ;;
esac
