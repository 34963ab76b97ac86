#!/bin/sh
# Usage: etcd.sh ctl ARGUMENT... | snapshot
# The manifest calls serve, promote, check-version, leave and backup.
set -eu
umask 077
PATH="$PWD/dist/bin:$PATH"
zone=$(echo "$KELSON_NAMESPACE" | tr / '\n' | tac | paste -sd .)
service=$NAME.$zone.kelson.internal
domain=$NAME.$zone.kelson-task.internal
# Members address each other by name, which survives a change of node or host port.
peer=https://$MEMBER.$domain:2380
# 3.6 panics if it replays the v2 entries that each health check of 3.4 writes. So 3.5 takes a Raft
# snapshot after this many entries, and an upgrade from it first appends more than that.
snapshot_count=200
peer_pem=member.pem
[ "$PEER_CERTIFICATES" != workload ] || peer_pem=workload/combined.pem
mebibytes=${QUOTA%[MG]i}
[ "$QUOTA" = "${mebibytes}Mi" ] || mebibytes=$((mebibytes * 1024))
# The last of a repeated flag wins.
FLAGS="--quota-backend-bytes=$((mebibytes << 20)) $FLAGS"

fail() { echo "$*" >&2 && exit 1; }
ctl() { etcdctl --cacert ca.crt --cert member.crt --key member.key "$@"; }
own_ctl() { ctl --endpoints "https://$MEMBER.$domain:2379" "$@"; }
# Asks any ready member.
cluster_ctl() { ctl --endpoints "https://$service:2379" "$@"; }

issue_certificate() {
    openssl x509 -in ca.pem -out ca.crt
    openssl req -config /dev/null -x509 -CA ca.pem -CAkey ca.pem -days 3650 -subj "/CN=$MEMBER" \
        -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout member.key -out member.crt \
        -addext extendedKeyUsage=serverAuth,clientAuth -addext authorityKeyIdentifier=keyid \
        -addext "subjectAltName=DNS:$NAME,DNS:$service,DNS:*.$domain"
    cat member.key member.crt >member.pem
    peer_cas >peer-ca.crt
}

peer_cas() { cat ca.crt ${PEER_CERTIFICATES:+"$PEER_CERTIFICATES/ca.crt"}; }

# The names come from DNS, so that a change of their number restarts no member.
members() {
    index=0
    while getent hosts "member-$index.$domain." >/dev/null; do
        echo "member-$index"
        index=$((index + 1))
    done
}

peer_get() { # MEMBER PORT PATH
    printf 'GET %s HTTP/1.0\r\n\r\n' "$3" | timeout 5 openssl s_client -quiet -connect "$1.$domain:$2" \
        -cert "$peer_pem" -CAfile peer-ca.crt -verify_hostname "$service" -verify_return_error
}

# Sets `own` to this member's line of the list, if it has one: ID, started or unstarted, name, peer
# URL, client URL, whether it is a learner.
read_members() {
    list=$(cluster_ctl "$@" member list) || return
    own=$(echo "$list" | grep -F "$peer") || true
}

is_removed() { read_members --dial-timeout 1s --command-timeout 1s 2>/dev/null && [ -z "$own" ]; }

# Registers this member in place of its predecessor, and sets `cluster`. Fails until that is done.
# As a learner, it does not count towards the quorum before it has the data.
join() {
    read_members --command-timeout 2s || return
    case $own in
    '') cluster_ctl member add "$MEMBER" --learner --peer-urls "$peer" >/dev/null && read_members || return ;;
    *unstarted*) ;;
    *) cluster_ctl member remove "${own%%,*}" && join && return || return ;;
    esac
    [ -n "$own" ] || return
    cluster=$(echo "$list" | sed -E 's|.*(https://([^.]+)[^,]*:2380).*|\2=\1|' | paste -sd ,)
}

promote() {
    until [ -f started ]; do sleep 0.02; done
    while [ -f data/learner ]; do
        if read_members && [ "${own##*, }" = false ]; then
            rm data/learner
        elif [ -z "${own-}" ] || ! cluster_ctl member promote "${own%%,*}"; then
            # The leader refuses until the member has caught up.
            sleep 0.5
        fi
    done
}

leave() {
    issue_certificate
    until read_members && [ -z "$own" ]; do
        if [ -z "${own-}" ] || ! cluster_ctl member remove "${own%%,*}"; then sleep 1; fi
    done
}

own_minor() { etcd --version | sed -n 's/^etcd Version: 3\.\([0-9]*\).*/\1/p'; }

