#!/usr/bin/env bash
# Usage: seaweedfs.sh master | volume | gateway | repair | has-leader | evacuate | shell [COMMAND...]
set -euo pipefail
umask 077
PATH="$PWD/env/bin:$PATH"
zone=$(echo "$KELSON_NAMESPACE" | tr / '\n' | tac | paste -sd .)
domain=$NAME.$zone.kelson-task.internal
seeds=$(seq -s , -f "master-%g.$domain:9333" 0 $((MASTERS - 1)))
# With any other address, a server also listens on localhost, in part without TLS.
bind=0.0.0.0
[ "$HOST" != 127.0.0.1 ] || bind=$HOST
addresses=(-ip "$MEMBER.$domain" -ip.bind "$bind")

issue_certificate() { # CA NAME
    openssl x509 -in "$1.pem" -out "$1.crt"
    openssl req -config /dev/null -x509 -CA "$1.pem" -CAkey "$1.pem" -days 3650 -subj "/CN=$MEMBER" \
        -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout "$2.key" -out "$2.crt" \
        -addext extendedKeyUsage=serverAuth,clientAuth -addext "subjectAltName=DNS:*.$domain" 2>&1 | sed '/^-*$/d'
}

# SeaweedFS acknowledges an S3 write without fsync. Files inherit this attribute.
write_synchronously() {
    chattr -R +S data/ || echo "cannot run chattr +S: a power failure can lose recent writes" >&2
}

# Ends when one of the background processes does.
supervise() {
    trap 'kill $(jobs -p); wait' TERM
    wait -n
}

# A master's Raft identity contains the port that it binds, so that cannot be its changing host
# port. It binds the standard ports at a loopback address of its own, behind a relay.
master_address() { echo "127.1.$((PORT / 256)).$((PORT % 256))"; }

master() {
    local peers=$seeds
    ((MASTERS > 1)) || peers=none
    socat "TCP4-LISTEN:$PORT,bind=$bind,fork,reuseaddr,nodelay,keepalive,backlog=128" "TCP4:$(master_address):19333,nodelay" &
    weed -logtostderr master -ip "$MEMBER.$domain" -ip.bind "$(master_address)" -peers "$peers" \
        -port 9333 -mdir "$(mktemp -dp /tmp)" -disableHttp -telemetry=false -electionTimeout 2s \
        -defaultReplication "00$((COPIES - 1))" -volumeSizeLimitMB 1024 &
    supervise
}

has_leader() {
    local status
    status=$(printf 'GET /cluster/status HTTP/1.0\r\n\r\n' | socat -t 5 - \
        "OPENSSL:$(master_address):9333,cert=member.crt,key=member.key,cafile=ca.crt,commonname=$MEMBER.$domain")
    [[ $status == *'"Leader":"'* ]]
}

volume() {
    write_synchronously
    exec weed -logtostderr volume "${addresses[@]}" -master "$seeds" -port "$PORT_VOLUME" \
        -port.grpc "$PORT_VOLUME_RPC" -dir data/ -max 10000 -minFreeSpace 1GiB -preStopSeconds 2
}

gateway() {
    if [ -d data ]; then
        write_synchronously
        printf '[leveldb2]\nenabled = true\ndir = "data/filer"\n' >filer.toml
    else
        echo "$ETCD_CA" >/tmp/etcd-ca.pem
        issue_certificate /tmp/etcd-ca /tmp/etcd
        cat >filer.toml <<END
[etcd]
enabled = true
servers = "https://$ETCD.$zone.kelson.internal:2379,$(seq -s , -f "https://member-%g.$ETCD.$zone.kelson-task.internal:2379" 0 2)"
key_prefix = "$NAME."
tls_ca_file = "/tmp/etcd-ca.crt"
tls_client_crt_file = "/tmp/etcd.crt"
tls_client_key_file = "/tmp/etcd.key"
END
    fi
    # Two processes, because the filer's embedded S3 server assumes the default gRPC port.
    weed -logtostderr filer "${addresses[@]}" -master "$seeds" -port "$PORT_FILER" -port.grpc "$PORT_FILER_RPC" &
    weed -logtostderr s3 -filer "$MEMBER.$domain:$PORT_FILER.$PORT_FILER_RPC" -ip.bind "$bind" -port "$PORT_S3" \
        -port.grpc "$PORT_S3_RPC" -port.iceberg 0 -concurrentUploadLimitMB 128 -allowDeleteBucketNotEmpty=false &
    supervise
}

shell() {
    (($# > 0)) || exec weed -logtostderr shell -master "$seeds"
    printf '%s\n' "$@" | timeout "${LIMIT:-0}" weed -logtostderr shell -master "$seeds"
}

# The numbers of copies that volumes have, in ascending order.
copy_counts() {
    LIMIT=30s shell volume.list | awk '
        /Topology/ { answered = 1 }
        tolower($0) ~ /^ *volume id:/ { copies[$2]++ }
        END { for (id in copies) print copies[id]; exit !answered }' | sort -nu
}

# The masters can do this too, but wait forever for a server that fails meanwhile.
repair() {
    local counts previous=$COPIES round
    for ((round = 1; ; round++)); do
        counts=$(copy_counts) || counts=0
        counts=${counts:-$COPIES}
        if ((${counts%%$'\n'*} >= COPIES)); then touch replicated; else rm -f replicated; fi
        # Twice in a row, so that a restart copies nothing.
        if [[ $counts != "$COPIES" && $previous != "$COPIES" ]]; then
            LIMIT=10m shell lock 'volume.fix.replication -apply' unlock || echo "the repair failed, and is retried" >&2
        elif ((round % 240 == 0)); then
            LIMIT=2m shell 'fs.log.purge -daysAgo=7' 's3.clean.uploads -timeAgo=24h' || echo "the cleanup failed" >&2
        fi
        previous=$counts
        sleep 15
    done
}

# This member's address, if it has data.
listed_address() {
    local list
    if ! list=$(LIMIT=30s shell 'volume.list -v=3') || [[ $list != *Topology* ]]; then
        echo "the masters do not answer" >&2 && return 1
    fi
    sed -n "s/.*DataNode \($MEMBER\.[^ ]*\).*/\1/p" <<<"$list" | uniq
}

# Moves this member's data to the others. The shell exits with 0 even if a command fails.
evacuate() {
    local node
    # A server that is down would look empty.
    socat -u /dev/null "TCP4:$MEMBER.$domain:18080,connect-timeout=10"
    node=$(listed_address)
    if [ -n "$node" ]; then
        LIMIT=1h shell lock "volumeServer.evacuate -node $node -apply" unlock
    else
        # A new leader knows a server only after its next heartbeat.
        sleep 15
    fi
    node=$(listed_address)
    [ -z "$node" ] || { echo "$MEMBER still has data" >&2 && exit 1; }
}

[ -f member.crt ] || issue_certificate ca member
case $1 in
master | volume | gateway | repair | evacuate | shell) "$@" ;;
has-leader) has_leader ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
