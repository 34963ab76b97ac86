#!/usr/bin/env bash
# The first process in a node's namespaces. node.sh starts it.
set -euo pipefail
if (($$ != 1)); then
    echo "this script changes mounts and interfaces; start it through node.sh" >&2
    exit 2
fi
# shellcheck source-path=SCRIPTDIR source=cgroups.sh
. ./cgroups.sh
# shellcheck source-path=SCRIPTDIR source=network.sh
. ./network.sh
touch unshared

# The kubelet measures its disk at the first mount point of that device, which may be hidden below.
while read -r _ _ device _ target _; do
    [[ $target =~ ^/(run|var/lib|var/log)/ && ! -f $target && $device == "$(stat -c %Hd:%Ld root)" ]] || continue
    mkdir -p "root$target"
done </proc/self/mountinfo

# These programs use fixed paths for sockets and state, so hide the host's.
options=bind
$UNPRIVILEGED || options+=,ro
for folder in kubernetes add-ons runtime; do
    mount --no-mtab --no-canonicalize -o $options "$folder/" "root/run/node/$folder"
done
for folder in run var/log var/lib; do mount --no-mtab --no-canonicalize --rbind "root/$folder" "/$folder"; done
cd /run/node
export HOME=/run/node TMPDIR=/run/node
PATH=$PWD/bin:$PWD/kubernetes/bin:$PWD/add-ons/bin:$PWD/runtime/usr/bin:/usr/sbin:/usr/bin:/sbin:/bin
# The host's programs must not load Debian's libraries.
for program in bin/ip sbin/bridge usr/sbin/nft; do
    install /dev/stdin "bin/${program##*/}" <<END
#!/bin/sh
LD_LIBRARY_PATH=$PWD/runtime/usr/lib/x86_64-linux-gnu:$PWD/runtime/lib/x86_64-linux-gnu exec $PWD/runtime/$program "\$@"
END
done
mount_sys

# The kubelet would set these for the whole host. It finds its values in plain files instead.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

runtime/bin/busybox hostname "$MEMBER"
create_network
follow_nodes &
coredns -quiet &
kube-proxy --config=kube-proxy.yaml --hostname-override="$MEMBER" &

socket=/run/containerd/containerd.sock
adapter=()
if $UNPRIVILEGED; then
    ln -sf ../single-user.sh bin/runc
    adapter=(./single-user.sh)
fi
"${adapter[@]}" containerd --config containerd.toml &
ctr --address $socket --connect-timeout 1m --namespace k8s.io images import pause.tar
"${adapter[@]}" kubelet --config=kubelet.yaml --kubeconfig=kubeconfig --cloud-provider= --hostname-override="$MEMBER" \
    --node-ip="$NODE_IP" --container-runtime-endpoint=unix://$socket --containerd=$socket &
wait -n
