#!/usr/bin/env bash
# The entry points of the production profile.
# Usage: patroni.sh serve | role | prepare | converge | switchover | ctl ARGUMENT... | backups
# PostgreSQL and cluster/archive.py call archive, fetch and replay.
# shellcheck source=/dev/null
. ./postgresql.sh

ZONE=$(zone)
export ZONE PYTHONPATH=$PWD/lib:$PWD/pypi PYTHONUNBUFFERED=1 PYTHONNOUSERSITE=1
export PGHOST=primary.$NAME.$ZONE.kelson-task.internal PGPORT=5432
python=$PWD/python/bin/python3

# Patroni's API shares etcd's CA, because access to either controls the cluster.
issue_patroni_certificate() {
    issue_certificate etcd-ca.pem patroni
    openssl x509 -in etcd-ca.pem -out etcd-ca.crt
}

# Only a password that is new to this volume is set. Otherwise a member that restarts with the old
# one during a rotation would undo it.
adopt_internal_password() {
    local hash
    hash=$(openssl passwd -6 -salt "$MEMBER" -stdin <<<"$PGPASSWORD")
    [[ $hash != "$(cat data/internal-password.hash 2>/dev/null)" ]] || return 0
    await_internal_password "$(<socket-directory)"
    (umask 077 && echo "$hash" >data/internal-password.hash)
}

case $1 in
serve)
    if [[ ! -v WAS_ROOT ]]; then
        configure
        issue_patroni_certificate
        drop_root "$@"
    fi
    mktemp -dp /tmp >socket-directory
    sed -i '1i local all,replication kelson trust' hba.conf
    # Python caches bytecode only in a writable copy, and Barman starts for each WAL segment.
    mkdir -p lib
    cp -r --no-preserve=mode pypi/{barman,patroni} lib/
    (adopt_internal_password &)
    exec "$python" cluster/server.py
    ;;
role)
    while :; do
        started=$SECONDS
        [[ ! -s socket-directory ]] || on_primary -h "$(<socket-directory)" -p "$PORT_SQL" 2>/dev/null <<'END' || true
set log_statement = none; set log_min_duration_statement = -1;
select case when pg_is_in_recovery() then 'follower'
    else 'primary ' || ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int end \watch 0.25
END
        # A terminated session does not end the role, so reconnect first.
        ((SECONDS == started)) || ! pg_isready -q -t 1 -h "$(cat socket-directory)" -p "$PORT_SQL" || continue
        echo none
        sleep 0.5
    done
    ;;
prepare)
    # The primary must accept a rotated internal password before a standby restarts with it. Other
    # errors are ignored, because the update may be the fix for a primary that is down.
    if [[ $(LC_ALL=C on_primary -c '' 2>&1) == *'password authentication failed'* ]]; then
        export INTERNAL=$PGPASSWORD
        PGUSER=postgres PGPASSWORD=$PASSWORD set_internal_password ||
            fail "rotate the secrets internal and password in separate commits"
    fi
    ;;
converge | switchover)
    issue_patroni_certificate
    exec "$python" cluster/tasks.py "$1"
    ;;
ctl) exec "$python" -c 'from patroni.ctl import ctl; ctl(prog_name="patronictl")' -c patroni.json "${@:2}" ;;
backups) exec "$python" cluster/archive.py list ;;
archive)
    # A standby uploads what its primary has not, so that a failover leaves no gap in the archive.
    for _ in 1 2 3 4 5; do
        [[ -f $PGDATA/standby.signal ]] || break
        last=$(on_primary -c 'select last_archived_wal from pg_stat_archiver') || break
        [[ ${#last} -lt 24 || $last < ${2##*/} ]] || exit 0
        sleep 1
    done
    exec "$python" cluster/archive.py push "$PGDATA/$2"
    ;;
fetch)
    # PostgreSQL takes any status up to 125 for the end of the archive, and would promote.
    "$python" cluster/archive.py fetch "$2" "$PWD/data/new/$3" || exit $(($? == 100 ? 1 : 255))
    ;;
replay)
    rm -f data/new/standby.signal
    touch data/new/recovery.signal
    chmod 700 data/new
    # shellcheck disable=SC2016 # The server's shell expands it.
    with_private_server data/new set_internal_password --hot_standby=off --recovery_target_action=promote \
        --restore_command='cd "$TASK_DIRECTORY" && bash patroni.sh fetch %f %p' "${@:2}"
    switch_to data/new
    ;;
*) fail "unknown command: $1" ;;
esac
