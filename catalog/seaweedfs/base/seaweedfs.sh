#!/usr/bin/env bash
# Usage: seaweedfs.sh master | volume | gateway | repair | has-leader | serves | evacuate | dump | shell [COMMAND...]
set -euo pipefail
umask 077
PATH="$PWD/env/bin:$PATH"
zone=
for label in ${KELSON_NAMESPACE//\// }; do zone=$label${zone:+.$zone}; done
domain=$NAME.$zone.kelson-task.internal
# With ports that are 10000 apart, 4.09 and 4.18 give a master different Raft names.
seeds=$(seq -s , -f "master-%g.$domain:9334.19333" 0 $((MASTERS - 1)))
# With any other address, a server also listens on localhost, in part without TLS.
bind=0.0.0.0
[ "$HOST" != 127.0.0.1 ] || bind=$HOST
addresses=(-ip "$MEMBER.$domain" -ip.bind "$bind")
metrics=(-metricsIp "$bind" -metricsPort "${PORT_METRICS:-0}")

issue_certificate() { # CA NAME
    openssl x509 -in "$1.pem" -out "$1.crt"
    openssl req -config /dev/null -x509 -CA "$1.pem" -CAkey "$1.pem" -days 3650 -subj "/CN=$MEMBER" \
        -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout "$2.key" -out "$2.crt" \
        -addext extendedKeyUsage=serverAuth,clientAuth -addext "subjectAltName=DNS:*.$domain" 2>&1 | sed '/^-*$/d'
}

# The chain is member, ca, root-ca, and both CAs are trusted. So old and new members accept each
# other while one CA is rotated. The root is signed again to lift its path length of 0.
cross_sign() {
    echo basicConstraints=critical,CA:true >root.ext
    openssl x509 -in root-ca.pem -key root-ca.pem -preserve_dates -extfile root.ext >>ca.crt
    openssl x509 -in ca.pem -CA root-ca.pem -CAkey root-ca.pem -preserve_dates >>member.crt
}

# SeaweedFS acknowledges an S3 write without fsync. Files inherit this attribute.
write_synchronously() {
    chattr -R +S data/ || echo "cannot run chattr +S: a power failure can lose recent writes" >&2
}

# Ends when one of the background processes does.
supervise() {
    trap 'kill $(jobs -p); wait; exit' TERM
    wait -n
}

# A master's Raft identity contains the port that it binds, so that cannot be its changing host
# port. It binds fixed ports at a loopback address of its own, behind a relay.
master_address() { echo "127.1.$((PORT_MASTER_RPC / 256)).$((PORT_MASTER_RPC % 256))"; }

master() {
    local peers=$seeds replication=00$((COPIES - 1))
    [ "$SPREAD" = node ] || replication=0$((COPIES - 1))0
    ((MASTERS > 1)) || peers=none
    # The master assigns writes to a lost volume server until its connection ends.
    local keepalive=keepalive,keepidle=6,keepintvl=2,keepcnt=3
    socat "TCP4-LISTEN:$PORT_MASTER_RPC,bind=$bind,fork,reuseaddr,nodelay,$keepalive,backlog=128" \
        "TCP4:$(master_address):19333,nodelay" &
    weed -logtostderr master -ip "$MEMBER.$domain" -ip.bind "$(master_address)" -peers "$peers" \
        -port 9334 -port.grpc 19333 -mdir "$(mktemp -dp /tmp)" -disableHttp -telemetry=false -electionTimeout 2s \
        -defaultReplication "$replication" -volumeSizeLimitMB 1024 "${metrics[@]}" &
    supervise
}

get() { # ADDRESS PATH
    printf 'GET %s HTTP/1.0\r\n\r\n' "$2" | socat -d0 -t 5 - \
        "OPENSSL:$1,cert=member.crt,key=member.key,cafile=ca.crt,commonname=$MEMBER.$domain"
}

has_leader() { [[ $(get "$(master_address):9334" /cluster/status) == *'"Leader":"'* ]]; }

# The filer's check reads the metadata store. The S3 server opens its RPC port last.
serves() {
    : <>"/dev/tcp/127.0.0.1/$PORT_S3_RPC"
    [[ $(get "127.0.0.1:$PORT_FILER" /healthz) == HTTP/1.?\ 200* ]] || { echo "the filer cannot read its metadata" && exit 1; }
}

# Backups have no indexes, and can end within an object. An index appears only when it is complete.
rebuild_indexes() {
    local file
    for file in data/*.dat; do
        [[ -s $file && ! -f ${file%.dat}.idx && ! -f ${file%.dat}.note ]] || continue
        rm -rf data/rebuild && mkdir data/rebuild
        ln "$file" data/rebuild/
        weed -logtostderr fix -ignoreError data/rebuild
        mv data/rebuild/*.idx data/
    done
    rm -rf data/rebuild
}

volume() {
    local rack=
    [ "$SPREAD" = node ] || rack=${KELSON_ZONE:-$MEMBER}
    write_synchronously
    rebuild_indexes
    exec weed -logtostderr volume "${addresses[@]}" "${metrics[@]}" -master "$seeds" -rack "$rack" -port "$PORT_VOLUME" \
        -port.grpc "$PORT_VOLUME_RPC" -dir data/ -max 10000 -minFreeSpace 1GiB -preStopSeconds 2
}

start_s3() {
    local flags
    read -ra flags <<<"$S3_FLAGS"
    [ "$TLS" = false ] || flags+=(-cert.file tls/tls.crt -key.file tls/tls.key)
    loaded=$(<tls/tls.crt)
    weed -logtostderr s3 -filer "$MEMBER.$domain:$PORT_FILER.$PORT_FILER_RPC" -ip.bind "$bind" -port "$PORT_S3" \
        -port.grpc "$PORT_S3_RPC" -port.iceberg 0 -concurrentUploadLimitMB 128 -allowDeleteBucketNotEmpty=false \
        "${metrics[@]}" "${flags[@]}" &
    s3=$!
}

# The server reloads its certificate every five hours, which is too late only in a rotation of the CA.
follow_rotation() {
    [[ $TLS == true && $(<tls/tls.crt) != "$loaded" && $(<tls/ca.crt) == *BEGIN*BEGIN* ]] || return 0
    sleep $((ORDINAL * 4))
    kill "$s3"
    wait "$s3" || true
    start_s3
}

# The shell exits with 0 even if a command fails, so these two look for its summary.
dump() {
    shell "fs.meta.save -o $PWD/names.dump /" | grep 'is saved to' >&2
    cat names.dump
    rm names.dump
}

load_dump() {
    [ -f data/names.dump ] || return 0
    until shell "fs.meta.load -v=false $PWD/data/names.dump" | grep 'is loaded'; do
        echo "the restored names are not loaded yet; retrying" >&2
        sleep 2
    done
    rm data/names.dump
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
    local filer=$!
    load_dump
    start_s3
    trap : HUP
    while kill -0 "$filer" && kill -0 "$s3"; do
        follow_rotation
        supervise || true
    done
    exit 1
}

shell() {
    (($# > 0)) || exec weed -logtostderr shell -master "$seeds"
    printf '%s\n' "$@" | timeout "${LIMIT:-0}" weed -logtostderr shell -master "$seeds"
}

# One line per volume: its ID, `rw` or `ro`, and the servers that have a copy.
locations() {
    LIMIT=30s shell volume.list | awk '
        /Topology/ { answered = 1 }
        $1 == "DataNode" { node = $2 }
        tolower($0) ~ /^ *volume id:/ {
            id = $2
            gsub(/[^0-9]/, "", id)
            nodes[id] = nodes[id] " " node
            if (tolower($0) ~ /read_?only: *true/) sealed[id] = 1
        }
        END { for (id in nodes) print id, (id in sealed ? "ro" : "rw") nodes[id]; exit !answered }'
}

# Usage: marks -readonly | -writable
# Turns lines of `locations` into commands. A server's ID lacks its RPC port, so they use service ports.
marks() {
    awk -v flag="$1" '{
        for (i = 3; i <= NF; i++) { sub(/:.*/, ":8080", $i); print "volume.mark", flag, "-volumeId", $1, "-node", $i }
    }'
}

