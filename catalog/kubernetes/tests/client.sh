#!/usr/bin/env bash
# Uses kubectl with the kubeconfig that a shell step fetched, through the API server's DNS name.
set -euo pipefail
export KUBECONFIG=${SCRATCH:-}/kubeconfig

kubectl() { dist/bin/kubectl --server "https://$NAME" "$@"; }
# Requests fail while the API server restarts.
retry() { until "$@"; do sleep 2; done; }
prints() { [[ $(kubectl "${@:2}") == *"$1"* ]]; }

# Sends the query $1 to the web tier through a node port, and prints the lines that match $2.
answers() {
    { printf 'GET /cgi-bin/web?%s HTTP/1.0\r\n\r\n' "$1" >&3 && timeout 5 grep "$2" <&3; } 3<>"/dev/tcp/$NAME-nodes/80"
}

case $1 in
host)
    # Uses the kubeconfig's own address. A task of a rootless agent finds the host's loopback at 10.0.2.2.
    cp "$KUBECONFIG" own
    [[ $HOST != 0.0.0.0 ]] || sed -i s/127.0.0.1/10.0.2.2/ own
    dist/bin/kubectl --kubeconfig own version | grep 'Server Version: v1'
    ;;
anonymous)
    reply=$(KUBECONFIG=/dev/null kubectl --insecure-skip-tls-verify --token wrong get --raw /api 2>&1) || true
    grep 'logged in' <<<"$reply"
    ;;
write) retry kubectl create configmap "$2" --from-literal "value=$2" ;;
read) retry prints "$2" get configmap "$2" -o 'jsonpath={.data.value}' ;;
create)
    retry kubectl create deployment "$2" --image localhost/busybox:1 -- \
        /busybox sh -c "echo hello from $2; exec /busybox sleep 3600"
    ;;
pending) retry prints Unschedulable get pods -l "app=$2" -o 'jsonpath={..conditions[*].reason}' ;;
running)
    retry prints "hello from $2" logs "deployment/$2"
    retry prints "$2-" exec "deployment/$2" -- /busybox hostname
    ;;
# The store sees the address of the pod on the other node.
shop) retry answers peer '^10[.]244[.]0[.][1-9]' ;;
drill-write)
    for ((id = 0; ; id++)); do
        answers "$KELSON_TASK_ID-$id" '^ack ' || true
        sleep 0.2
    done
    ;;
drill-read) retry answers list '^has ' ;;
capacity) prints 768Mi get node node-0 -o 'jsonpath={.status.allocatable.memory}' ;;
*) exit 2 ;;
esac
