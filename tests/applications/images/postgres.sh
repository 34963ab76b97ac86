#!/bin/sh -e
useradd -rU -u 999 postgres
install -d -m 700 -o postgres -g postgres /var/lib/postgresql/data /run/postgresql
ln -sf /usr/lib/postgresql/*/bin/* /usr/bin/
cat >/entrypoint <<'END'
#!/bin/bash -e
[ "$(id -u)" != 0 ] || exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
export PGDATA=/var/lib/postgresql/data
if [ ! -f $PGDATA/PG_VERSION ]; then
    initdb -E UTF8 -U "$POSTGRES_USER" --pwfile <(echo "$POSTGRES_PASSWORD")
    echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
    echo "CREATE DATABASE $POSTGRES_DB" | postgres --single postgres
fi
exec "$@" -h '*'
END