# A server caches the locations of a volume's other copies for ten minutes, and a write to an
# outdated one fails or stores too few copies. So a volume is read-only for that long after a move.
# The metadata store lists those to reopen, because others can be read-only for being damaged.
records=/etc/kelson
sealed() { LIMIT=15s shell "$@" "fs.ls $records" | grep -oP '(^|\s)sealed-\K\d+' || true; }

record_writable() { # LOCATIONS
    local ids recorded
    ids=$(awk '$2 == "rw" { print $1 }' <<<"$1")
    [ -n "$ids" ] || return 0
    recorded=$(sealed "$(awk -v folder="$records" '{ print "fs.mkdir", folder "/sealed-" $1 }' <<<"$ids")")
    if grep -qvxF "${recorded:-none}" <<<"$ids"; then
        echo "cannot record the volumes to move: no gateway reaches the metadata store" >&2 && return 1
    fi
}

declare -A last_seen unchanged_since
reopen_moved_volumes() {
    local ids list id line
    ids=$(sealed)
    [ -n "$ids" ] || return 0
    # An evacuation holds the lock.
    LIMIT=10s shell lock unlock && list=$(locations) || return
    for id in $ids; do
        line=$(awk -v id="$id" '$1 == id' <<<"$list")
        if [ "${last_seen[$id]-none}" != "$line" ]; then last_seen[$id]=$line unchanged_since[$id]=$SECONDS; fi
        ((SECONDS - ${unchanged_since[$id]} > 630)) || continue
        if [[ $line != *' ro '* ]]; then
            LIMIT=15s shell "fs.rm -rf $records/sealed-$id" || return
            unset "last_seen[$id]"
        elif (($(wc -w <<<"$line") - 2 == COPIES)); then
            LIMIT=15s shell lock "$(marks -writable <<<"$line")" unlock || return
        fi
    done
}

