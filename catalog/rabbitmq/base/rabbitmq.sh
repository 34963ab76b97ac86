#!/bin/sh
# Usage: rabbitmq.sh serve | ctl|queues|diagnostics ARGUMENT...
set -eu
umask 077
DOMAIN=$NAME.$(echo "$KELSON_NAMESPACE" | tr / '\n' | tac | paste -sd .).kelson-task.internal
modules=$PWD/data/modules/$(cat ./*.erl | sha256sum | cut -c1-16)
export DOMAIN PATH="$PWD/env/lib/rabbitmq/sbin:$PWD/env/bin:$PATH" LANG=C.UTF-8 HOME="$PWD"
export RABBITMQ_NODENAME="rabbit@$MEMBER.$DOMAIN" RABBITMQ_USE_LONGNAME=true RABBITMQ_DIST_PORT="$PORT_CLUSTER"
export RABBITMQ_CONFIG_FILE="$PWD/rabbitmq.conf" RABBITMQ_ENABLED_PLUGINS_FILE="$PWD/plugins"
export RABBITMQ_MNESIA_BASE="$PWD/data/rabbitmq" RABBITMQ_LOG_BASE="$PWD/log"
# A crash dump would hold the secrets. Schedulers stay unbound, since other tasks share the cores.
export ERL_CRASH_DUMP_BYTES=0 RABBITMQ_SCHEDULER_BIND_TYPE=u
export ERL_AFLAGS="+sbwt none +sbwtdcpu none +sbwtdio none"

if [ ! -d "$modules" ]; then
    rm -rf data/modules
    mkdir -p data/modules/new
    erlc -Werror -o data/modules/new ./*.erl
    sync data/modules/new/*
    mv data/modules/new "$modules"
fi

# These also reach the CLI, and the helper node of peer discovery.
ERL_AFLAGS="$ERL_AFLAGS -pa $modules -start_epmd false -epmd_module kelson_epmd -kernel erl_epmd_node_listen_port 25672"
ERL_AFLAGS="$ERL_AFLAGS -kernel net_ticktime 20 -kernel inet_dist_use_interface {$(echo "$HOST" | tr . ,)}"
distribution="-proto_dist inet_tls -ssl_dist_optfile $PWD/distribution.config"
export RABBITMQ_CTL_ERL_ARGS="$distribution"
# Erlang looks for renewed certificates at this interval.
export RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="$distribution -ssl ssl_pem_cache_clean 3000"

listeners() {
    if [ "$TLS" = true ]; then
        scheme=ssl
        echo "listeners.tcp = none"
        for key in ssl_options management.ssl; do
            echo "$key.certfile = $PWD/tls/tls.crt"
            echo "$key.keyfile = $PWD/tls/tls.key"
        done
    else
        scheme=tcp
    fi
    echo "listeners.$scheme.1 = $HOST:$PORT_AMQP"
    echo "management.$scheme.ip = $HOST"
    echo "management.$scheme.port = $PORT_MANAGEMENT"
}

configure() {
    bytes=$(numfmt --from=auto "$MEMORY")
    tls="{certfile, \"$PWD/tls/tls.crt\"}, {keyfile, \"$PWD/tls/tls.key\"}, {cacertfile, \"$PWD/tls/ca.crt\"}, {verify, verify_peer}"
    echo "[{server, [$tls, {fail_if_no_peer_cert, true}]}, {client, [$tls]}]." >distribution.config
    echo "[rabbitmq_management,rabbitmq_prometheus${PLUGINS:+,$PLUGINS}]." >plugins
    cat - extra.conf >rabbitmq.conf <<END
$(listeners)
prometheus.tcp.ip = $HOST
prometheus.tcp.port = $PORT_METRICS
log.console = true
log.console.use_colors = off
log.file = false
log.connection.level = warning
cluster_name = $NAME
cluster_formation.peer_discovery_backend = kelson_member
default_user = admin
anonymous_login_user = none
default_queue_type = $QUEUE_TYPE
queue_leader_locator = balanced
quorum_queue.initial_cluster_size = $REPLICAS
quorum_queue.continuous_membership_reconciliation.enabled = true
quorum_queue.continuous_membership_reconciliation.target_group_size = $REPLICAS
total_memory_available_override_value = $bytes
raft.wal_max_size_bytes = $((bytes / 8))
disk_free_limit.absolute = $((bytes / 2))
END
}

command=$1
shift
case $command in
serve)
    configure
    RABBITMQ_BOOT_MODULE=kelson_member exec rabbitmq-server
    ;;
ctl) exec rabbitmqctl "$@" ;;
queues | diagnostics) exec "rabbitmq-$command" "$@" ;;
*) echo "unknown command: $command" >&2 && exit 2 ;;
esac
