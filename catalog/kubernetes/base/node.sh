#!/usr/bin/env bash
# The host's side of a node: its cgroups, its namespaces and its user-space network.
# Usage: node.sh serve | ctr ARGUMENT... | kubectl ARGUMENT...
set -euo pipefail
PATH="$PWD/kubernetes/bin:$PWD/add-ons/bin:$PWD/runtime/usr/bin:$PATH"
# shellcheck source-path=SCRIPTDIR source=credentials.sh
. ./credentials.sh
# shellcheck source-path=SCRIPTDIR source=cgroups.sh
. ./cgroups.sh

# As an agent's task user, the node is root only in a user namespace, and cannot create cgroups.
export UNPRIVILEGED=false
((EUID == 0)) || UNPRIVILEGED=true

fill_in() {
    sed "s|@NAME@|$NAME|; s|@API_IP@|$api_ip|; s|@POD_RANGE@|$POD_RANGE|; s|@UNPRIVILEGED@|$UNPRIVILEGED|
        s|@SUBNET@|${POD_RANGE%.0.0/16}.$ORDINAL.0/24|" "$1"
}

# The kubelet sees the whole machine, so this reserves what is not the task's.
kubelet_configuration() {
    local limit total
    limit=$(memory_limit)
    total=$(awk '/^MemTotal/ {print $2}' /proc/meminfo)
    [[ $limit != max ]] || limit=$((total * 1024))
    cat kubelet.yaml - <<EOF
systemReserved:
  cpu: $(awk -v "own=$CPUS" '/^processor/ {n++} END {printf "%d", (n > own ? n - own : 0) * 1000}' /proc/cpuinfo)m
  memory: $((total > limit / 1024 ? total - limit / 1024 : 0))Ki
EOF
    ! $UNPRIVILEGED || cat <<EOF
featureGates: {KubeletInUserNamespace: true}
cgroupsPerQOS: false
enforceNodeAllocatable: []
EOF
}

# Writes root/, whose folders replace /run, /var/lib and /var/log for the node.
prepare() {
    local own=root/run/node file
    install -d -m 700 root $own
    mkdir -p root/var/{lib,log} $own/{bin,cni,kubernetes,add-ons,runtime}
    install single-user.sh $own
    for file in containerd.toml kube-proxy.yaml Corefile; do fill_in $file >$own/$file; done
    fill_in pods.conflist >$own/cni/pods.conflist
    kubelet_configuration >$own/kubelet.yaml
    echo 'search kelson.internal' | cat - <(grep ^nameserver /etc/resolv.conf) >$own/resolv.conf
    [[ $(realpath /etc/resolv.conf) != /run/* ]] || install -D /etc/resolv.conf "root$(realpath /etc/resolv.conf)"
    bash image.sh localhost/pause:1 runtime/usr/bin/catatonit -P >$own/pause.tar
    openssl x509 -in ca.pem -out $own/ca.crt
    issue ca.pem "/CN=$MEMBER" "IP:$NODE_IP" >$own/server.pem
    print_kubeconfig "/O=system:nodes/CN=system:node:$MEMBER" >$own/kubeconfig
    print_kubeconfig /CN=system:kube-proxy >$own/proxy.kubeconfig
    print_kubeconfig /CN=kelson:dns >$own/dns.kubeconfig
    print_kubeconfig /O=system:masters/CN=admin >root/admin.kubeconfig
}

administer() { kubectl --kubeconfig root/admin.kubeconfig "$@"; }

# Usage: forward HOST_PORT NODE_PORT [PROTOCOL]
forward() {
    perl -MIO::Socket::UNIX -e '$s = IO::Socket::UNIX->new("slirp.sock") or die "slirp4netns: $!\n";
        print $s @ARGV; $s->shutdown(1); $reply = <$s>; $reply =~ /"return"/ or die $reply' \
        "{\"execute\": \"add_hostfwd\", \"arguments\": {\"proto\": \"${3:-tcp}\",
          \"host_addr\": \"$(address_of "$HOST")\", \"host_port\": $1, \"guest_port\": $2}}"
}

address_of() { getent ahostsv4 "$1" | sed -n '1s/ .*//p'; }

stop() {
    trap '' TERM
    # The end of a PID namespace's first process ends all others.
    local child
    for child in $(jobs -p); do kill -KILL "$child" 2>/dev/null || true; done
    wait
    ! $UNPRIVILEGED || return 0
    for _ in {1..100}; do
        remove_cgroups
        [[ -n $(find /sys/fs/cgroup -name "kelson-kubelet-$$" -prune) ]] || break
        sleep 0.2
    done
}

serve() {
    # The API server reaches the kubelet at this member's virtual IP.
    until NODE_IP=$(address_of "$MEMBER.$NAME-nodes.$zone.kelson-task.internal"); do sleep 1; done
    until api_ip=$(address_of "$service"); do sleep 1; done
    # Another instance's node can get this host port later, and must not accept these packets.
    TUNNEL_ID=$((16#$(sha256sum ca.pem | cut -c 1-6)))
    export NODE_IP TUNNEL_ID
    prepare
    until fill_in cluster.yaml | administer apply --server-side --force-conflicts --validate=false -f -; do sleep 2; done
    local namespaces=(--mount --net --uts --ipc --cgroup --pid)
    if $UNPRIVILEGED; then
        echo "running as the agent's task user: all pods share one user and the node's resource limits"
        namespaces+=(--map-root-user)
    else
        remove_cgroups
        if is_cgroup_v2; then delegate_controllers "$(own_cgroups | sed 's|/init$||')"; fi
    fi
    trap stop EXIT
    trap 'exit 0' TERM
    rm -f unshared slirp.sock
    (
        $UNPRIVILEGED || enter_cgroups
        exec setpriv --pdeathsig KILL unshare "${namespaces[@]}" --mount-proc --fork --kill-child bash node-init.sh
    ) &
    local node=$!
    until [[ -e unshared ]]; do kill -0 $node && sleep 0.1 || exit; done
    # The node now waits for its interface. It cannot do this itself, since it does not see `unshare`.
    if ! $UNPRIVILEGED && is_cgroup_v2; then delegate_controllers "$(own_cgroups)/../kelson-kubelet-$$"; fi
    LD_LIBRARY_PATH=runtime/usr/lib/x86_64-linux-gnu:runtime/lib/x86_64-linux-gnu \
        slirp4netns --disable-host-loopback --disable-dns --api-socket slirp.sock "$node" tap0 &
    until [[ -S slirp.sock ]]; do kill -0 $! && sleep 0.1 || exit; done
    forward "$PORT_KUBELET" 10250
    forward "$PORT_HEALTH" 10248
    forward "$PORT_PROXY_HEALTH" 10256
    forward "$PORT_HTTP" 30080
    forward "$PORT_HTTPS" 30443
    forward "$PORT_TUNNEL" 4789 udp
    wait -n
    exit 1
}

case $1 in
serve) serve ;;
kubectl) administer "${@:2}" ;;
ctr) exec ctr --address /proc/self/cwd/root/run/containerd/containerd.sock --namespace k8s.io "${@:2}" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