# The masters can do this too, but wait forever for a server that fails meanwhile.
repair() {
    local list counts uneven previous=$COPIES round
    until [ "$SPREAD" = node ] || (($(LIMIT=30s shell cluster.ps | grep -cF "* rack:") >= COPIES)); do
        echo "waiting for volume servers in $COPIES zones; with fewer zones, install with spread=node" >&2
        sleep 5
    done
    for ((round = 1; ; round++)); do
        if list=$(locations); then
            counts=$(awk 'NF { print NF - 2 }' <<<"$list" | sort -nu)
        else
            list='' counts=0
        fi
        counts=${counts:-$COPIES}
        if ((${counts%%$'\n'*} >= COPIES)); then touch replicated; else rm -f replicated; fi
        # Twice in a row, so that a restart copies nothing.
        if [[ $counts != "$COPIES" && $previous != "$COPIES" ]]; then
            uneven=$(awk -v n="$COPIES" 'NF - 2 != n' <<<"$list")
            record_writable "$uneven" && LIMIT=10m shell lock "$(marks -readonly <<<"$uneven")" \
                'volume.fix.replication -apply' unlock || echo "the repair failed, and is retried" >&2
        elif ((round % 240 == 0)); then
            LIMIT=2m shell 'fs.log.purge -daysAgo=7' 's3.clean.uploads -timeAgo=24h' || echo "the cleanup failed" >&2
        fi
        ((round % 4 != 1)) || reopen_moved_volumes || echo "cannot reopen moved volumes yet" >&2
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
    local node own
    # A server that is down would look empty.
    socat -u /dev/null "TCP4:$MEMBER.$domain:18080,connect-timeout=10"
    node=$(listed_address)
    if [ -n "$node" ]; then
        own=$(locations | awk -v node="$node" 'index($0, " " node)')
        record_writable "$own"
        LIMIT=1h shell lock "$(marks -readonly <<<"$own")" "volumeServer.evacuate -node $node -apply" unlock
    else
        # A new leader knows a server only after its next heartbeat.
        sleep 15
    fi
    node=$(listed_address)
    [ -z "$node" ] || { echo "$MEMBER still has data" >&2 && exit 1; }
}

case $1 in
master | volume | gateway | repair | evacuate)
    issue_certificate ca member
    cross_sign
    "$1"
    ;;
serves | dump | shell) "$@" ;;
has-leader) has_leader ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
