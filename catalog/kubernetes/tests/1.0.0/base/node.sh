#!/usr/bin/env bash
# The host's side of a node: its cgroups, its namespaces and its user-space network.
# Usage: node.sh serve | ctr ARGUMENT...
set -euo pipefail
PATH="$PWD/kubernetes/bin:$PWD/runtime/usr/bin:$PATH"
# shellcheck source-path=SCRIPTDIR source=credentials.sh
. ./credentials.sh

# Lists this process's directory in each cgroup v1 hierarchy.
own_cgroups() { sed -En 's|^[0-9]+:(name=)?([a-z_,]+):(.*)|/sys/fs/cgroup/\2\3|p' /proc/self/cgroup; }

# Removes the cgroups of this node, and of killed ones that could not clean up.
remove_cgroups() {
    local group
    find /sys/fs/cgroup -type d -name 'kelson-kubelet-*' -prune | while read -r group; do
        [[ ${group##*-} == "$$" || ! -d /proc/${group##*-} ]] || continue
        find "$group" -depth -type d -delete
        # The agent cannot remove a task's cgroup while that has children.
        [[ ${group##*-} == "$$" || ${group%/*} != */kelson/*/tsk* ]] || rmdir "${group%/*}"
    done 2>/dev/null || true
}

# Moves this subshell into new cgroups below the task's, which become the node's root cgroups.
enter_cgroups() {
    local parent file
    for parent in $(own_cgroups); do
        mkdir "$parent/kelson-kubelet-$$"
        for file in cpuset.cpus cpuset.mems; do
            [[ ! -f $parent/$file ]] || cat "$parent/$file" >"$parent/kelson-kubelet-$$/$file"
        done
        echo 0 >"$parent/kelson-kubelet-$$/cgroup.procs"
    done
}

# Writes root/, whose folders replace /run, /var/lib and /var/log for the node.
prepare() {
    local own=root/run/node limit total
    install -d -m 700 root $own
    mkdir -p root/var/{lib,log} $own/{cni,kubernetes,runtime}
    cp node-init.sh containerd.toml $own
    cp pods.conflist $own/cni
    [[ $(realpath /etc/resolv.conf) != /run/* ]] || install -D /etc/resolv.conf "root$(realpath /etc/resolv.conf)"
    bash image.sh localhost/pause:1 runtime/usr/bin/catatonit -P >$own/pause.tar
    openssl x509 -in ca.pem -out $own/ca.crt
    issue ca.pem "/CN=$MEMBER" "IP:$NODE_IP" >$own/server.pem
    print_kubeconfig "/O=system:nodes/CN=system:node:$MEMBER" >$own/kubeconfig
    # The kubelet sees the whole machine, so reserve what is not the task's.
    limit=$(<"$(own_cgroups | grep /cgroup/memory)/memory.limit_in_bytes")
    total=$(awk '/^MemTotal/ {print $2}' /proc/meminfo)
    cat kubelet.yaml - >$own/kubelet.yaml <<EOF
clusterDNS: [$(awk '/^nameserver/ {print $2; exit}' /etc/resolv.conf)]
systemReserved:
  cpu: $(awk -v "own=$CPUS" '/^processor/ {n++} END {printf "%d", (n > own ? n - own : 0) * 1000}' /proc/cpuinfo)m
  memory: $((total > limit / 1024 ? total - limit / 1024 : 0))Ki
EOF
}

# Usage: forward HOST_PORT NODE_PORT
forward() {
    perl -MIO::Socket::UNIX -e '$s = IO::Socket::UNIX->new("slirp.sock") or die "slirp4netns: $!\n";
        print $s @ARGV; $s->shutdown(1); $reply = <$s>; $reply =~ /"return"/ or die $reply' \
        "{\"execute\": \"add_hostfwd\", \"arguments\": {\"proto\": \"tcp\",
          \"host_addr\": \"$(address_of "$HOST")\", \"host_port\": $1, \"guest_port\": $2}}"
}

address_of() { getent ahostsv4 "$1" | sed -n '1s/ .*//p'; }

stop() {
    trap '' TERM
    # The end of a PID namespace's first process ends all others.
    local child
    for child in $(jobs -p); do kill -KILL "$child" 2>/dev/null || true; done
    wait
    for _ in {1..100}; do
        remove_cgroups
        [[ -n $(find /sys/fs/cgroup -name "kelson-kubelet-$$" -prune) ]] || break
        sleep 0.2
    done
}

serve() {
    # The API server reaches the kubelet at this member's virtual IP.
    until NODE_IP=$(address_of "$MEMBER.$NAME-nodes.$zone.kelson-task.internal"); do sleep 1; done
    export NODE_IP
    prepare
    remove_cgroups
    trap stop EXIT
    trap 'exit 0' TERM
    (
        enter_cgroups
        exec setpriv --pdeathsig KILL unshare --mount --net --uts --ipc --cgroup --pid --mount-proc \
            --fork --kill-child bash node-init.sh
    ) &
    local node=$!
    while [[ /proc/$node/ns/net -ef /proc/$$/ns/net ]]; do sleep 0.1; done
    LD_LIBRARY_PATH=runtime/usr/lib/x86_64-linux-gnu:runtime/lib/x86_64-linux-gnu \
        slirp4netns --disable-host-loopback --disable-dns --api-socket slirp.sock "$node" tap0 &
    until [[ -S slirp.sock ]]; do kill -0 $! && sleep 0.1 || exit; done
    forward "$PORT_KUBELET" 10250
    forward "$PORT_HEALTH" 10248
    wait -n
    exit 1
}

case $1 in
serve) serve ;;
ctr) exec ctr --address /proc/self/cwd/root/run/containerd/containerd.sock --namespace k8s.io "${@:2}" ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
