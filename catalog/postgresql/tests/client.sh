#!/usr/bin/env bash
# Writes rows through the primary's name, and checks that every acknowledged one can be read.
set -euo pipefail
zone=$(tr / "\n" <<<"$KELSON_NAMESPACE" | tac | paste -sd .)
export PGHOST=primary.$NAME.$zone.kelson-task.internal PGUSER=postgres PGCONNECT_TIMEOUT=3
acknowledged=$SCRATCH/acknowledged

sql() { dist/bin/psql -XAtq -v ON_ERROR_STOP=1 -c "$1"; }
insert() { sql 'insert into orders default values returning id' >>"$acknowledged"; }
expect() { [[ $1 == "$2" ]] || { echo "expected '$2', got '$1'" && exit 1; }; }

case $1 in
create)
    sql 'create table orders (id uuid primary key default gen_random_uuid())'
    if PGPASSWORD=wrong sql 'select 1'; then echo "a wrong password was accepted" && exit 1; fi
    ;;
write) until insert; do sleep 0.5; done ;;
keep-writing) until [[ -f $SCRATCH/stop ]]; do insert || true; sleep 0.2; done ;;
verify)
    test -s "$acknowledged"
    sort "$acknowledged" >expected
    sql 'select id from orders' | sort >found
    expect "$(comm -23 expected found)" ""
    expect "$(sql 'show server_version')" "$VERSION"
    echo "all $(wc -l <expected) acknowledged rows were read"
    ;;
sql) sql "$2" ;;
is) expect "$(sql "$2")" "$3" ;;
standbys) until [[ $(sql "select count(*) from pg_stat_replication where sync_state = '$2'") == "$3" ]]; do sleep 0.5; done ;;
plaintext-login) PGSSLMODE=disable sql 'select 1' ;;
login) PGUSER=$2 PGPASSWORD=$3 PGDATABASE=postgres sql 'select 1' ;;
application)
    unset PGPASSWORD
    PGSSLROOTCERT=${CERTIFICATES:-.}/ca.crt dist/bin/psql -XAtq -v ON_ERROR_STOP=1 "${URL/%require/verify-full}" \
        -c 'create table if not exists carts (id int)' -c 'insert into carts values (1)' \
        -c "select count(*), current_setting('is_superuser') from carts" >found
    expect "$(<found)" "$2|off"
    ;;
read-only) expect "$(PGHOST=followers.${PGHOST#*.} sql 'select pg_is_in_recovery()')" t ;;
plaintext) { PGSSLMODE=disable sql 'select 1' || true; } 2>&1 | grep 'pg_hba.conf rejects' ;;
metric)
    scrape() { printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && cat <&3; } 3<>"/dev/tcp/$PGHOST/9187"
    until scrape | grep -E "$2"; do sleep 1; done
    ;;
mark) sql 'select now()' >"$SCRATCH/time" ;;
archived)
    segment=$(sql 'select pg_walfile_name(pg_switch_wal())')
    until [[ $(sql "select last_archived_wal >= '$segment' from pg_stat_archiver") == t ]]; do sleep 0.5; done
    ;;
erase) sql 'drop table orders' ;;
*) exit 2 ;;
esac