refuse_skipped_version() { # CURRENT_MINOR
    [ "$(own_minor)" -le $(($1 + 1)) ] ||
        fail "etcd 3.$1 cannot be upgraded to 3.$(own_minor): set version to a release of 3.$(($1 + 1)) first"
}

# Refuses an update after which this member could not work with the others. If no member answers,
# the server checks its own data.
check_version() {
    issue_certificate
    for other in $(members); do
        peer_get "$other" 2380 /version >>versions 2>errors || true
        echo >>versions
        if [ "$other" != "$MEMBER" ] && grep -qE 'verify error|alert' errors; then
            fail "$other and the updated $MEMBER would reject each other's certificates: revert the commit." \
                "Change peerCertificates through migrate, and rotate the CA only once it is workload."
        fi
    done
    oldest=$(sed -n 's/.*"etcdserver":"3\.\([0-9]*\).*/\1/p' versions | sort -n | head -1)
    [ -n "$oldest" ] || return 0
    refuse_skipped_version "$oldest"
    [ "$(own_minor)" -ge "$oldest" ] || fail "etcd 3.$oldest cannot be downgraded: revert the change of version"
    # The entries reach every member, so the first one's update adds them for all.
    if [ "$oldest.$(own_minor)" != 5.6 ] || grep -qF '"etcdserver":"3.6' versions; then return 0; fi
    # Listing alarms goes through the log, and changes nothing.
    for _ in $(seq 0 "$snapshot_count"); do cluster_ctl alarm list >/dev/null; done
}

