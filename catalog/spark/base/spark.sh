#!/usr/bin/env bash
# Usage: spark.sh master | worker | elected | registered | submit [SPARK-SUBMIT ARGUMENT...]
# SPARK_MASTER is the name of the instance, and SPARK_SECRET its secret.
set -euo pipefail

# Writes spark-defaults.conf from the common settings, standard input and extra.conf.
configure() {
    if [[ $HOST == 0.0.0.0 ]]; then
        echo "Spark needs the node's network: run it as a process on a root agent," \
            "or in a container with \`network: host\`" >&2
        exit 1
    fi
    # A task can submit several applications. Only its user can read the directory.
    SPARK_CONF_DIR=$(mktemp -d "$PWD/.spark-XXXXXX")
    export SPARK_HOME=$PWD/dist/pyspark SPARK_CONF_DIR
    [[ -d $SPARK_HOME ]] || SPARK_HOME=/opt/spark
    [[ ! -d java/lib/jvm ]] || export JAVA_HOME=$PWD/java/lib/jvm PATH=$PWD/java/bin:$PATH
    export SPARK_LOCAL_IP=$HOST SPARK_LOCAL_HOSTNAME=$HOST SPARK_LOCAL_DIRS=$SPARK_CONF_DIR/local
    {
        echo spark.authenticate=true
        echo "spark.authenticate.secret=${SPARK_SECRET:?set it to the secret INSTANCE-secret}"
        echo spark.ui.killEnabled=false
        cat
        [[ ! -f extra.conf ]] || cat extra.conf
    } >"$SPARK_CONF_DIR/spark-defaults.conf"
    unset SPARK_SECRET
}

memory_in_mib() {
    local amount=${MEMORY%[MG]i}
    [[ $MEMORY == *Mi ]] || amount=$((amount * 1024))
    echo "$amount"
}

# Recovery data consists of serialized Java objects, which another version may not read.
recovery_settings() {
    if [[ -z ${ZOOKEEPER:-} ]]; then
        mkdir -p "data/$VERSION"
        echo spark.deploy.recoveryMode=FILESYSTEM
        echo "spark.deploy.recoveryDirectory=$PWD/data/$VERSION"
        return
    fi
    # The namespace shop/eu is eu.shop in DNS.
    local label domain=kelson.internal
    for label in ${KELSON_NAMESPACE//\// }; do domain=$label.$domain; done
    echo spark.deploy.recoveryMode=ZOOKEEPER
    echo "spark.deploy.zookeeper.url=$ZOOKEEPER.$domain:2181"
    echo "spark.deploy.zookeeper.dir=/spark/$NAME/$VERSION"
}

configure_zookeeper_client() {
    local password=${ZOOKEEPER_PASSWORD//\\/\\\\}
    printf 'Client { org.apache.zookeeper.server.auth.DigestLoginModule required username=client password="%s"; };\n' \
        "${password//\"/\\\"}" >"$SPARK_CONF_DIR/jaas.conf"
    unset ZOOKEEPER_PASSWORD
    local options=("-Djava.security.auth.login.config=${SPARK_CONF_DIR##*/}/jaas.conf" -Dzookeeper.fips-mode=false
        -Dzookeeper.client.secure=true -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty
        -Dzookeeper.ssl.trustStore.location=tls/ca.crt -Dzookeeper.ssl.trustStore.type=PEM)
    SPARK_DAEMON_JAVA_OPTS="${options[*]} ${SPARK_DAEMON_JAVA_OPTS:-}"
}

master() {
    configure <<END
spark.master.rest.enabled=false
spark.master.ui.decommission.allow.mode=DENY
$(recovery_settings)
spark.deploy.recoveryTimeout=30s
spark.port.maxRetries=0
END
    [[ -z ${ZOOKEEPER:-} ]] || configure_zookeeper_client
    SPARK_DAEMON_MEMORY=$(($(memory_in_mib) / 2))m
    export SPARK_DAEMON_MEMORY SPARK_DAEMON_JAVA_OPTS="-Xms$SPARK_DAEMON_MEMORY ${SPARK_DAEMON_JAVA_OPTS:-}"
    # The task fails with the reporter, because the pool would otherwise stop scaling unnoticed.
    { python/bin/python3 demand.py || kill $$; } &
    exec "$SPARK_HOME/bin/spark-class" org.apache.spark.deploy.master.Master \
        --host "$HOST" --port "$PORT_RPC" --webui-port "$PORT_UI"
}

worker() {
    # demand.py maps workers to tasks by this ID.
    configure <<END
spark.worker.idPattern=$KELSON_TASK_ID
spark.worker.preferConfiguredMasterAddress=true
spark.worker.cleanup.enabled=true
spark.worker.cleanup.appDataTtl=86400
END
    # Last, because a driver that uses the node's `python3` needs the same version in its executors.
    PATH+=:$PWD/python/bin
    export SPARK_DAEMON_MEMORY=192m SPARK_DAEMON_JAVA_OPTS="-Xms192m ${SPARK_DAEMON_JAVA_OPTS:-}"
    exec "$SPARK_HOME/bin/spark-class" org.apache.spark.deploy.worker.Worker \
        --host "$HOST" --port "$PORT_WORKER" --webui-port "$PORT_UI" --work-dir "$PWD/work" \
        --cores "$CORES" --memory "$((($(memory_in_mib) - 256) * 3 / 4))m" \
        "spark://$SPARK_MASTER:7077"
}

# Usage: expect PATH PATTERN PROBLEM
expect() {
    { printf 'GET %s HTTP/1.0\r\n\r\n' "$1" >&3 && grep -q "$2" <&3; } 2>/dev/null 3<>"/dev/tcp/$HOST/$PORT_UI" && return
    echo "$3" >&2
    # The pause slows the agent's rapid probes during startup.
    sleep 0.3
    exit 1
}

elected() { expect /json/status '"ALIVE"' "it is starting, waiting for its election, or recovering"; }
registered() { expect /json/ '"masterurl" *: *"spark:' "it is not registered with the master"; }

submit() {
    configure <<END
spark.master=spark://${SPARK_MASTER:?set it to the name of the instance}:7077
spark.dynamicAllocation.enabled=true
spark.executor.cores=1
spark.ui.enabled=false
END
    # Executors look this name up on their own PATH.
    [[ ! -x python/bin/python3.13 ]] || export PATH=$PWD/python/bin:$PATH PYSPARK_PYTHON=${PYSPARK_PYTHON:-python3.13}
    exec "$SPARK_HOME/bin/spark-submit" "$@"
}

case $1 in
master) master ;;
worker) worker ;;
elected) elected ;;
registered) registered ;;
submit) submit "${@:2}" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
