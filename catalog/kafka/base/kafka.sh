#!/usr/bin/env bash
# Usage: kafka.sh tool CLASS [ARGUMENT...]
# The manifest calls the other commands.
set -euo pipefail

# The namespace shop/eu is eu.shop in DNS.
workload=
for label in ${KELSON_NAMESPACE//\// }; do workload=.$label$workload; done
workload=$NAME$workload
domain=$workload.kelson-task.internal

libs=dist
[[ -d $libs ]] || libs=/opt/kafka/libs
class_path="data/classes:$libs/*:exporter/*"
java=(java/bin/java -cp "$class_path" -Dlog4j2.configurationFile=log4j2.properties -Dsun.net.inetaddr.negative.ttl=0)
short_lived=(-Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dlog.level=WARN)

# Members dial the first controller listener, and accept on all.
case $SECURITY in
'') controller_listeners=CONTROLLER ;;
accept) controller_listeners=CONTROLLER,QUORUM ;;
prefer) controller_listeners=QUORUM,CONTROLLER ;;
*) controller_listeners=QUORUM ;;
esac
if [[ $controller_listeners == QUORUM* ]]; then
    peer_protocol=SSL peer_listener=REPLICATION peer_port=9091 quorum_port=9090
else
    peer_protocol=PLAINTEXT peer_listener=INTERNAL peer_port=9094 quorum_port=9093
fi
copies=$((BROKERS < 3 ? BROKERS : 3))
if ((CONTROLLERS > 0)); then voter_group=controller voters=$CONTROLLERS; else voter_group=broker voters=$copies; fi

fail() { echo "$*" >&2 && exit 1; }

is_voter() { [[ $MEMBER == "$voter_group"-* ]] && ((ORDINAL < voters)); }

# Prints a check's reply, or the error.
check() { # SUBSET PATH
    (
        export LC_ALL=C
        exec 3<>"/dev/tcp/$1.$domain/9404" && printf 'GET %s HTTP/1.0\r\n\r\n' "$2" >&3 &&
            timeout 20 sed '1,/^\r$/d' <&3
    ) 2>&1 || true
}

# The option's value is also the certificate's directory.
key_stores() {
    [[ -z $SECURITY ]] || printf '%s\n' ssl.{key,trust}store.type=PEM \
        "ssl.keystore.location=$SECURITY/combined.pem" "ssl.truststore.location=$SECURITY/ca.crt"
}

write_admin_properties() {
    printf '%s\n' "bootstrap.servers=broker.$domain:$peer_port" "security.protocol=$peer_protocol" \
        "$(key_stores)" >"admin.$$"
    mv "admin.$$" admin.properties
}

tool() {
    local class=org.apache.kafka.tools.$1
    local connection=(--bootstrap-server "broker.$domain:$peer_port" --command-config admin.properties)
    write_admin_properties
    # Releases differ in which tools are still in the server's jar.
    if grep -qF "kafka/admin/$1.class" "$libs"/kafka_2*.jar; then class=kafka.admin.$1; fi
    case $1 in
    ClusterTool) "${java[@]}" "${short_lived[@]}" "$class" "${@:2}" "${connection[@]}" ;; # Its subcommand comes first.
    *) "${java[@]}" "${short_lived[@]}" "$class" "${connection[@]}" "${@:2}" ;;
    esac
}

operation() {
    write_admin_properties
    "${java[@]}" "${short_lived[@]}" Operations.java "$@"
}

listen() { # NAME PORT ADVERTISED
    bound+=,$1://$HOST:$2
    advertised+=,$1://$3
}

