#!/usr/bin/env bash
# Uses the store with restic, and tries each port without a key.
set -euo pipefail
PATH="$PWD/env/bin:$PATH"
host=$NAME.default.kelson.internal:8333
url=https://$host
[ "$TLS" = true ] || url=http://$host
export RESTIC_CACERT=tls/ca.crt RESTIC_REPOSITORY=s3:$url/tests RESTIC_PASSWORD=password
domain=$NAME.default.kelson-task.internal

refuses() { # PATTERN ARGUMENT...
    local answer
    answer=$(curl --insecure --silent --show-error --verbose --max-time 20 "${@:2}" 2>&1) || true
    grep -E "$1" <<<"$answer" || { echo "$answer" && exit 1; }
}

s3() {
    curl --silent --show-error --fail --cacert tls/ca.crt --aws-sigv4 aws:amz:us-east-1:s3 \
        --config - "$@" <<<"user = $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"
}

case $1 in
init) restic init ;;
write) head -c 20M /dev/urandom | restic backup --stdin --stdin-filename "$2" ;;
read)
    restic check --read-data
    for file in "${@:2}"; do
        test "$(restic dump --path "/$file" latest "/$file" | wc -c)" = $((20 << 20))
    done
    ;;
drill-anonymous)
    refuses AccessDenied "$url/tests/config"
    refuses AccessDenied -X PUT "$url/other"
    refuses SignatureDoesNotMatch --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:wrong" "$url/tests/config"
    for port in master-0:19333 volume-0:{8080,18080} gateway-0:{8888,18888,18333}; do
        # In TLS 1.2, a missing client certificate fails the handshake itself.
        refuses 'alert (handshake failure|bad certificate)' --tls-max 1.2 "https://${port/:/.$domain:}/"
    done
    ;;
drill-tls)
    s3 "https://$host/"
    refuses 'HTTP request to an HTTPS server|reset by peer' "http://$host/"
    ;;
bucket) s3 -X PUT "$url/drill" ;;
drill-write)
    while sleep 0.2; do
        id=${EPOCHREALTIME/./}-$RANDOM
        if s3 --max-time 2 -X PUT -H 'Content-Type: text/plain' --data-binary "has $id"$'\n' "$url/drill/$id"; then echo "ack $id"; fi
    done
    ;;
drill-read)
    # Each object holds its own line, so a name without data counts as lost.
    retry=(--max-time 30 --retry 5 --retry-all-errors)
    while :; do
        page=$(s3 "${retry[@]}" "$url/drill?marker=${marker:-0}")
        keys=$(grep -oP '<Key>\K[^<]+' <<<"$page") || break
        mapfile -t ids <<<"$keys"
        s3 "${retry[@]}" --parallel --parallel-max 8 "${ids[@]/#/$url/drill/}" || true
        [[ $page == *'<IsTruncated>true'* ]] || break
        marker=${ids[-1]}
    done
    ;;
drill-version) s3 --include "$url/" | grep -i '^server:' ;;
drill-outside) s3 --connect-to "::$2:" "$url/drill?max-keys=1" ;;
drill-locate)
    for master in 0 1 2; do
        metrics=$(curl --silent --show-error "http://master-$master.$domain:9327/metrics")
        if grep -qx 'SeaweedFS_master_is_leader 1' <<<"$metrics"; then echo "10$master"; fi
    done
    ;;
*) exit 2 ;;
esac
