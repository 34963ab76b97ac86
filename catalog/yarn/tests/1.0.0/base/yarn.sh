#!/usr/bin/env bash
# Usage: yarn.sh resourcemanager | historyserver | nodemanager
#        yarn.sh application | node | logs [ARGUMENT...]
set -euo pipefail

# The namespace shop/eu is eu.shop in DNS.
zone=''
for label in ${KELSON_NAMESPACE//\// }; do zone=$label${zone:+.}$zone; done
manager=manager-0.$NAME.$zone.kelson-task.internal
history_server=history-0.$NAME.$zone.kelson-task.internal
yarn=org.apache.hadoop.yarn

# Containers inherit these three.
export HADOOP_CONF_DIR=$PWD/conf HADOOP_JARS="$PWD/dist/*"
[[ -d dist ]] || HADOOP_JARS=$(hadoop classpath)
JAVA_HOME=$(dirname "$(dirname "$(readlink -f "$(command -v java)")")")
export JAVA_HOME

in_mib() { if [[ $1 == *Mi ]]; then echo "${1%Mi}"; else echo $((${1%Gi} * 1024)); fi; }

# Becomes a JVM with a heap of $1 MiB.
run_java() {
    local options
    read -ra options <<<"$JVM_OPTIONS"
    exec java -cp "conf:$HADOOP_JARS" "-Xms$1m" "-Xmx$1m" -XX:+ExitOnOutOfMemoryError \
        -Dlog4j.configuration=file:log4j.properties \
        --add-opens=java.base/java.lang=ALL-UNNAMED -Dsun.net.inetaddr.negative.ttl=0 "${options[@]}" "${@:2}"
}

# Converts lines of KEY=VALUE to a Hadoop configuration. The option `config` comes last, and wins.
to_xml() {
    echo '<configuration>'
    cat - extra.properties | sed -En 's/&/\&amp;/g; s/</\&lt;/g
        s|^ *([^#= ]+) *= *(.*)|<property><name>\1</name><value>\2</value></property>|p'
    echo '</configuration>'
}

copy_from_hdfs() {
    until (
        exec 3<>"/dev/tcp/$HDFS.$zone.kelson.internal/9870" &&
            printf 'GET /static/%s HTTP/1.0\r\n\r\n' "$1" >&3 && timeout 30 sed '1,/^\r$/d' <&3
    ) >"conf/$1" && grep -q '</configuration>' "conf/$1"; do
        echo "waiting for a NameNode of $HDFS" && sleep 3
    done
}

# Servers, containers and clients share these files. A server's own addresses are arguments.
configure() {
    local pool=$(($(in_mib "$MEMORY") - 512)) container home=/yarn/$NAME
    container=$(in_mib "$CONTAINER_MEMORY")
    if ((pool < 2 * container)); then
        echo "memory must be at least 512Mi plus twice containerMemory, for an application master and a task" >&2
        exit 1
    fi
    mkdir -p conf
    copy_from_hdfs core-site.xml
    copy_from_hdfs hdfs-site.xml
    to_xml >conf/yarn-site.xml <<END
yarn.resourcemanager.hostname=$manager
yarn.resourcemanager.recovery.enabled=true
yarn.resourcemanager.store.class=$yarn.server.resourcemanager.recovery.FileSystemRMStateStore
yarn.resourcemanager.fs.state-store.uri=hdfs://$HDFS$home/state
yarn.resourcemanager.connect.retry-interval.ms=2000
yarn.nm.liveness-monitor.expiry-interval-ms=60000
yarn.scheduler.include-port-in-node-name=true
yarn.scheduler.minimum-allocation-mb=128
yarn.scheduler.maximum-allocation-mb=$pool
yarn.scheduler.capacity.root.queues=default
yarn.scheduler.capacity.root.default.capacity=100
yarn.scheduler.capacity.maximum-am-resource-percent=0.5
# NodeManagers and DataNodes have different names, so waiting for a local one is futile.
yarn.scheduler.capacity.node-locality-delay=-1
yarn.nodemanager.resource.memory-mb=$pool
yarn.nodemanager.vmem-check-enabled=false
yarn.nodemanager.aux-services=mapreduce_shuffle
yarn.nodemanager.env-whitelist=JAVA_HOME,HADOOP_CONF_DIR,HADOOP_JARS,PATH,LANG,TZ
yarn.application.classpath=\$HADOOP_CONF_DIR,\$HADOOP_JARS
yarn.log-aggregation-enable=true
yarn.log-aggregation.retain-seconds=604800
yarn.nodemanager.remote-app-log-dir=$home/logs
END
    to_xml >conf/mapred-site.xml <<END
mapreduce.framework.name=yarn
mapreduce.application.classpath=\$HADOOP_CONF_DIR,\$HADOOP_JARS
mapreduce.jobhistory.address=$history_server:10020
mapreduce.jobhistory.webapp.address=$history_server:19888
yarn.app.mapreduce.am.staging-dir=$home/staging
yarn.app.mapreduce.am.resource.mb=$container
yarn.app.mapreduce.am.command-opts=-Xmx$((container / 2))m $JVM_OPTIONS
mapreduce.map.memory.mb=$container
mapreduce.reduce.memory.mb=$container
mapreduce.job.heap.memory-mb.ratio=0.6
mapred.child.java.opts=$JVM_OPTIONS
END
}

resource_manager() {
    configure
    # The web server publishes hadoop.log.dir at /logs, which gives clients the configuration.
    run_java $(($(in_mib "$MANAGER_MEMORY") / 2)) "-Dhadoop.log.dir=$PWD/conf" \
        $yarn.server.resourcemanager.ResourceManager \
        "-Dyarn.resourcemanager.scheduler.address=$HOST:$PORT_SCHEDULER" \
        "-Dyarn.resourcemanager.resource-tracker.address=$HOST:$PORT_TRACKER" \
        "-Dyarn.resourcemanager.address=$HOST:$PORT_CLIENT" \
        "-Dyarn.resourcemanager.admin.address=$HOST:$PORT_ADMIN" \
        "-Dyarn.resourcemanager.webapp.address=$HOST:$PORT_HTTP"
}

history_server() {
    configure
    run_java $(($(in_mib "$MANAGER_MEMORY") / 2)) org.apache.hadoop.mapreduce.v2.hs.JobHistoryServer \
        "-Dmapreduce.jobhistory.address=$HOST:$PORT_HISTORY" \
        "-Dmapreduce.jobhistory.admin.address=$HOST:$PORT_HISTORY_ADMIN" \
        "-Dmapreduce.jobhistory.webapp.address=$HOST:$PORT_HISTORY_HTTP"
}

# It registers with its node's address, because application masters open further ports there.
node_manager() {
    configure
    run_java 256 $yarn.server.nodemanager.NodeManager \
        "-Dyarn.nodemanager.address=$HOST:$PORT_NODE" \
        "-Dyarn.nodemanager.localizer.address=$HOST:$PORT_LOCALIZER" \
        "-Dyarn.nodemanager.webapp.address=$HOST:$PORT_NODE_HTTP" \
        "-Dmapreduce.shuffle.port=$PORT_SHUFFLE" \
        "-Dyarn.nodemanager.local-dirs=$PWD/data/local" "-Dyarn.nodemanager.log-dirs=$PWD/data/logs"
}

tool() { JVM_OPTIONS='-Xms32m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dlog.level=WARN' run_java 96 "$yarn.client.cli.$1" "${@:2}"; }

case $1 in
resourcemanager) resource_manager ;;
historyserver) history_server ;;
nodemanager) node_manager ;;
application) tool ApplicationCLI "$@" ;;
node) tool NodeCLI "${@:2}" ;;
logs) tool LogsCLI "${@:2}" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
