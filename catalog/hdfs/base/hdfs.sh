#!/usr/bin/env bash
# Usage: hdfs.sh journalnode | namenode | datanode | ready | step-down | leave
#        hdfs.sh dfs | dfsadmin | haadmin | fsck [ARGUMENT...]
set -euo pipefail

# The namespace shop/eu is eu.shop in DNS.
zone=''
for label in ${KELSON_NAMESPACE//\// }; do zone=$label${zone:+.}$zone; done
domain=$NAME.$zone.kelson-task.internal
hdfs=org.apache.hadoop.hdfs

fail() { echo "$*" >&2 && exit 1; }

jars() { if [[ -d dist ]]; then echo 'dist/*'; else hadoop classpath; fi; }

# Sets the array `java`, for a JVM with a heap of $1 MiB.
choose_jvm() {
    local options
    read -ra options <<<"$JVM_OPTIONS"
    java=(java/bin/java -cp "conf:data/classes:$(jars)" "-Xms$1m" "-Xmx$1m" -XX:+ExitOnOutOfMemoryError
        --add-opens=java.base/java.lang=ALL-UNNAMED -Dsun.net.inetaddr.negative.ttl=0 "${options[@]}")
}

memory_in_mib() { if [[ $MEMORY == *Mi ]]; then echo "${MEMORY%Mi}"; else echo $((${MEMORY%Gi} * 1024)); fi; }

# Converts lines of KEY=VALUE to a Hadoop configuration. The option `config` comes last, and wins.
to_xml() {
    echo '<configuration>'
    cat - extra.properties | sed -En 's/&/\&amp;/g; s/</\&lt;/g
        s|^ *([^#= ]+) *= *(.*)|<property><name>\1</name><value>\2</value></property>|p'
    echo '</configuration>'
}

# What clients need too. Members' names survive a change of node or host port.
shared_properties() {
    local index members=''
    for ((index = 0; index < NAME_NODES; index++)); do
        members+=,name-$index
        echo "dfs.namenode.rpc-address.$NAME.name-$index=name-$index.$domain:8020"
        echo "dfs.namenode.http-address.$NAME.name-$index=name-$index.$domain:9870"
    done
    cat <<END
dfs.nameservices=$NAME
dfs.ha.namenodes.$NAME=${members#,}
dfs.client.failover.proxy.provider.$NAME=$hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider
dfs.replication=$REPLICATION
dfs.client.use.datanode.hostname=true
# A write continues on two replicas if there is no spare DataNode.
dfs.client.block.write.replace-datanode-on-failure.min-replication=2
END
}

server_properties() {
    cat <<END
dfs.namenode.name.dir=file://$PWD/data/name
dfs.datanode.data.dir=file://$PWD/data/blocks
dfs.journalnode.edits.dir=$PWD/data/journal
dfs.permissions.enabled=false
dfs.hosts.exclude=$PWD/excluded
dfs.datanode.use.datanode.hostname=true
dfs.namenode.datanode.registration.ip-hostname-check=false
dfs.namenode.avoid.read.stale.datanode=true
dfs.namenode.avoid.write.stale.datanode=true
dfs.namenode.safemode.extension=3000
END
    # An instance with its own topology script keeps it.
    grep -q '^ *net\.topology\.' extra.properties || cat <<END
net.topology.node.switch.mapping.impl=ZoneMapping
dfs.namenode.reject-unresolved-dn-topology-mapping=true
END
    ((JOURNAL_NODES > 0)) || return 0
    cat <<END
dfs.namenode.shared.edits.dir=qjournal://$(seq -s ';' -f "journal-%g.$domain:8485" 0 $((JOURNAL_NODES - 1)))/$NAME
dfs.ha.automatic-failover.enabled=true
ha.zookeeper.quorum=$ZOOKEEPER.$zone.kelson.internal:2181
ha.zookeeper.parent-znode=/hadoop-ha/$zone
# The JournalNodes accept one writer, which fences the previous active NameNode.
dfs.ha.fencing.methods=shell(true)
# A JournalNode with an empty volume copies the file system's identity and edits from the others.
dfs.journalnode.enable.sync.format=true
dfs.journalnode.sync.interval=10000
# A restarted JournalNode rejoins the quorum only at the next log segment.
dfs.ha.log-roll.period=15s
dfs.ha.tail-edits.period=4s
dfs.namenode.max.extra.edits.segments.retained=1000
END
}

configure() {
    if ((NAME_NODES > 1)); then
        [[ $JOURNAL_NODES != 0 && -n $ZOOKEEPER ]] || fail "nameNodes=2 needs the options journalNodes and zookeeper"
    else
        ((JOURNAL_NODES == 0)) || fail "nameNodes=1 needs journalNodes=0"
    fi
    # The daemons need their web folders, which the Maven artifacts omit. `static` is served as it is.
    mkdir -p conf/webapps/{hdfs,datanode,journal,static}
    echo "fs.defaultFS=hdfs://$NAME" | to_xml | tee conf/core-site.xml >conf/webapps/static/core-site.xml
    shared_properties | to_xml >conf/webapps/static/hdfs-site.xml
    { shared_properties && server_properties; } | to_xml >conf/hdfs-site.xml
    # All racks must have the same depth.
    local rack=${KELSON_ZONE:-default-rack}
    echo "/${rack//[^A-Za-z0-9._-]/_}" >conf/webapps/static/rack
    # Hadoop resolves its peers once, at startup.
    local last
    for last in "name-$((NAME_NODES - 1))" "journal-$((JOURNAL_NODES - 1))"; do
        [[ $last == *--1 ]] || until getent hosts "$last.$domain" >/dev/null; do sleep 1; done
    done
}

# Prints the answer of host $1 and port $2 to the request $3, or nothing.
ask() { (exec 3<>"/dev/tcp/$1/$2" && printf '%b' "$3" >&3 && timeout 8 cat <&3) 2>/dev/null || true; }
jmx() { ask "$1" "$2" "GET /jmx?qry=Hadoop:$3 HTTP/1.0\r\nHost: localhost\r\nConnection: close\r\n\r\n"; }
serves_rpc() { [[ $(jmx "$1.$domain" "$2" 'service=*,name=RpcActivity*') == *ActivityForPort* ]]; }

# Prints the active NameNode's answer to the WebHDFS method $1 and query $2 on the root directory.
on_root() {
    local index answer
    for ((index = 0; index < NAME_NODES; index++)); do
        answer=$(ask "name-$index.$domain" 9870 "$1 /webhdfs/v1/?$2&user.name=$(id -un) HTTP/1.0\r\nContent-Length: 0\r\n\r\n")
        [[ $answer != 'HTTP/1.1 200'* ]] || { echo "$answer" && return; }
    done
    return 1
}

# An extended attribute of the root directory marks each DataNode that a scale-down removes.
leaving() {
    local marks
    marks=$(on_root GET op=LISTXATTRS) || return
    grep -oP 'user\.leaving\.\Kdata-\d+' <<<"$marks" || true
}

# Prints the field $2 of each live DataNode of member $1, from a NameNodeInfo on standard input.
field_of() { grep '"LiveNodes"' | tr -d "\\\\" | grep -oP "\"$1\.[^}]*\"$2\":\"\K[^\"]+" || true; }

# Keeps the marked DataNodes in this NameNode's exclude file, which decommissions them.
follow_marks() {
    local members one applied='' wanted
    while sleep 5; do
        members=$(leaving) || continue
        wanted=$(for one in $members; do
            jmx "$HOST" "$PORT_HTTP" service=NameNode,name=NameNodeInfo | field_of "$one" xferaddr
        done)
        [[ $wanted != "$applied" ]] || continue
        echo "$wanted" >excluded
        if (tool $hdfs.tools.DFSAdmin -fs "hdfs://$MEMBER.$domain:8020" -refreshNodes); then applied=$wanted; fi
    done
}

await_journal_nodes() {
    local index up=0
    while ((up < $1)); do
        sleep 1
        up=0
        for ((index = 0; index < JOURNAL_NODES; index++)); do
            if serves_rpc "journal-$index" 8480; then up=$((up + 1)); fi
        done
    done
}

# Fills an empty volume. The image gets its final name only when it is complete.
initialize_name_node() {
    local tool=("${java[@]}" "$hdfs.server.namenode.NameNode" "-Ddfs.ha.namenode.id=$MEMBER"
        "-Ddfs.namenode.name.dir=file://$PWD/data/incomplete"
        -Dnet.topology.node.switch.mapping.impl=org.apache.hadoop.net.ScriptBasedMapping)
    local peer=name-$((1 - ORDINAL))
    rm -rf data/incomplete
    if ((ORDINAL == 0)) && [[ -f data/may-format ]]; then
        echo "waiting for $JOURNAL_NODES JournalNodes, to format the file system"
        await_journal_nodes "$JOURNAL_NODES"
        # This refuses if any JournalNode has data.
        if "${tool[@]}" -format -nonInteractive; then
            mv data/incomplete data/name
            return
        fi
        serves_rpc "$peer" 9870 || fail "the file system was not formatted, and there is no NameNode to copy"
        rm -rf data/incomplete
    fi
    ((NAME_NODES > 1)) ||
        fail "the only NameNode lost its metadata: restore its volume, or uninstall and delete all volumes"
    echo "waiting for $peer, to copy its image"
    until serves_rpc "$peer" 9870; do sleep 1; done
    "${tool[@]}" -bootstrapStandby -nonInteractive
    mv data/incomplete data/name
}

compile_zone_mapping() {
    ! cat ZoneMapping.java java.lock | cmp -s - data/classes/sources || return 0
    local path=(dist/hadoop-{common,annotations}-*.jar)
    [[ -d dist ]] || path=("$(jars)")
    java/bin/javac -J-Xmx64m -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -proc:none \
        -cp "$(IFS=: && echo "${path[*]}")" -d data/classes ZoneMapping.java
    sync data/classes/*
    cat ZoneMapping.java java.lock >data/classes/sources
}

# Extends the array `java`.
configure_zookeeper_client() {
    if [[ -z ${ZOOKEEPER_PASSWORD:-} ]]; then
        java+=(-Dzookeeper.sasl.client=false)
        return
    fi
    local password=${ZOOKEEPER_PASSWORD//\\/\\\\}
    umask 077
    printf 'Client { org.apache.zookeeper.server.auth.DigestLoginModule required username=client password="%s"; };\n' \
        "${password//\"/\\\"}" >jaas.conf
    java+=(-Djava.security.auth.login.config=jaas.conf -Dzookeeper.fips-mode=false
        -Dzookeeper.client.secure=true -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty
        -Dzookeeper.ssl.trustStore.location=tls/ca.crt -Dzookeeper.ssl.trustStore.type=PEM)
}

# Keeps the failover controller (ZKFC) running. It ends with the task.
control_failover() {
    local status
    choose_jvm 96
    configure_zookeeper_client
    java+=("$hdfs.tools.DFSZKFailoverController" "-Ddfs.ha.namenode.id=$MEMBER"
        "-Ddfs.ha.zkfc.port=$PORT_ZKFC" "-Ddfs.ha.zkfc.port.$NAME.name-$((1 - ORDINAL))=8019"
        "-Ddfs.namenode.rpc-bind-host=$HOST")
    while true; do
        status=0
        "${java[@]}" || status=$?
        # ZooKeeper is new, or lost its data. This never clears an existing election.
        if ((status == 3)); then "${java[@]}" -formatZK -nonInteractive || true; else sleep 5; fi
    done
}

name_node() {
    configure
    choose_jvm $((($(memory_in_mib) - 512) * 2 / 3))
    compile_zone_mapping &
    [[ -d data/name ]] || initialize_name_node
    rm -f data/may-format
    wait $!
    if ((NAME_NODES > 1)); then
        await_journal_nodes $((JOURNAL_NODES / 2 + 1))
        control_failover &
    fi
    unset ZOOKEEPER_PASSWORD
    : >excluded
    follow_marks &
    exec "${java[@]}" "-Dmembers.domain=$domain" "$hdfs.server.namenode.NameNode" "-Ddfs.ha.namenode.id=$MEMBER" \
        "-Ddfs.namenode.rpc-address.$NAME.$MEMBER=$HOST:$PORT_RPC" \
        "-Ddfs.namenode.http-address.$NAME.$MEMBER=$HOST:$PORT_HTTP"
}

# Peers reach these two at their member's name and the host ports that they report.
journal_node() {
    configure
    choose_jvm $(($(memory_in_mib) / 2))
    touch started
    exec "${java[@]}" "$hdfs.qjournal.server.JournalNode" \
        "-Ddfs.journalnode.rpc-address=$HOST:$PORT_JOURNAL" "-Ddfs.journalnode.http-address=$HOST:$PORT_JOURNAL_HTTP"
}

# A member that was removed earlier, or whose removal was called off, takes blocks again.
clear_mark() {
    local members
    until members=$(leaving) && { ! grep -qx "$MEMBER" <<<"$members" ||
        on_root PUT "op=REMOVEXATTR&xattr.name=user.leaving.$MEMBER" >/dev/null; }; do sleep 5; done
}

data_node() {
    configure
    clear_mark &
    choose_jvm $(($(memory_in_mib) / 2))
    exec "${java[@]}" "$hdfs.server.datanode.DataNode" "-Ddfs.datanode.hostname=$MEMBER.$domain" \
        "-Ddfs.datanode.address=$HOST:$PORT_DATA" "-Ddfs.datanode.ipc.address=$HOST:$PORT_DATA_IPC" \
        "-Ddfs.datanode.http.address=$HOST:$PORT_DATA_HTTP"
}

# The pause slows the agent's rapid probes during startup.
not_ready() { sleep 1 && fail "$*"; }

ready() {
    local segment
    case $MEMBER in
    journal-*)
        for segment in "data/journal/$NAME"/current/edits_inprogress_*; do
            [[ -f started && $segment -nt started ]] && return
        done
        not_ready "no NameNode has written to it since it started"
        ;;
    name-*)
        [[ $(jmx "$HOST" "$PORT_HTTP" service=NameNode,name=FSNamesystemState) == *'"Operational"'* ]] ||
            not_ready "it is starting or in safe mode"
        local hint=''
        [[ -n ${ZOOKEEPER_PASSWORD:-} ]] || hint=" without TLS and a password, which only the production profile uses"
        ((NAME_NODES == 1)) || (: <"/dev/tcp/$HOST/$PORT_ZKFC") 2>/dev/null ||
            not_ready "its failover controller is starting, or cannot reach ZooKeeper$hint"
        ;;
    data-*)
        [[ $(jmx "$HOST" "$PORT_DATA_HTTP" service=DataNode,name=DataNodeInfo) == *'NamenodeHaState\":\"active'* ]] ||
            not_ready "it is not registered with an active NameNode"
        ;;
    esac
}

tool() {
    JVM_OPTIONS='-Xms32m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dlog.level=WARN' choose_jvm 128
    exec "${java[@]}" "$@"
}

has_state() { [[ $(jmx "$1.$domain" 9870 service=NameNode,name=NameNodeStatus) == *"\"$2\""* ]]; }

# Spares clients the wait for the active NameNode's ZooKeeper session to expire.
step_down() {
    local peer=name-$((1 - ORDINAL))
    ((NAME_NODES > 1)) && has_state "$MEMBER" active && has_state "$peer" standby || return 0
    # A failover controller from before 2.0.0, which serves no rack, dials its peer at the wrong port.
    [[ $(ask "$peer.$domain" 9870 'GET /static/rack HTTP/1.0\r\n\r\n') == 'HTTP/1.1 200'* ]] || return 0
    configure
    tool $hdfs.tools.DFSHAAdmin -failover "$MEMBER" "$peer"
}

# Succeeds once the active NameNode needs none of this DataNode's replicas.
leave() {
    local index info states
    while true; do
        states='waiting for an active NameNode'
        for ((index = 0; index < NAME_NODES; index++)); do
            has_state "name-$index" active || continue
            on_root PUT "op=SETXATTR&xattr.name=user.leaving.$MEMBER&flag=CREATE,REPLACE" >/dev/null || continue
            info=$(jmx "name-$index.$domain" 9870 service=NameNode,name=NameNodeInfo)
            states=$(field_of "$MEMBER" adminState <<<"$info" | sort -u)
            [[ $states != Decommissioned ]] || return 0
            [[ -n $states || $info != *'"NumberOfMissingBlocks" : 0,'* ]] || return 0
        done
        echo "$MEMBER: ${states:-it is down, and blocks are missing}"
        sleep 10
    done
}

case $1 in
journalnode) journal_node ;;
namenode) name_node ;;
datanode) data_node ;;
ready) ready ;;
step-down) step_down ;;
leave) leave ;;
dfs) tool org.apache.hadoop.fs.FsShell "${@:2}" ;;
dfsadmin) tool $hdfs.tools.DFSAdmin "${@:2}" ;;
haadmin) tool $hdfs.tools.DFSHAAdmin "${@:2}" ;;
fsck) tool $hdfs.tools.DFSck "${@:2}" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
