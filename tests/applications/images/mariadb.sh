#!/bin/sh -e
useradd -rU -u 999 mysql
install -d -o mysql -g mysql /var/lib/mysql /run/mysqld
cat >/entrypoint <<'END'
#!/bin/sh -e
[ "$(id -u)" != 0 ] || exec setpriv --reuid mysql --regid mysql --init-groups "$0" "$@"
if [ ! -d /var/lib/mysql/mysql ]; then
    mariadb-install-db --datadir=/var/lib/mysql --skip-test-db --skip-name-resolve
    mariadbd --bootstrap <<SQL
FLUSH PRIVILEGES;
CREATE DATABASE $MARIADB_DATABASE;
GRANT ALL ON $MARIADB_DATABASE.* TO $MARIADB_USER IDENTIFIED BY '$(cat "$MARIADB_PASSWORD_FILE")';
SQL
fi
exec "$@"
END
