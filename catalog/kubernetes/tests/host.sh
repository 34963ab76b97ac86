#!/usr/bin/env bash
# The steps that run on the host. Usage: host.sh kubeconfig | import SLOT | deploy | network | limited | record | compare
set -euo pipefail
name=$KELSON_PACKAGE_NAME

# What a kubelet or a container runtime would change on its host.
state() {
    (cd /proc/sys && grep . vm/overcommit_memory kernel/panic kernel/panic_on_oops net/ipv4/ip_forward)
    find /sys/fs/cgroup \( -name 'kubepods*' -o -name 'kelson-kubelet-*' \) -prune 2>/dev/null || true
    ls -d /run/containerd /var/lib/{kubelet,containerd,cni} /var/log/{pods,containers} /opt/containerd \
        /usr/libexec/kubernetes /sys/class/net/{tunnel,tap0} 2>/dev/null || true
    grep -c kubelet /proc/mounts || true
}

kubectl() { kelson exec "$name-nodes.0" -i -- bash node.sh kubectl "$@"; }
in_web() { kubectl exec deployment/web -i -- /busybox "$@"; }

# As in most images, a file belongs to a user other than root.
import() {
    kelson exec "$name-nodes.$1" -- env OWNER=42 bash image.sh localhost/busybox:1 runtime/bin/busybox >"$SCRATCH/image.tar"
    kelson exec "$name-nodes.$1" -i -- bash node.sh ctr images import - <"$SCRATCH/image.tar"
}

case $1 in
kubeconfig) kelson exec "$name" -- bash control.sh kubeconfig >"$SCRATCH/kubeconfig" ;;
import) import "$2" ;;
deploy)
    import 0
    import 1
    kubectl apply -f - <shop.manifest
    kubectl wait --for condition=Available --timeout 10m deployment/web deployment/store
    ;;
network)
    zone=$(tr / '\n' <<<"$KELSON_NAMESPACE" | tac | paste -sd .)
    # A pod reaches the API server by its Kubernetes name and by its Kelson name.
    for host in kubernetes.default.svc "$name.$zone"; do
        in_web nc "$host" 443 <<<$'GET / HTTP/1.0\r\n\r' | grep '400 Bad Request'
    done
    # It reaches itself through its Service, and the other node with packets of the full size.
    in_web wget -qO- 'http://web/cgi-bin/web?peer' | grep 10.244.0.
    kubectl exec deployment/store -- /busybox sh -c '/busybox seq 100000 >/data/ids'
    in_web wget -qO- 'http://store/cgi-bin/store?list' | cmp - <(seq 100000)
    kubectl exec deployment/store -- /busybox rm /data/ids
    ;;
limited)
    in_web id -u | grep -x 1000
    in_web sh -c 'cd /sys/fs/cgroup; /busybox cat memory.max 2>&- || /busybox cat memory/memory.limit_in_bytes' |
        grep -x $((64 << 20))
    ;;
record)
    # The next node to start removes the cgroups of killed ones, such as an earlier test's.
    state | while read -r line; do
        [[ $line == */kelson-kubelet-* && ! -d /proc/${line##*-} ]] || echo "$line"
    done >"$SCRATCH/host"
    ;;
compare) state | diff "$SCRATCH/host" - ;;
*) exit 2 ;;
esac