# Members address each other by name, which survives a change of node or host port.
listeners() {
    local bound='' advertised='' self=$MEMBER.$domain node=$KELSON_HOST_ADDRESS clients=PLAINTEXT
    [[ $SECURITY != require ]] || clients=SASL_SSL
    # The certificate has the node's IP address, but not its name.
    if [[ -n $SECURITY && $node == *[a-z]* && $node != *:* ]]; then read -r node _ < <(getent ahostsv4 "$node"); fi
    if [[ $MEMBER == broker-* ]]; then
        listen CLIENT "$PORT_KAFKA" "$node:$KELSON_HOST_PORT_KAFKA"
        listen INTERNAL "$PORT_INTERNAL" "$self:9094"
        if [[ -n $SECURITY ]]; then
            listen SECURE "$PORT_SECURE" "$node:$KELSON_HOST_PORT_SECURE"
            listen REPLICATION "$PORT_REPLICATION" "$self:9091"
        fi
        ((OUTSIDE_PORT == 0)) ||
            listen OUTSIDE "$PORT_OUTSIDE" "${OUTSIDE_HOST:-$workload.kelson.internal}:$((OUTSIDE_PORT + ORDINAL))"
        echo "inter.broker.listener.name=$peer_listener"
    fi
    if is_voter; then
        [[ $SECURITY == require ]] || listen CONTROLLER "$PORT_CONTROLLER" "$self:9093"
        [[ -z $SECURITY ]] || listen QUORUM "$PORT_QUORUM" "$self:9090"
    fi
    cat <<END
listeners=${bound#,}
advertised.listeners=${advertised#,}
controller.listener.names=$controller_listeners
listener.security.protocol.map=CLIENT:$clients,INTERNAL:$clients,OUTSIDE:$clients,SECURE:SASL_SSL,\
REPLICATION:SSL,QUORUM:SSL,CONTROLLER:PLAINTEXT
END
}

security() {
    key_stores
    [[ $SECURITY != require ]] || echo authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    cat <<END
ssl.engine.factory.class=Server\$ReloadingTls
listener.name.replication.ssl.client.auth=required
listener.name.quorum.ssl.client.auth=required
# The CA issues to all workloads. Without a default rule, Kafka disconnects the others.
ssl.principal.mapping.rules=RULE:^CN=${workload//./[.]}\$/admin/
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
super.users=User:admin
END
}

logins() {
    local escaped=${PASSWORD//\\/\\\\}
    escaped=${escaped//\"/\\\"}
    echo "KafkaServer {
        org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"${escaped//$'\n'/\\n}\";
        org.apache.kafka.common.security.scram.ScramLoginModule required;
    };"
}

properties() {
    local roles=${MEMBER%-*} quorum='' index
    for ((index = 0; index < voters; index++)); do quorum+=,$voter_group-$index.$domain:$quorum_port; done
    if is_voter; then
        [[ $roles == controller ]] || roles+=,controller
        # Also replaces this member's earlier voter, if that had another volume.
        echo controller.quorum.auto.join.enable=true
    fi
    listeners
    [[ -z $SECURITY ]] || security
    [[ -z ${KELSON_ZONE:-} ]] || echo "broker.rack=$KELSON_ZONE"
    cat - extra.properties <<END
node.id=$KELSON_SLOT
process.roles=$roles
controller.quorum.bootstrap.servers=${quorum#,}
# Cordoning has no effect on a relative path.
log.dirs=$PWD/data/log
log.cleaner.dedupe.buffer.size=$((heap * 1024 * 1024 / 16))
default.replication.factor=$copies
offsets.topic.replication.factor=$copies
transaction.state.log.replication.factor=$copies
share.coordinator.state.topic.replication.factor=$copies
# Kafka caps this at a topic's replication factor, so it also suits a single broker.
min.insync.replicas=2
END
}

# Hard links keep the segments that compaction or retention removes during the backup.
snapshot() {
    local entry attempt
    drop_snapshot
    mkdir data/partial
    for entry in data/log/*; do
        for attempt in {1..10}; do
            if [[ ! -e $entry ]] || cp -al "$entry" data/partial/; then break; fi
            ((attempt < 10)) || fail "cannot link $entry"
            rm -rf "data/partial/${entry##*/}"
        done
    done
    mv data/partial data/snapshot
}

drop_snapshot() {
    rm -rf data/partial
    if [[ -d data/snapshot ]]; then mv data/snapshot data/partial && rm -rf data/partial; fi
}

load_backup() {
    if [[ -d data/snapshot ]]; then rm -rf data/log && mv data/snapshot data/log; fi
    # Kafka then checks every segment, and rebuilds its indexes.
    rm -f data/log/{recovery-point-offset-checkpoint,cleaner-offset-checkpoint,.kafka_cleanshutdown}
    if ! is_voter; then
        rm -rf data/log/__cluster_metadata-0
    elif [[ $(check "$voter_group" /quorum) == ok ]]; then
        # With an old log, it could help to elect a leader that lacks committed records.
        echo "joining as a new voter, because the other controllers have a quorum" >&2
        sed -i '/^directory\.id=/d' data/log/meta.properties
        rm -rf data/log/__cluster_metadata-0
    fi
    sync -f data/
}

prepare_volume() {
    # Backups include `controllers` and exclude `original`. Volumes of package 1.0.0 have neither.
    if [[ -s data/controllers && ! -f data/original ]]; then load_backup; fi
    touch data/original
    drop_snapshot
    if [[ ! -s data/controllers ]]; then
        if [[ -d data/log ]]; then echo 0; else echo "$CONTROLLERS"; fi >data/controllers
    fi
    sync data/controllers data/
    # Under another quorum, a broker would delete its partitions as strays.
    [[ $(<data/controllers) == "$CONTROLLERS" ]] ||
        fail "this volume needs controllers=$(<data/controllers), not $CONTROLLERS: reinstall with that value"
}

compile() {
    ! cat Server.java ./*.lock | cmp -s - data/classes/sources || return 0
    rm -rf data/classes
    java/bin/javac "${short_lived[@]/#/-J}" -proc:none -cp "$class_path" -d data/classes Server.java
    sync data/classes/*
    cat Server.java ./*.lock >data/classes/sources
}

serve() {
    local heap=${MEMORY%[MG]i} quorum=--no-initial-controllers id options format=()
    [[ $MEMORY == *Mi ]] || heap=$((heap * 1024))
    heap=$((heap < 12288 ? heap / 2 : 6144))
    prepare_volume
    properties >server.properties
    write_admin_properties
    if [[ -n $SECURITY && $MEMBER == broker-* ]]; then
        (umask 077 && logins >jaas.conf)
        java+=(-Djava.security.auth.login.config=jaas.conf)
    fi
    if [[ ! -f data/log/meta.properties ]]; then
        if [[ $MEMBER == "$voter_group-0" && (-f data/creates-quorum || $voters == 1) ]]; then quorum=--standalone; fi
        id=$(md5sum <<<"$domain")
        format=(format --config server.properties --cluster-id "${id:0:21}A" "$quorum")
    fi
    compile
    read -ra options <<<"$JVM_OPTIONS"
    exec "${java[@]}" "-Xms${heap}m" "-Xmx${heap}m" -XX:+ExitOnOutOfMemoryError "${options[@]}" Server "${format[@]}"
}

drain() {
    if [[ ! $KEEP =~ ^[1-9][0-9]*$ ]] || ((KEEP < 3 || KEEP > BROKERS)); then
        fail "KEEP must be at least 3, and at most the number of brokers, $BROKERS"
    fi
    operation rebalance "$KEEP"
}

leave() { operation evacuate $((BROKERS < ORDINAL ? BROKERS : ORDINAL)); }

# Runs before each planned stop of a broker.
verify() {
    local reply
    reply=$(check "$MEMBER" /stoppable)
    # A broker of package 1.0.0 does not have the port.
    [[ $reply == ok || $reply == *"Connection refused"* ]] || fail "$MEMBER cannot stop yet: $reply"
}

finalize() {
    operation unregister "$BROKERS"
    tool FeatureCommand upgrade --release-version "${1%.*}"
}

case $1 in
serve | snapshot | drop_snapshot | leave | verify | tool) "$@" ;;
operate) if [[ -v KEEP ]]; then drain; else finalize "$2"; fi ;;
*) fail "unknown command: $1" ;;
esac
