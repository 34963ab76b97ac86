#!/usr/bin/env bash
# Uses the store with restic, and tries each port without a key.
set -euo pipefail
PATH="$PWD/env/bin:$PATH"
export RESTIC_REPOSITORY=s3:http://$NAME:8333/tests RESTIC_PASSWORD=password
domain=$NAME.default.kelson-task.internal

refuses() { # PATTERN ARGUMENT...
    local answer
    answer=$(curl --insecure --silent --show-error --verbose --max-time 20 "${@:2}" 2>&1) || true
    grep -E "$1" <<<"$answer" || { echo "$answer" && exit 1; }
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
anonymous)
    refuses AccessDenied "http://$NAME:8333/tests/config"
    refuses AccessDenied -X PUT "http://$NAME:8333/other"
    refuses SignatureDoesNotMatch --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:wrong" "http://$NAME:8333/tests/config"
    for port in master-0:19333 volume-0:{8080,18080} gateway-0:{8888,18888,18333}; do
        # In TLS 1.2, a missing client certificate fails the handshake itself.
        refuses 'alert (handshake failure|bad certificate)' --tls-max 1.2 "https://${port/:/.$domain:}/"
    done
    ;;
*) exit 2 ;;
esac
