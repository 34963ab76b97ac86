#!/usr/bin/env bash
# Usage: kafka.sh serve | ready | drain | verify | finalize VERSION | tool CLASS [ARGUMENT...]
set -euo pipefail

# The namespace shop/eu is eu.shop in DNS.
domain=kelson-task.internal
for label in ${KELSON_NAMESPACE//\// }; do domain=$label.$domain; done
domain=$NAME.$domain

libs=dist
[[ -d $libs ]] || libs=/opt/kafka/libs
java=(java -cp "$libs/*" -Dlog4j2.configurationFile=log4j2.properties -Dsun.net.inetaddr.negative.ttl=0)
short_lived=("${java[@]}" -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dlog.level=WARN)
bootstrap=(--bootstrap-server "broker.$domain:9094")

fail() { echo "$*" >&2 && exit 1; }

tool() {
    local class=org.apache.kafka.tools.$1
    # Releases differ in which tools are still in the server's jar.
    if grep -qF "kafka/admin/$1.class" "$libs"/kafka_2*.jar; then class=kafka.admin.$1; fi
    case $1 in
    ClusterTool) "${short_lived[@]}" "$class" "${@:2}" "${bootstrap[@]}" ;; # Its subcommand comes first.
    *) "${short_lived[@]}" "$class" "${bootstrap[@]}" "${@:2}" ;;
    esac
}

