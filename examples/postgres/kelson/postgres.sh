# What the tasks of postgres.yaml run. Kelson says who is the primary: ROLE, PRIMARY_HOST,
# PRIMARY_PORT_SQL, and PRIMARY_EPOCH, which is another with each promotion.
set -eu

# PostgreSQL refuses root. Under an agent that is root it runs as nobody, with the one capability
# that lets it into the agent's directories. That is no protection: give the agent a user.
if [ "$(id -u)" = 0 ]; then
    exec setpriv --reuid=65534 --regid=65534 --clear-groups --securebits=+no_setuid_fixup \
        --inh-caps=+dac_override --ambient-caps=+dac_override sh "$0" "$@"
fi

# Debian keeps the server's programs off PATH.
for programs in /usr/lib/postgresql/*/bin; do PATH=$PATH:$programs; done
export PGDATA="$PWD/data/cluster" PGUSER=postgres
if [ -n "$PRIMARY_HOST" ]; then export PGHOST="$PRIMARY_HOST" PGPORT="$PRIMARY_PORT_SQL"; fi

serve() {
    # No other task has the volume, so whoever has left this is dead.
    rm -f "$PGDATA/postmaster.pid"
    exec postgres -c config_file="$PWD/postgresql.conf" -c hba_file="$PWD/pg_hba.conf" \
        -c ident_file="$PGDATA/pg_ident.conf" "$@"
}

# Whether the primary has dropped log that this copy may need. Names begin with a timeline.
is_left_behind() {
    needed=$(LC_ALL=C pg_controldata | sed -n 's/.*REDO WAL file: *[0-9A-F]\{8\}//p')
    test "$(psql -Atc "select min(substr(name, 9)) > '$needed' from pg_ls_waldir()
        where name ~ '^[0-9A-F]{24}\$'")" = t
}

case "$1.$ROLE" in
init.primary)
    # Whole or not at all, and never over data.
    if [ ! -d "$PGDATA" ]; then
        rm -rf data/new
        initdb --pgdata=data/new --username=postgres --auth=trust --encoding=UTF8 --no-locale
        mv data/new "$PGDATA"
    fi
    ;;
serve.primary)
    if [ -f "$PGDATA/standby.signal" ]; then
        rm -f "$PGDATA/postmaster.pid"
        until pg_ctl promote --silent 2>/dev/null || [ ! -f "$PGDATA/standby.signal" ]; do
            sleep 0.2
        done &
    fi
    serve
    ;;
serve.follower)
    # What it has under an earlier primary may hold commits that nobody was told of.
    if [ "$(cat data/epoch 2>/dev/null)" != "$PRIMARY_EPOCH" ] || is_left_behind; then
        rm -rf data/new data/epoch
        pg_basebackup --pgdata=data/new --checkpoint=fast
        touch data/new/standby.signal
        rm -rf "$PGDATA"
        mv data/new "$PGDATA"
        echo "$PRIMARY_EPOCH" >data/epoch
    fi
    serve -c primary_conninfo="host=$PGHOST port=$PGPORT user=postgres application_name=standby"
    ;;
ready.primary)
    test "$(psql -h "$HOST" -p "$PORT_SQL" -Atc 'select pg_is_in_recovery()')" = f
    ;;
ready.follower)
    # It follows, and the primary waits for it with each commit: only then may it be promoted.
    test "$(psql -h "$HOST" -p "$PORT_SQL" -Atc 'select status from pg_stat_wal_receiver')" = streaming
    test "$(psql -Atc "select state from pg_stat_replication where sync_state = 'sync'")" = streaming
    ;;
dump.*)
    exec pg_dump --format=custom --file="$FILE" --dbname="$DATABASE"
    ;;
load.*)
    exec pg_restore --clean --if-exists --single-transaction --dbname="$DATABASE" "$FILE"
    ;;
esac
