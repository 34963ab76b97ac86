#!/bin/sh
# Usage: etcd.sh serve | check-version | snapshot | ctl ARGUMENT...
set -eu
umask 077
PATH="$PWD/dist/bin:$PATH"
zone=$(echo "$KELSON_NAMESPACE" | tr / '\n' | tac | paste -sd .)
domain=$NAME.$zone.kelson-task.internal
# Members address each other by name, which survives a change of node or host port.
peer=https://$MEMBER.$domain:2380
# 3.6 panics if it replays the v2 entries that each health check of 3.4 writes. So 3.5 takes a Raft
# snapshot after this many entries, and an upgrade from it first appends more than that.
snapshot_count=200

ctl() { etcdctl --cacert ca.crt --cert member.crt --key member.key "$@"; }

issue_certificate() {
    openssl x509 -in ca.pem -out ca.crt
    openssl req -config /dev/null -x509 -CA ca.pem -CAkey ca.pem -days 3650 -subj "/CN=$MEMBER" \
        -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout member.key -out member.crt \
        -addext extendedKeyUsage=serverAuth,clientAuth -addext authorityKeyIdentifier=keyid \
        -addext "subjectAltName=DNS:$NAME,DNS:$NAME.$zone.kelson.internal,DNS:*.$domain"
}

# Registers this member in place of its predecessor, and sets `cluster`. Fails until that is done.
join() {
    others=--endpoints=$(seq 0 $((MEMBERS - 1)) | grep -vx "$ORDINAL" |
        sed "s|.*|https://member-&.$domain:2379|" | paste -sd ,)
    # Each line is: ID, started or unstarted, name, peer URL, client URL, whether it is a learner.
    # A cluster of one has no quorum between adding this member and its start.
    [ "$minor" -lt 6 ] || set -- --consistency=s
    list=$(ctl "$others" member list "$@") || return
    own=$(echo "$list" | grep -F "$peer") || true
    case $own in
    *unstarted*)
        cluster=$(echo "$list" | sed -E 's|.*(https://([^.]+)[^,]*:2380).*|\2=\1|' | paste -sd ,)
        return 0
        ;;
    ?*) ctl "$others" member remove "${own%%,*}" ;;
    *)
        # New members join one at a time, or the cluster would lose its quorum.
        if [ "$(echo "$list" | grep -c ', started,')" -ge "$ORDINAL" ]; then
            cluster=$(ctl "$others" member add "$MEMBER" --peer-urls "$peer" |
                sed -n 's/^ETCD_INITIAL_CLUSTER="\(.*\)"/\1/p')
            [ -z "$cluster" ] || return 0
        fi
        ;;
    esac
    return 1
}

own_minor() { etcd --version | sed -n 's/^etcd Version: 3\.\([0-9]*\).*/\1/p'; }

refuse_skipped_version() { # CURRENT_MINOR
    [ "$(own_minor)" -gt $(($1 + 1)) ] || return 0
    echo "etcd 3.$1 cannot be upgraded to 3.$(own_minor): set version to a release of 3.$(($1 + 1)) first" >&2
    exit 1
}

# If no member answers, the server checks its own data.
check_version() {
    issue_certificate
    all=$(seq -s , -f "https://member-%g.$domain:2379" 0 $((MEMBERS - 1)))
    oldest=$(ctl --endpoints "$all" endpoint status | cut -d , -f 3 | cut -d . -f 2 | sort -n | head -1)
    [ -n "$oldest" ] || return 0
    refuse_skipped_version "$oldest"
    [ "$(own_minor)" -ge "$oldest" ] ||
        { echo "etcd 3.$oldest cannot be downgraded: revert the change of version" >&2 && exit 1; }
    [ "$oldest.$(own_minor)" = 5.6 ] || return 0
    # Listing alarms goes through the log, and changes nothing.
    for _ in $(seq 0 "$snapshot_count"); do ctl --endpoints "$all" alarm list >/dev/null; done
}

serve() {
    issue_certificate
    minor=$(own_minor)
    # etcd ignores both once it has a write-ahead log.
    cluster=$MEMBER=$peer state=new
    if [ -d data/etcd/member/wal ]; then
        rm -f data/creates-cluster
        # Data without the link is of 3.4, unless an image wrote it.
        if [ -d dist ]; then assumed=4; else assumed=$minor; fi
        refuse_skipped_version "$(readlink data/minor-version || echo "$assumed")"
    elif [ "$MEMBERS" -gt 1 ] && [ ! -f data/creates-cluster ]; then
        state=existing
        until join; do sleep 1; done
    fi
    ln -sfn "$minor" data/minor-version
    sync data/
    # Patroni uses the JSON gateway.
    case $minor in
    4) set -- --experimental-peer-skip-client-san-verification --enable-grpc-gateway=false ;;
    5) set -- --experimental-peer-skip-client-san-verification --snapshot-count "$snapshot_count" ;;
    *) set -- --peer-skip-client-san-verification ;;
    esac
    address=$(getent ahostsv4 "$HOST" | sed 's/ .*//;q')
    # A peer's source address is its node's, which its certificate does not name.
    # shellcheck disable=SC2086 # FLAGS is a list.
    exec etcd --name "$MEMBER" --data-dir data/etcd --logger zap \
        --initial-cluster "$cluster" --initial-cluster-state "$state" --initial-cluster-token "$domain" \
        --listen-peer-urls "https://$address:$PORT_PEER" --initial-advertise-peer-urls "$peer" \
        --listen-client-urls "https://$address:$PORT_CLIENT" \
        --advertise-client-urls "https://$MEMBER.$domain:2379" \
        --listen-metrics-urls "http://$address:$PORT_METRICS" \
        --client-cert-auth --trusted-ca-file ca.crt --cert-file member.crt --key-file member.key \
        --peer-client-cert-auth --peer-trusted-ca-file ca.crt \
        --peer-cert-file member.crt --peer-key-file member.key "$@" $FLAGS
}

case $1 in
serve) serve ;;
check-version) check_version ;;
snapshot)
    trap 'rm -f "snapshot.$$"' EXIT
    ctl --endpoints "https://$MEMBER.$domain:2379" snapshot save "snapshot.$$" >&2
    cat "snapshot.$$"
    ;;
ctl) shift && ctl --endpoints "https://$MEMBER.$domain:2379" "$@" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
