#!/bin/sh
# Usage: mariadb.sh serve | sql [ARGUMENT...] | backup | bootstrap | initialize | restore
set -eu
umask 077
usr=$PWD/debian/usr
export PATH="$usr/sbin:$usr/bin:$PWD/debian/bin:$PATH"
export LD_LIBRARY_PATH="$usr/lib/x86_64-linux-gnu:$PWD/debian/lib/x86_64-linux-gnu"
defaults=--defaults-file=$PWD/my.cnf

# Galera accepts any certificate of its CA, so the workload CA would admit every workload.
issue_certificate() {
    openssl x509 -in ca.pem -out ca.crt
    openssl req -config /dev/null -x509 -CA ca.pem -CAkey ca.pem -days 3650 -subj "/CN=$MEMBER" \
        -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout member.key -out member.crt \
        -addext extendedKeyUsage=serverAuth,clientAuth
}

# The chain is member, ca, root-ca, and both CAs are trusted. So old and new members accept each
# other while one CA is rotated. The root is signed again to lift its path length of 0.
cross_sign() {
    echo basicConstraints=critical,CA:true >root.ext
    openssl x509 -in root-ca.pem -key root-ca.pem -preserve_dates -extfile root.ext >>ca.crt
    openssl x509 -in ca.pem -CA root-ca.pem -CAkey root-ca.pem -preserve_dates >>member.crt
}

configure() {
    # The task's directory can be too long for a socket's path.
    [ -d socket ] || ln -sfn "$(mktemp -d /tmp/mariadb.XXXXXXXX)" socket
    pool=$(($(numfmt --from=auto "$MEMORY") / 3145728))M
    provider="gmcast.listen_addr=ssl://$HOST:$PORT_GALERA;pc.recovery=false"
    provider="$provider;ist.recv_addr=$KELSON_HOST_ADDRESS:$PORT_IST;ist.recv_bind=$HOST:$PORT_IST"
    provider="$provider;socket.ssl=yes;socket.ssl_ca=$PWD/ca.crt;socket.ssl_cert=$PWD/member.crt;socket.ssl_key=$PWD/member.key"
    cat - extra.cnf >my.cnf <<END
[client]
user = root
socket = $(readlink socket)/sql

[sst]
encrypt = 4
tca = $PWD/ca.crt
tcert = $PWD/member.crt
tkey = $PWD/member.key
sockopt = keepalive,keepidle=10,keepintvl=5,keepcnt=4
sst-log-archive = 0
progress = none

[mysqld]
$([ "$(id -u)" != 0 ] || echo user = root)
basedir = $usr
plugin_dir = $usr/lib/mysql/plugin
lc_messages_dir = $usr/share/mysql
datadir = $PWD/data/mysql
socket = $(readlink socket)/sql
pid_file = $PWD/mariadb.pid
secure_file_priv = $PWD/data/files
bind_address = $HOST
port = $PORT_SQL
# Otherwise 127.0.0.1 would count as localhost.
skip_name_resolve
ssl_cert = $PWD/tls/tls.crt
ssl_key = $PWD/tls/tls.key
ssl_ca = $PWD/tls/ca.crt
require_secure_transport = $REQUIRE_TLS
character_set_server = utf8mb4
innodb_buffer_pool_size = $pool
innodb_autoinc_lock_mode = 2
# Writes to other engines would not be replicated.
enforce_storage_engine = InnoDB
binlog_format = ROW
wsrep_on = ON
wsrep_provider = $usr/lib/galera/libgalera_smm.so
wsrep_provider_options = "$provider${GALERA_OPTIONS:+;$GALERA_OPTIONS}"
wsrep_node_name = $MEMBER
wsrep_node_address = $KELSON_HOST_ADDRESS:$PORT_GALERA
wsrep_sst_method = mariabackup
wsrep_sst_auth = root:
wsrep_sst_receive_address = $KELSON_HOST_ADDRESS:$PORT_SST
wsrep_slave_threads = 4
wsrep_sync_wait = 1
END
}

# The data directory appears only when it is complete.
begin() { rm -rf data/new && mkdir data/new; }
finish() { sync -f data/new && mv -T data/new data/mysql; }

command=$1
shift
case $command in
serve)
    mkdir -p data/files
    issue_certificate
    cross_sign
    configure
    PYTHONPATH=lib exec python/bin/python3 -u member.py
    ;;
initialize)
    begin
    mariadb-install-db --no-defaults --basedir="$usr" --datadir="$PWD/data/new" --skip-test-db --skip-name-resolve \
        --auth-root-socket-user=root --extra-file="$PWD/initialize.sql" >initialize.log || { cat initialize.log && exit 1; }
    finish
    ;;
restore)
    if [ ! -d data/mysql ]; then
        begin
        mbstream -x -C data/new <data/backup.mbstream
        mariadb-backup --no-defaults --prepare --target-dir="$PWD/data/new"
        finish
    fi
    rm data/backup.mbstream
    ;;
backup) exec mariadb-backup "$defaults" --backup --user=root --stream=mbstream --target-dir="$PWD/backup" ;;
sql) exec mariadb "$defaults" "$@" ;;
bootstrap) touch bootstrap ;;
*) echo "unknown command: $command" >&2 && exit 2 ;;
esac
