# shellcheck shell=bash
# The pod network, inside a node's network namespace. Node N owns the N-th /24 of POD_RANGE, and
# reaches the others by VXLAN at their members' virtual IPs.

pod_prefix=${POD_RANGE%.0.0/16}

tunnel_mac() { printf '02:00:00:00:01:%02x' "$1"; }

create_network() {
    until [[ -e /sys/class/net/tap0 ]]; do sleep 0.1; done
    echo 1 >/proc/sys/net/ipv4/ip_forward
    # slirp4netns opens a socket for each source port of the tunnel.
    ip -batch - <<END
link set lo up
link set tap0 up
address add 10.0.2.100/24 dev tap0
address add $NODE_IP/32 dev lo
address add 169.254.20.10/32 dev lo
route add default via 10.0.2.2
link add tunnel address $(tunnel_mac "$ORDINAL") mtu 1400 type vxlan id $TUNNEL_ID dstport 4789 srcport 4790 4791 nolearning
address add $pod_prefix.$ORDINAL.0/32 dev tunnel
link set tunnel up
route add unreachable $POD_RANGE
END
    nft -f - <<END
table ip node {
    chain outbound {
        type nat hook postrouting priority srcnat
        oifname tap0 ip saddr != 10.0.2.100 masquerade
    }
}
END
}

# Routes the subnet of each node that registers. The API server ends a watch after a while.
follow_nodes() {
    local name address index mac
    local line='{.metadata.name} {.status.addresses[?(@.type=="InternalIP")].address}{"\n"}'
    while true; do
        while read -r name address; do
            [[ $name =~ ^node-(0|[1-9][0-9]?)$ && $name != "$MEMBER" && $address =~ ^[0-9.]+$ ]] || continue
            index=${name#node-}
            mac=$(tunnel_mac "$index")
            bridge fdb replace "$mac" dev tunnel dst "$address"
            ip neighbour replace "$pod_prefix.$index.0" lladdr "$mac" dev tunnel
            ip route replace "$pod_prefix.$index.0/24" via "$pod_prefix.$index.0" dev tunnel onlink
        done < <(kubectl --kubeconfig proxy.kubeconfig get nodes --watch -o "jsonpath=$line")
        sleep 2
    done
}
