#!/usr/bin/env bash
# Usage: zookeeper.sh serve | ready | status | cli [COMMAND...]
set -euo pipefail

# The namespace shop/eu is eu.shop in DNS.
domain=kelson-task.internal
for label in ${KELSON_NAMESPACE//\// }; do domain=$label.$domain; done
domain=$NAME.$domain

libs=(dist)
[[ -d dist ]] || libs=(/apache-zookeeper-*/lib)
java=(java -cp "${libs[0]}/*" -Dsun.net.inetaddr.negative.ttl=0 -Dzookeeper.sasl.client=false)

# A server binds the address in its own line. Its peers' names survive a change of node or host port.
configuration() {
    local index
    for ((index = 0; SERVERS > 1 && index < SERVERS; index++)); do
        if ((index == ORDINAL)); then
            echo "server.$((index + 1))=$HOST:$PORT_QUORUM:$PORT_ELECTION"
        else
            echo "server.$((index + 1))=server-$index.$domain:2888:3888"
        fi
    done
    cat - extra.cfg <<END
dataDir=$PWD/data
clientPortAddress=$HOST
clientPort=$PORT_CLIENT
tickTime=2000
initLimit=15
syncLimit=5
autopurge.purgeInterval=1
admin.enableServer=false
4lw.commands.whitelist=srvr,mntr,ruok
# All clients of a node share its address.
maxClientCnxns=0
END
}

serve() {
    local heap=${MEMORY%[MG]i} options
    [[ $MEMORY == *Mi ]] || heap=$((heap * 1024))
    read -ra options <<<"$JVM_OPTIONS"
    if ((SERVERS > 1)); then options+=(-Dzookeeper.db.autocreate=false); fi
    # After a reinstall with another size, a new quorum could lack committed writes.
    [[ -s data/servers ]] || echo "$SERVERS" >data/servers
    if [[ $(<data/servers) != "$SERVERS" ]]; then
        echo "this volume belongs to an ensemble of $(<data/servers), not $SERVERS: reinstall with that many servers" >&2
        exit 1
    fi
    configuration >zoo.cfg
    echo $((ORDINAL + 1)) >data/myid
    # Each readiness probe would log a line.
    exec "${java[@]}" "-Xms$((heap / 2))m" "-Xmx$((heap / 2))m" -XX:+ExitOnOutOfMemoryError \
        -Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.NIOServerCnxn=warn "${options[@]}" \
        org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg
}

status() {
    exec 3<>"/dev/tcp/$HOST/$PORT_CLIENT" && printf srvr >&3 && cat <&3
}

case $1 in
serve) serve ;;
status) status ;;
ready)
    # The pause slows the agent's rapid probes during startup.
    [[ $(status 2>/dev/null) == *Mode:* ]] || { echo "not serving requests" && sleep 0.5 && exit 1; }
    ;;
cli)
    exec "${java[@]}" -Xmx64m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dorg.slf4j.simpleLogger.defaultLogLevel=warn \
        org.apache.zookeeper.ZooKeeperMain -server "server.$domain:2181" "${@:2}"
    ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
