#!/usr/bin/env bash
# The first process in a node's namespaces. node.sh starts it.
set -euo pipefail
if (($$ != 1)); then
    echo "this script changes mounts and interfaces; start it through node.sh" >&2
    exit 2
fi

# These programs use fixed paths for sockets and state, so hide the host's.
for folder in kubernetes runtime; do mount --no-mtab --bind -o ro "$folder/" "root/run/node/$folder"; done
for folder in run var/log var/lib; do mount --no-mtab --no-canonicalize --rbind "root/$folder" "/$folder"; done
cd /run/node
export HOME=/run/node TMPDIR=/run/node PATH="$PWD/kubernetes/bin:$PWD/runtime/usr/bin:/usr/sbin:/usr/bin:/sbin:/bin"

# Show only the node's own interfaces and cgroups.
umount --lazy /sys
mount -t sysfs sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
cut -d : -f 2 /proc/self/cgroup | grep . | while read -r hierarchy; do
    mount --mkdir -t cgroup -o "${hierarchy/name=/none,name=}" cgroup "/sys/fs/cgroup/${hierarchy#name=}"
done

# The kubelet would set these for the whole host. It finds its values in plain files instead.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

# Pods share a bridge with slirp4netns, which is the gateway, so no firewall rule is needed.
ip() { runtime/bin/busybox ip "$@"; }
runtime/bin/busybox hostname "$MEMBER"
until [[ -e /sys/class/net/tap0 ]]; do sleep 0.1; done
ip link add pods type bridge
# Without a fixed address, a bridge takes the lowest of its ports'.
ip link set pods address 02:00:00:00:00:01
ip link set tap0 master pods
for link in lo tap0 pods; do ip link set "$link" up; done
ip address add 10.0.2.100/24 dev pods
ip address add "$NODE_IP/32" dev lo
ip route add default via 10.0.2.2

socket=/run/containerd/containerd.sock
containerd --config containerd.toml &
ctr --address $socket --connect-timeout 1m --namespace k8s.io images import pause.tar
kubelet --config=kubelet.yaml --kubeconfig=kubeconfig --cloud-provider= --hostname-override="$MEMBER" \
    --node-ip="$NODE_IP" --container-runtime-endpoint=unix://$socket --containerd=$socket &
wait -n
