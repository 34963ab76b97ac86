#!/usr/bin/env bash
# Usage: zookeeper.sh status | cli [COMMAND...]
# The manifest calls serve and backup.
set -euo pipefail

# The namespace shop/eu is eu.shop in DNS.
domain=kelson-task.internal
for label in ${KELSON_NAMESPACE//\// }; do domain=$label.$domain; done
domain=$NAME.$domain

libs=(dist)
[[ -d dist ]] || libs=(/apache-zookeeper-*/lib)
# In its default FIPS mode, ZooKeeper's client does not log in with a password.
java=(java/bin/java -cp "data/classes:${libs[0]}/*" -Dsun.net.inetaddr.negative.ttl=0
    -Djava.security.auth.login.config=jaas.conf -Dzookeeper.fips-mode=false)
short_lived=(-Xmx64m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC)

fail() { echo "$*" >&2 && exit 1; }

get() { # HOST PORT PATH
    exec 3<>"/dev/tcp/$1/$2" && printf 'GET %s HTTP/1.0\r\n\r\n' "$3" >&3 && timeout 10 sed '1,/^\r$/d' <&3
}

# A server binds the address in its own line. Its peers' names survive a change of node or host port.
# Voters accept an observer that they do not list, so adding one restarts none of them.
ensemble() {
    local index
    for ((index = 0; SERVERS > 1 && index < SERVERS; index++)); do
        if ((index == KELSON_SLOT)); then
            echo "server.$((index + 1))=$HOST:$PORT_QUORUM:$PORT_ELECTION"
        else
            echo "server.$((index + 1))=server-$index.$domain:2888:3888"
        fi
    done
    [[ $MEMBER == observer-* ]] || return 0
    echo peerType=observer
    echo "server.$((KELSON_SLOT + 1))=$HOST:2888:$PORT_OBSERVER_ELECTION:observer"
}

listeners() {
    if [[ $TLS == require ]]; then
        printf '%s\n' "secureClientPortAddress=$HOST" "secureClientPort=$PORT_CLIENT"
    else
        printf '%s\n' "clientPortAddress=$HOST" "clientPort=$PORT_CLIENT"
    fi
    [[ -n $TLS ]] || return 0
    [[ $TLS == accept ]] || echo sslQuorum=true
    [[ $TLS == require ]] || printf '%s\n' portUnification=true client.portUnification=true
    cat <<END
serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory
ssl.keyStore.location=$PWD/$TLS/combined.pem
ssl.keyStore.type=PEM
ssl.trustStore.location=$PWD/$TLS/ca.crt
ssl.trustStore.type=PEM
ssl.clientAuth=none
ssl.quorum.context.supplier.class=Server\$PeerTls
# Closing a TLS connection to a peer that hangs would delay the election.
leader.closeSocketAsync=true
learner.closeSocketAsync=true
END
}

configuration() {
    ensemble
    listeners
    cat - extra.cfg <<END
dataDir=$PWD/data
tickTime=2000
initLimit=15
syncLimit=5
# A follower dials the elected leader five times. If that listens too late, both wait for initLimit.
leaderConnectDelayDuringRetryMs=1000
autopurge.purgeInterval=1
admin.enableServer=false
4lw.commands.whitelist=srvr,mntr,ruok
# All clients of a node share its address.
maxClientCnxns=0
authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
sessionRequireClientSASLAuth=$AUTHENTICATION
END
}

logins() {
    local module=org.apache.zookeeper.server.auth.DigestLoginModule escaped=${PASSWORD//\\/\\\\}
    escaped=${escaped//\"/\\\"}
    echo "Server { $module required user_client=\"$escaped\"; };"
    echo "Client { $module required username=client password=\"$escaped\"; };"
}

# A snapshot is valid only with a log that continues it, and the log only with an epoch that is no
# older. The files are therefore copied in that order.
backup() {
    [[ $(get "$HOST" "$PORT_METRICS" /ready) == *Mode:* ]] || fail "this server has no quorum, so its data may be stale"
    rm -rf backup
    trap 'rm -rf backup' EXIT
    mkdir -p backup/version-2
    cp data/version-2/snapshot.* backup/version-2/
    find data/version-2 -name 'log.*' -exec cp -t backup/version-2 {} +
    ((SERVERS == 1)) || cp data/version-2/{current,accepted}Epoch backup/version-2/
    tar --sparse -cC backup version-2
}

# With old data, a server could help to elect a leader that lacks acknowledged writes. So it starts
# empty if the others have a quorum.
load_backup() {
    rm -rf data/version-2
    if [[ $(get "server.$domain" 7000 /ready 2>/dev/null) == *Mode:* ]]; then
        echo "not loading the backup, because the other servers have a quorum" >&2
    else
        tar -xf data/backup.tar -C data --no-same-owner
        sync -f data/
    fi
    rm data/backup.tar
    sync data/
}

compile() {
    ! cat Server.java java.lock | cmp -s - data/classes/sources || return 0
    rm -rf data/classes
    java/bin/javac "${short_lived[@]/#/-J}" -proc:none -d data/classes Server.java
    sync data/classes/*
    cat Server.java java.lock >data/classes/sources
}

serve() {
    local heap=${MEMORY%[MG]i} options
    [[ $MEMORY == *Mi ]] || heap=$((heap * 1024))
    read -ra options <<<"$JVM_OPTIONS"
    if ((SERVERS > 1)); then options+=(-Dzookeeper.db.autocreate=false); fi
    [[ $MEMBER == server-* || $SERVERS != 1 ]] || fail "observers need 3 or 5 servers: set observers to 0"
    mkdir -p data
    # After a reinstall with another size, a new quorum could lack committed writes.
    [[ -s data/servers ]] || echo "$SERVERS" >data/servers
    [[ $(<data/servers) == "$SERVERS" ]] ||
        fail "this volume belongs to an ensemble of $(<data/servers), not $SERVERS: reinstall with that many servers"
    [[ ! -f data/backup.tar ]] || load_backup
    configuration >zoo.cfg
    (umask 077 && logins >jaas.conf)
    echo $((KELSON_SLOT + 1)) >data/myid
    compile
    # Each check would log a line.
    exec "${java[@]}" "-Xms$((heap / 2))m" "-Xmx$((heap / 2))m" -XX:+ExitOnOutOfMemoryError \
        -Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.{NIO,Netty}ServerCnxn=warn "${options[@]}" \
        Server ./zoo.cfg
}

cli() {
    [[ -z $TLS ]] || java+=(-Dzookeeper.client.secure=true "-Dzookeeper.ssl.trustStore.location=$TLS/ca.crt"
        -Dzookeeper.ssl.trustStore.type=PEM -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty)
    exec "${java[@]}" "${short_lived[@]}" -Dorg.slf4j.simpleLogger.defaultLogLevel=error \
        org.apache.zookeeper.ZooKeeperMain -server "$MEMBER.$domain:2181" "$@"
}

case $1 in
serve | backup | cli) "$@" ;;
status) get "$HOST" "$PORT_METRICS" /ready ;;
*) fail "unknown command: $1" ;;
esac