# etcd starts from a database that is no older than its Raft snapshot, and a log that is no older
# than the database. The files are therefore copied in that order.
backup() {
    rm -rf backup
    trap 'rm -rf backup' EXIT
    mkdir -p backup/member/snap backup/member/wal
    own_ctl get --keys-only --write-out fields revision | sed -n 's/^"Revision" : //p' | grep . >backup/revision
    find data/etcd/member/snap -name '*.snap' -exec cp -t backup/member/snap {} +
    own_ctl snapshot save backup/snapshot.db >&2
    cp data/etcd/member/wal/*.wal backup/member/wal/
    readlink data/minor-version >backup/minor-version
    tar -cC backup revision minor-version snapshot.db member
}

# A backup is loaded only if all members are without data, or there could be two clusters.
has_newest_backup() {
    [ -f data/backup.tar ] || return
    for other in $(members); do
        revision=$(peer_get "$other" 2381 /revision 2>/dev/null | sed -n 's/^revision //p')
        [ -n "$revision" ] || { echo "not loading the backup: $other has data, or is down" >&2 && return 1; }
        echo "$revision $other"
    done >revisions
    [ "$(sort -k 1,1nr -k 2 revisions | sed 's/.* //;q')" = "$MEMBER" ]
}

# Turns the backup into the data of a cluster of one, on sockets that no other task reaches.
load_backup() {
    rm -rf data/new
    mkdir data/new
    tar -xf data/backup.tar -C data/new --no-same-owner
    read -r written <data/new/minor-version
    [ "$written" = "$minor" ] || fail "the backup is of etcd 3.$written: set version to a release of it"
    # A snapshot is the database and its SHA-256.
    mv data/new/snapshot.db data/new/member/snap/db
    truncate -s -32 data/new/member/snap/db
    rm data/new/revision data/new/minor-version
    # shellcheck disable=SC2086 # FLAGS is a list.
    etcd --name "$MEMBER" --data-dir data/new --logger zap --force-new-cluster \
        --listen-peer-urls unix://peer:0 --listen-client-urls unix://client:0 \
        --advertise-client-urls unix://client:0 $FLAGS &
    private=$!
    until list=$(etcdctl --endpoints unix://client:0 member list) && [ "$(echo "$list" | wc -l)" = 1 ]; do
        kill -0 "$private" || fail "etcd cannot load the backup"
        sleep 0.5
    done
    # The backup may be of another slot or instance.
    echo "$list" | grep -qF "$peer" ||
        etcdctl --endpoints unix://client:0 member update "${list%%,*}" --peer-urls "$peer"
    kill "$private"
    wait "$private" || true
    rm -rf data/etcd data/learner
    mv data/new data/etcd
}

# Joins the cluster, or loads a backup. Meanwhile it tells the others which revision it could load.
await_cluster() {
    mkdir -p waiting
    revision=0
    [ ! -f data/backup.tar ] || revision=$(tar -xOf data/backup.tar --occurrence revision)
    echo "revision $revision" >waiting/revision
    (cd waiting && exec openssl s_server -quiet -WWW -accept "$address:$PORT_METRICS" -cert "../$peer_pem") \
        </dev/null >/dev/null 2>&1 &
    announcer=$!
    touch data/learner
    until join; do
        if has_newest_backup; then
            load_backup
            break
        fi
        sleep 1
    done
    kill "$announcer" || true
    wait "$announcer" || true
}

# etcd loads a renewed certificate by itself, but its CAs only at a start. Members take turns.
stop_for_new_cas() { # PID
    [ -n "$PEER_CERTIFICATES" ] || return 0
    while peer_cas | cmp -s - peer-ca.crt; do sleep 1; done
    sleep $((ORDINAL * 3))
    echo "restarting etcd, because the workload CAs have changed" >&2
    touch restart
    kill "$1"
    # It would wait for its clients' watches to end, into the next member's turn.
    sleep 1
    kill -KILL "$1"
}

supervise() {
    stopping=false
    while :; do
        "$@" &
        server=$!
        trap 'stopping=true; kill "$server"' TERM
        stop_for_new_cas "$server" &
        watcher=$!
        touch started
        status=0
        wait "$server" || status=$?
        if $stopping; then
            wait "$server" || true
            exit 0
        fi
        trap - TERM
        kill "$watcher" 2>/dev/null || true
        rm restart 2>/dev/null || break
        peer_cas >peer-ca.crt
    done
    # After `leave`, a restart before the scale-down stops this task would join the cluster again.
    if is_removed; then sleep 60; fi
    exit "$status"
}

serve() {
    issue_certificate
    minor=$(own_minor)
    address=$(getent ahostsv4 "$HOST" | sed 's/ .*//;q')
    # etcd ignores both once it has a write-ahead log.
    cluster=$MEMBER=$peer state=new
    if [ -d data/etcd/member/wal ]; then
        rm -f data/creates-cluster
        if [ "$(members)" != "$MEMBER" ] && is_removed; then
            echo "the cluster has removed this member: moving its data to data/removed" >&2
            rm -rf data/removed
            mv data/etcd data/removed
        fi
    fi
    if [ -d data/etcd/member/wal ]; then
        # Data without the link is of 3.4, unless an image wrote it.
        if [ -d dist ]; then assumed=4; else assumed=$minor; fi
        refuse_skipped_version "$(readlink data/minor-version || echo "$assumed")"
    elif [ -f data/backup.tar ] || { [ ! -f data/creates-cluster ] && [ "$(members)" != "$MEMBER" ]; }; then
        state=existing
        await_cluster
    else
        rm -f data/learner
    fi
    ln -sfn "$minor" data/minor-version
    sync data/
    rm -f data/backup.tar
    # Patroni uses the JSON gateway.
    case $minor in
    4) set -- --experimental-peer-skip-client-san-verification --enable-grpc-gateway=false ;;
    5) set -- --experimental-peer-skip-client-san-verification --snapshot-count "$snapshot_count" ;;
    *) set -- --peer-skip-client-san-verification ;;
    esac
    # Every workload can get a certificate from the workload CA, so a peer must have this one's name.
    # Its source address may be missing from its certificate.
    # shellcheck disable=SC2086 # FLAGS is a list.
    supervise etcd --name "$MEMBER" --data-dir data/etcd --logger zap \
        --initial-cluster "$cluster" --initial-cluster-state "$state" --initial-cluster-token "$domain" \
        --listen-peer-urls "https://$address:$PORT_PEER" --initial-advertise-peer-urls "$peer" \
        --listen-client-urls "https://$address:$PORT_CLIENT" \
        --advertise-client-urls "https://$MEMBER.$domain:2379" \
        --listen-metrics-urls "http://$address:$PORT_METRICS" \
        --client-cert-auth --trusted-ca-file ca.crt --cert-file member.crt --key-file member.key \
        --peer-client-cert-auth --peer-trusted-ca-file peer-ca.crt --peer-cert-allowed-hostname "$service" \
        --peer-cert-file "$peer_pem" --peer-key-file "$peer_pem" "$@" $FLAGS
}

case $1 in
serve | promote | leave | backup) "$1" ;;
check-version) check_version ;;
snapshot)
    trap 'rm -f "snapshot.$$"' EXIT
    own_ctl snapshot save "snapshot.$$" >&2
    cat "snapshot.$$"
    ;;
ctl) shift && own_ctl "$@" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