# Controllers address each other by member name, which survives a change of node or host port.
properties() {
    local copies=$((BROKERS < 3 ? BROKERS : 3)) self=$MEMBER.$domain quorum='' index
    local roles=broker listeners=CLIENT://$HOST:$PORT_KAFKA,INTERNAL://$HOST:$PORT_INTERNAL
    local advertised=CLIENT://$KELSON_HOST_ADDRESS:$KELSON_HOST_PORT_KAFKA,INTERNAL://$self:9094
    for ((index = 0; index < copies; index++)); do quorum+=,broker-$index.$domain:9093; done
    if ((ORDINAL < 3)); then
        roles+=,controller
        listeners+=,CONTROLLER://$HOST:$PORT_CONTROLLER
        advertised+=,CONTROLLER://$self:9093
        # Also replaces this member's earlier voter, if that had another volume.
        echo controller.quorum.auto.join.enable=true
    fi
    cat - extra.properties <<END
node.id=$ORDINAL
process.roles=$roles
listeners=$listeners
advertised.listeners=$advertised
listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=INTERNAL
controller.listener.names=CONTROLLER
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

serve() {
    local heap=${MEMORY%[MG]i} quorum=--no-initial-controllers id options
    [[ $MEMORY == *Mi ]] || heap=$((heap * 1024))
    heap=$((heap < 12288 ? heap / 2 : 6144))
    properties >server.properties
    if [[ ! -f data/log/meta.properties ]]; then
        if [[ -f data/creates-quorum ]] || ((BROKERS == 1)); then quorum=--standalone; fi
        id=$(md5sum <<<"$domain")
        "${short_lived[@]}" kafka.tools.StorageTool format --config server.properties \
            --cluster-id "${id:0:21}A" "$quorum"
    fi
    rm -f data/creates-quorum
    read -ra options <<<"$JVM_OPTIONS"
    exec "${java[@]}" "-Xms${heap}m" "-Xmx${heap}m" -XX:+ExitOnOutOfMemoryError "${options[@]}" \
        kafka.Kafka server.properties
}

# A broker must catch up once after its start. Later, a reassignment would make every receiving
# broker unready, and take the bootstrap address down.
ready() {
    local a b c d caught_up=0
    [[ ! -f caught-up ]] || caught_up=1
    exec 3<>"/dev/tcp/$HOST/$PORT_KAFKA"
    # Length 14, Metadata version 1, correlation ID 0, no client ID, all topics.
    printf '\0\0\0\16\0\3\0\1\0\0\0\0\377\377\377\377\377\377' >&3
    read -r a b c d < <(dd bs=1 count=4 <&3 2>/dev/null | od -An -tu1)
    head -c $((a << 24 | b << 16 | c << 8 | d)) <&3 | od -An -v -tu1 |
        awk -v "id=$ORDINAL" -v "caught_up=$caught_up" -f in-sync.awk
    touch caught-up
}

# Fails with the advice $2 if a broker with an ID of $1 or more has a replica.
check_replicas() {
    local stranded
    stranded=$(tool TopicCommand --describe | awk -v "count=$1" '
        $1 == "Topic:" && $3 == "Partition:" {
            for (field = 5; field < NF && $field != "Replicas:"; field++) continue
            for (left = split($(field + 1), ids, ","); left > 0; left--)
                if (ids[left] + 0 >= count) { printf " %s-%s", $2, $4; break }
        }')
    [[ -z $stranded ]] || fail "partitions with replicas on broker $1 or higher:$stranded"$'\n'"$2"
}

# Prints the controller's error code for a topic with $1 replicas, without creating the topic.
probe_placement() {
    {
        # Length 47, CreateTopics version 2, correlation ID 0, no client ID, one topic, one partition.
        printf '\0\0\0\57\0\23\0\2\0\0\0\0\377\377\0\0\0\1\0\14kelson-probe\0\0\0\1' >&3
        printf '\0%b' "\\0$(printf %o "$1")" >&3
        # No assignments, no configuration, a timeout of 10 s, validate only.
        printf '\0\0\0\0\0\0\0\0\0\0\47\20\1' >&3
        timeout 15 head -c 32 <&3 | od -An -j30 -tu1 | awk '{ print $1 * 256 + $2 }'
    } 3<>"/dev/tcp/broker.$domain/9094"
}

# Brokers report cordoning in their heartbeats, so the controller applies it after a delay.
await_cordon() {
    local deadline=$((SECONDS + 60)) invalid_replication_factor=38 codes
    until
        codes="$(probe_placement "$KEEP"),$(probe_placement $((KEEP + 1)))" || true
        [[ $codes == "0,$invalid_replication_factor" ]]
    do
        ((SECONDS < deadline)) || fail "the controller does not limit new partitions to $KEEP brokers:" \
            "the error codes for $KEEP and $((KEEP + 1)) replicas are $codes, not 0,$invalid_replication_factor"
        sleep 1
    done
}

# Keeps new partitions off all but the first KEEP brokers.
cordon() {
    local cordoned id alter=(ConfigCommand --alter --entity-type brokers --entity-name)
    cordoned=$(tool ConfigCommand --describe --entity-type brokers |
        awk '/configs for/ { id = $5 } $1 ~ /^cordoned\.log\.dirs=/ { printf " %s ", id }')
    for ((id = 0; id < BROKERS; id++)); do
        if ((id >= KEEP)); then
            tool "${alter[@]}" "$id" --add-config 'cordoned.log.dirs=*'
        elif [[ $cordoned == *" $id "* ]]; then
            tool "${alter[@]}" "$id" --delete-config cordoned.log.dirs
        fi
    done
}

reassign() { tool reassign.ReassignPartitionsCommand "$@"; }

await_reassignments() {
    until [[ $(reassign --list) == "No partition reassignments found"* ]]; do sleep 5; done
}

# Moves all partitions to the first KEEP brokers.
drain() {
    local topics
    if [[ ! $KEEP =~ ^[1-9][0-9]*$ ]] || ((KEEP < 3 || KEEP > BROKERS)); then
        fail "KEEP must be at least 3, for the controller quorum, and at most the number of brokers, $BROKERS"
    fi
    cordon
    await_cordon
    # --generate would count replicas that are being added, and raise the replication factor.
    await_reassignments
    topics=$(tool TopicCommand --list | sed -n 's/..*/{"topic": "&"}/p' | paste -sd, -)
    if [[ -n $topics ]]; then
        echo "{\"version\": 1, \"topics\": [$topics]}" >topics.json
        reassign --generate --topics-to-move-json-file topics.json \
            --broker-list "$(seq -s, 0 $((KEEP - 1)))" | grep '^{' | tail -n 1 >moves.json
        reassign --execute --additional --reassignment-json-file moves.json
        await_reassignments
    fi
    check_replicas "$KEEP" "the next attempt moves them"
}

# Checks that the removed brokers had no replicas, and unregisters them. A stale registration
# would block `finalize`.
verify() {
    local removed id
    check_replicas "$BROKERS" "raise brokers again, keep the volumes, and run the plan drain"
    removed=$(tool ClusterTool list-endpoints --include-fenced-brokers |
        awk -v "count=$BROKERS" '$1 ~ /^[0-9]+$/ && $1 >= count { print $1 }')
    for id in $removed; do tool ClusterTool unregister --id "$id"; done
}

case $1 in
serve) serve ;;
ready) ready ;;
drain) drain ;;
verify) verify ;;
finalize) tool FeatureCommand upgrade --release-version "${2%.*}" ;;
tool) tool "${@:2}" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
