#!/usr/bin/env bash
# Usage: spark.sh master | worker | registered | submit [SPARK-SUBMIT ARGUMENT...]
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

master() {
    # Recovery data consists of serialized Java objects, which another version may not read.
    mkdir -p "data/$VERSION"
    configure <<END
spark.master.rest.enabled=false
spark.master.ui.decommission.allow.mode=DENY
spark.deploy.recoveryMode=FILESYSTEM
spark.deploy.recoveryDirectory=$PWD/data/$VERSION
spark.deploy.recoveryTimeout=30s
spark.port.maxRetries=0
END
    SPARK_DAEMON_MEMORY=$(($(memory_in_mib) / 2))m
    export SPARK_DAEMON_MEMORY SPARK_DAEMON_JAVA_OPTS="-Xms$SPARK_DAEMON_MEMORY ${SPARK_DAEMON_JAVA_OPTS:-}"
    # The task fails with the reporter, because the pool would otherwise stop scaling unnoticed.
    { python3 demand.py || kill $$; } &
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
    export SPARK_DAEMON_MEMORY=192m SPARK_DAEMON_JAVA_OPTS="-Xms192m ${SPARK_DAEMON_JAVA_OPTS:-}"
    exec "$SPARK_HOME/bin/spark-class" org.apache.spark.deploy.worker.Worker \
        --host "$HOST" --port "$PORT_WORKER" --webui-port "$PORT_UI" --work-dir "$PWD/work" \
        --cores "$CORES" --memory "$((($(memory_in_mib) - 256) * 3 / 4))m" \
        "spark://$SPARK_MASTER:7077"
}

registered() {
    exec 3<>"/dev/tcp/$HOST/$PORT_UI"
    printf 'GET /json/ HTTP/1.0\r\n\r\n' >&3
    grep -q '"masterurl" *: *"spark:' <&3
}

submit() {
    configure <<END
spark.master=spark://${SPARK_MASTER:?set it to the name of the instance}:7077
spark.dynamicAllocation.enabled=true
spark.executor.cores=1
spark.ui.enabled=false
END
    exec "$SPARK_HOME/bin/spark-submit" "$@"
}

case $1 in
master) master ;;
worker) worker ;;
registered) registered ;;
submit) submit "${@:2}" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
